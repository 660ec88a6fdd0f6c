//! The journals in which releases 0.2.4 and 0.2.5 have kept the steps of unfinished requests. Each entry is a row of `records`.
//!
//! | column | content |
//! |---|---|
//! | `id` | the inverted id of the record, with the index of the entry in the last 16 bits |
//! | `fingerprint`, `value_fingerprint` | the id and the fingerprint of the record |
//! | `token` | the time of the write in Unix microseconds. The entries of release 0.2.4 have 0 |
//! | `state`, `response` | `journal`, and the entry |
//! | `ends_at` | infinity, so that `expire` keeps the row. It then sets `check_at` to infinity, where `clean_up` looks |

use std::time::Duration;

use rpcnet::{store::RecordId, workspace::EarlierJournal};
use sqlx::Row;

use super::losses::last_loss_sql;
use crate::{
    error::DatabaseError,
    sql::{micros_of, uuid},
    store::database::Database,
};

/// A journal can have tens of thousands of entries.
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// The rows per transaction of the clean-up.
const CLEAN_UP_BATCH: i64 = 500;

/// True if the entry `j` belongs to the unfinished record `r`. A record that was created again starts as a first run, so the entries
/// of other executions do not belong to it. If its first run writes nothing, a rerun can find those of the same request that `clean_up`
/// has not reached yet.
const BELONGS: &str = "r.id = j.fingerprint AND r.fingerprint = j.value_fingerprint AND r.state <> 'responded' \
    AND (r.is_rerun OR r.fence = j.fence)";

/// `has_failed_over` is the SQL condition for a failover that is not recorded as a loss yet.
///
/// Only a method without `durable` has doubted its store. An adopted request has the time of its last claim in `opened_at`, and
/// that of its first attempt in `gap_since`.
pub(in crate::store) async fn read(
    database: &Database,
    record: RecordId,
    has_failed_over: &str,
) -> Result<EarlierJournal, DatabaseError> {
    let schema = &database.schema;

    // A fence has the time of its claim, which stands in for the time that the entries of release 0.2.4 lack.
    let statement = format!(
        "SELECT coalesce(q.last_journal, j.entries, '{{}}'), \
             coalesce(q.steps_in = 'adopted' AND ({has_failed_over} OR {} >= coalesce(j.written_at, {})), false) \
         FROM (SELECT array_agg(j.response ORDER BY j.id) AS entries, max(greatest(j.token, j.fence / 1024)) AS written_at \
             FROM {schema}.records j JOIN {schema}.records r ON {BELONGS} WHERE r.id = {id} AND j.id BETWEEN {} AND {}) j \
         LEFT JOIN {schema}.requests q ON q.id = {id}",
        last_loss_sql(schema),
        micros_of("least(q.opened_at, q.gap_since)"),
        uuid(entry_id(record, 0)),
        uuid(entry_id(record, u16::MAX)),
        id = uuid(record.to_bits()),
    );

    let row = database.connections.run(&statement, database.timeout.max(READ_TIMEOUT_MIN)).await?;
    Ok(EarlierJournal { entries: row.try_get(0)?, may_lack_entries: row.try_get(1)? })
}

/// Removes a batch of the entries whose window has passed, or keeps them for another one if their request is unfinished. Returns whether
/// more can be due.
pub(in crate::store) async fn clean_up(database: &Database) -> Result<bool, DatabaseError> {
    let schema = &database.schema;
    let statements = format!(
        "SET LOCAL enable_seqscan = off; SET LOCAL jit = off; \
         WITH due AS (SELECT id FROM {schema}.records WHERE check_at = 'infinity' AND state = 'journal' \
             LIMIT {CLEAN_UP_BATCH} FOR UPDATE SKIP LOCKED), \
         kept AS (UPDATE {schema}.records j SET check_at = clock_timestamp() + r.kept_for FROM {schema}.records r \
             WHERE j.id = ANY (ARRAY(TABLE due)) AND {BELONGS} RETURNING j.id), \
         removed AS (DELETE FROM {schema}.records WHERE id = ANY (ARRAY(TABLE due EXCEPT TABLE kept))) \
         SELECT count(*) = {CLEAN_UP_BATCH} FROM due"
    );
    Ok(database.run(&statements).await?.try_get(0)?)
}

pub(in crate::store) fn entry_id(record: RecordId, index: u16) -> u128 {
    !record.to_bits() & !u128::from(u16::MAX) | u128::from(index)
}
