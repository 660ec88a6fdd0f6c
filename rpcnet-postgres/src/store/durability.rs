//! Checks at the start whether the settings of PostgreSQL can lose records.

use rpcnet::workspace::MissingSetting;
use sqlx::Row;

use super::{PostgresSettings, database::Database};
use crate::error::DatabaseError;

const DELAYS_WRITES: &str =
    "SELECT current_setting('fsync') = 'off' OR current_setting('synchronous_commit') = 'off'";

/// Each user sees the rows of `pg_stat_replication`, but not their states. Backups and logical subscribers have rows too.
const HAS_ASYNCHRONOUS_STANDBY: &str = "\
    SELECT (current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') = 'local') AND EXISTS ( \
        SELECT FROM pg_stat_replication r WHERE application_name NOT IN ('pg_basebackup', 'pg_receivewal') \
        AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical'))";

const LINE: &str = "a database that loses no write, or may_lose_writes=true in the URL of the store";

/// If a crash can lose records, returns the line that accepts this. With `lossless`, returns an error if a crash or a failover can.
pub(super) async fn check_configuration(
    database: &Database,
    settings: &PostgresSettings,
) -> Result<Option<MissingSetting>, DatabaseError> {
    let delays_writes: bool = database.run(DELAYS_WRITES).await?.try_get(0)?;
    if !settings.lossless {
        let reason = "A repeat runs again after a crash of PostgreSQL has lost its record: turn on `fsync` and `synchronous_commit`.";
        let is_missing = delays_writes && !settings.may_lose_writes;
        return Ok(is_missing.then(|| MissingSetting::new(LINE, reason)));
    }

    if delays_writes {
        return Err(DatabaseError::NotLossless(
            "a crash can lose writes: turn on `fsync` and `synchronous_commit`",
        ));
    }
    match database.run(HAS_ASYNCHRONOUS_STANDBY).await {
        Ok(row) if row.try_get(0)? => Err(DatabaseError::NotLossless(
            "a failover can lose writes: name the standbys in `synchronous_standby_names` and set `synchronous_commit` to `on`",
        )),
        // A hosted service can lack these views, or deny them.
        Err(error) if error.code().is_none() => Err(error),
        _ => Ok(None),
    }
}
