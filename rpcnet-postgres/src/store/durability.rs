//! Checks at the start whether the settings of PostgreSQL can lose records.

use sqlx::Row;

use super::database::Database;
use crate::error::DatabaseError;

const DELAYS_WRITES: &str =
    "SELECT current_setting('fsync') = 'off' OR current_setting('synchronous_commit') = 'off'";

/// Each user sees the rows of `pg_stat_replication`, but not their states. Backups and logical subscribers have rows too.
const HAS_ASYNCHRONOUS_STANDBY: &str = "\
    SELECT (current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') = 'local') AND EXISTS ( \
        SELECT FROM pg_stat_replication r WHERE application_name NOT IN ('pg_basebackup', 'pg_receivewal') \
        AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical'))";

/// Logs a warning if a crash can lose records. With `is_lossless`, returns an error if a crash or a failover can.
pub(super) async fn check_configuration(database: &Database, is_lossless: bool) -> Result<(), DatabaseError> {
    let delays_writes: bool = database.run(DELAYS_WRITES).await?.try_get(0)?;
    if !is_lossless {
        if delays_writes {
            tracing::warn!(
                "PostgreSQL can lose records of keyed calls in a crash: turn on `fsync` and `synchronous_commit`"
            );
        }
        return Ok(());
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
        _ => Ok(()),
    }
}
