//! The facts about its database that a store remembers: the timeline, and the window of its last server.
//!
//! They are rows of the table `versions`. A new table would need rights that the users of existing stores lack, and a new version of
//! the schema would lock out the workers of release 0.2.5.

use std::{
    sync::atomic::{AtomicI32, Ordering},
    time::Duration,
};

use sqlx::Row;

use super::database::Database;
use crate::error::DatabaseError;

/// Each promotion of a standby, and each recovery to a point in time, starts a new timeline.
const TIMELINE: &str = "CASE WHEN pg_is_in_recovery() THEN 0 \
    ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::integer END";

/// These rows need no standby: after their loss, they are written again.
const COMMIT_LOCALLY: &str = "SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '500ms'";

/// Detects failovers, which lose the last records if the replication is asynchronous.
pub(super) struct Timeline {
    /// The timeline at the last check of this process, which can write to a former primary for longer than other processes.
    last_seen: AtomicI32,
}

impl Timeline {
    /// Returns `None`, and logs a warning, if the database or the user cannot track timelines.
    pub(super) async fn open(database: &Database) -> Result<Option<Self>, DatabaseError> {
        let schema = &database.schema;
        let probe = format!(
            "DELETE FROM {schema}.versions WHERE false; INSERT INTO {schema}.versions SELECT '', 0 WHERE false; \
             UPDATE {schema}.record_store SET forgotten = forgotten WHERE false; SELECT {TIMELINE}"
        );

        match database.run(&probe).await {
            Ok(row) => {
                let timeline = row.try_get(0)?;
                if timeline > 1 {
                    // After an error, the failover counts as a new one, which is safe.
                    let _ = record_first_timeline(database).await;
                }
                Ok(Some(Self { last_seen: AtomicI32::new(timeline) }))
            }
            // A missing right, or a service with its own storage that lacks the functions.
            Err(error) if matches!(error.code(), Some("42501" | "42883" | "0A000" | "55000" | "XX000")) => {
                tracing::warn!(
                    %error,
                    "cannot track the timeline of PostgreSQL: if a failover loses records, retries can run twice"
                );
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns an SQL condition that is true from a failover until it is recorded.
    pub(super) fn has_changed_sql(&self, schema: &str) -> String {
        let recorded =
            format!("SELECT coalesce(max(version), 1) FROM {schema}.versions WHERE part = 'timeline'");
        format!("({TIMELINE} <> ({recorded}) OR {TIMELINE} <> {})", self.last_seen.load(Ordering::Relaxed))
    }

    /// Records a failover. Unless it `is_lossless`, earlier requests may have run, even if they have no record.
    pub(super) async fn record_change(
        &self,
        database: &Database,
        is_lossless: bool,
    ) -> Result<(), DatabaseError> {
        let schema = &database.schema;
        let record_loss =
            if is_lossless { String::new() } else { format!("SELECT {schema}.mark_restored();") };
        let statements = format!(
            "{COMMIT_LOCALLY}; {record_loss} DELETE FROM {schema}.versions WHERE part = 'timeline'; \
             INSERT INTO {schema}.versions SELECT 'timeline', {TIMELINE} RETURNING version"
        );

        let timeline: i32 = database.run(&statements).await?.try_get(0)?;
        self.last_seen.store(timeline, Ordering::Relaxed);
        if is_lossless {
            tracing::info!(
                timeline,
                "PostgreSQL has failed over, which counts as no loss because of `lossless=true`"
            );
        } else {
            tracing::warn!(
                timeline,
                "records of keyed calls may be lost: PostgreSQL has failed over; rejecting retries of earlier calls that have no \
                 record; if its failovers lose no write, set `lossless=true` in the URL of the store"
            );
        }
        Ok(())
    }
}

/// Records the timeline in a store that has none, if its failover needs no action.
///
/// That is the case if `forgotten` is later than the end of the recovery: this server has set it as the primary, so it covers all lost
/// requests. It is set at the creation of the store, and when records expire.
async fn record_first_timeline(database: &Database) -> Result<(), DatabaseError> {
    let schema = &database.schema;
    let statements = format!(
        "{COMMIT_LOCALLY}; INSERT INTO {schema}.versions SELECT 'timeline', {TIMELINE} FROM {schema}.record_store \
         WHERE forgotten > coalesce(pg_last_xact_replay_timestamp(), pg_postmaster_start_time()) \
         AND NOT EXISTS (SELECT FROM {schema}.versions WHERE part = 'timeline') ON CONFLICT DO NOTHING"
    );
    database.run(&statements).await.map(drop)
}

/// Records the window of the server that starts, and returns the previous one if it differs. Returns `None` also after an error, as for a
/// user that must not write `versions`.
pub(super) async fn replace_window(database: &Database, window: Duration) -> Option<Duration> {
    let schema = &database.schema;
    let part = format!("'window {}'", window.as_millis());

    let statements = format!(
        "{COMMIT_LOCALLY}; INSERT INTO {schema}.versions VALUES ({part}, 0) ON CONFLICT DO NOTHING; \
         WITH others AS (DELETE FROM {schema}.versions WHERE part LIKE 'window %' AND part <> {part} RETURNING part) \
         SELECT max(split_part(part, ' ', 2)) FROM others"
    );
    let previous: String = database.run(&statements).await.ok()?.try_get(0).ok()?;
    previous.parse().ok().map(Duration::from_millis)
}
