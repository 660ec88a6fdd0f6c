//! Checks at the start whether the settings of PostgreSQL can lose records.

use rpcnet::workspace::MissingSetting;
use sqlx::Row;

use super::{PostgresSettings, database::Database};
use crate::error::{DENIED, DatabaseError};

/// Neon turns `fsync` off, and never restarts from its local disk. A commit waits for its storage, which is the standby `walproposer`.
const DELAYS_WRITES: &str = "\
    SELECT current_setting('synchronous_commit') = 'off' OR current_setting('fsync') = 'off' \
        AND (current_setting('synchronous_standby_names') <> 'walproposer' OR current_setting('synchronous_commit') = 'local')";

const IGNORES_STANDBYS: &str = "SELECT current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') = 'local'";

/// Each user sees the rows of `pg_stat_replication`, but not their states. Backups and logical subscribers have rows too.
const HAS_ONLY_ASYNCHRONOUS_STANDBYS: &str = "\
    SELECT current_setting('synchronous_standby_names') = '' AND EXISTS ( \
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
    if database.run(IGNORES_STANDBYS).await?.try_get(0)? {
        return Err(DatabaseError::NotLossless(
            "a failover can lose writes, because no commit waits for `synchronous_standby_names`: set `synchronous_commit` to `on`",
        ));
    }

    // This can be a read replica of a service that fails over to a copy of its disk. Such a service can also deny these views.
    let may_lose_writes = match database.run(HAS_ONLY_ASYNCHRONOUS_STANDBYS).await {
        Err(error) if error.code() == Some(DENIED) => false,
        row => row?.try_get(0)?,
    };
    if may_lose_writes {
        tracing::warn!(
            "`lossless=true` is set, and PostgreSQL has an asynchronous standby: if a failover can promote it, name it in \
             `synchronous_standby_names`, or remove `lossless`"
        );
    }
    Ok(None)
}
