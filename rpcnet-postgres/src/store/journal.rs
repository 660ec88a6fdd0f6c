//! The journals of unfinished requests.
//!
//! Each entry is a row of `records`, for the reasons that `history` gives. An update of the request's own row would fail the commit of
//! a handler under REPEATABLE READ.
//!
//! | column | content |
//! |---|---|
//! | `id` | the inverted id of the record, with the index of the entry in the last 16 bits |
//! | `fingerprint`, `value_fingerprint` | the id and the fingerprint of the record |
//! | `token` | the time of the write in Unix microseconds. The entries of release 0.2.4 have 0 |
//! | `state`, `response` | `journal`, and the entry |
//! | `ends_at` | infinity, so that `expire` keeps the row. It then sets `check_at` to infinity, where `clean_up` looks |

use rpcnet::store::{Claim, JournalEntry, RecordId, StoreError, StoredResponse};
use sqlx::Row;

use super::{
    database::Database,
    fast_path::FastPath,
    losses::last_loss_sql,
    requests::{IS_PINNED, Requests},
};
use crate::{
    error::{DatabaseError, within},
    sql::{NOW_MICROS, bytea, uuid},
};

/// The rows per transaction of the clean-up.
const CLEAN_UP_BATCH: i64 = 500;

/// True if the entry `j` belongs to the unfinished record `r`. A record that was created again starts as a first run, so the entries
/// of other executions do not belong to it. If its first run writes nothing, a rerun can find those of the same request that `clean_up`
/// has not reached yet.
const BELONGS: &str = "r.id = j.fingerprint AND r.fingerprint = j.value_fingerprint AND r.state <> 'responded' \
    AND (r.is_rerun OR r.fence = j.fence)";

pub(super) async fn write(
    database: &Database,
    requests: &Requests,
    fast_path: &FastPath,
    entry: &JournalEntry,
) -> Result<(), StoreError> {
    if entry.opens.is_some() {
        requests.install().await?;
    }

    let write = async {
        if requests.installed.initialized()
            && let Some(call) = fast_call(requests, entry)
            && fast_path.try_call(entry.record, &call).await?
        {
            return Ok::<_, DatabaseError>(true);
        }
        Ok(database.run(&write_sql(&database.schema, requests, entry)).await?.try_get(0)?)
    };

    let is_held = within(database.timeout, write).await?;
    if is_held { Ok(()) } else { Err(StoreError::Fenced) }
}

/// Returns the call of a function of `fast_path.sql`, if there is one for this kind of entry.
fn fast_call(requests: &Requests, entry: &JournalEntry) -> Option<String> {
    let JournalEntry { record, fence, index, .. } = *entry;
    let (id, last_id) = (entry_id(record, index), entry_id(record, u16::MAX));
    let arguments =
        format!("{}, {fence}, {id}, {last_id}, {}", uuid(record.to_bits()), bytea(Some(&entry.bytes)));

    match (&entry.rollback_record, &entry.opens) {
        (None, None) => Some(format!("try_append({arguments})")),
        (Some((claim, response)), Some(request)) => Some(format!(
            "try_open({arguments}, {}, {}, {})",
            key_columns_sql(claim),
            response_sql(response),
            requests.open_values_sql(request),
        )),
        _ => None,
    }
}

/// Returns the general statement, which waits for the lock of the record, and can replace entries. Its result is false for a fenced run.
fn write_sql(schema: &str, requests: &Requests, entry: &JournalEntry) -> String {
    let JournalEntry { record, fence, index, .. } = *entry;
    let (id, last_id) = (entry_id(record, index), entry_id(record, u16::MAX));

    let rollback_record = entry.rollback_record.as_ref().map_or_else(String::new, |(claim, response)| {
        format!(
            ", rollback_record AS (INSERT INTO {schema}.records \
                 SELECT {}, 0, 0, clock_timestamp(), clock_timestamp() + kept_for, kept_for, false, 'responded', {} FROM held \
                 ON CONFLICT (id) DO UPDATE \
                 SET ends_at = excluded.ends_at, kept_for = excluded.kept_for, state = excluded.state, response = excluded.response)",
            key_columns_sql(claim),
            response_sql(response),
        )
    });

    // A worker can have been paused until its record has lost its pin. Its request would then be open, and expire.
    let (is_pinned, opened) = match &entry.opens {
        Some(request) => (IS_PINNED, requests.open_sql(request)),
        None => ("true", String::new()),
    };

    // The lock keeps a rerun from starting before it can read the entry. In a first run, other entries are those of a removed record.
    format!(
        "SET LOCAL lock_timeout = '500ms'; \
         WITH held AS (SELECT * FROM {schema}.records WHERE id = {} AND fence = {fence} AND state <> 'responded' AND {is_pinned} \
             FOR SHARE), \
         stale AS (DELETE FROM {schema}.records j USING held \
             WHERE j.id > {id} AND j.id <= {last_id} AND j.state = 'journal' AND j.fence <> held.fence \
             AND (NOT held.is_rerun OR j.value_fingerprint <> held.fingerprint)), \
         added AS (INSERT INTO {schema}.records \
             SELECT {id}, id, fingerprint, fence, {NOW_MICROS}, 'infinity', clock_timestamp() + kept_for, kept_for, false, 'journal', {} FROM held \
             ON CONFLICT (id) DO UPDATE \
             SET value_fingerprint = excluded.value_fingerprint, fence = excluded.fence, token = excluded.token, \
             response = excluded.response) \
         {rollback_record} {opened} SELECT EXISTS (SELECT FROM held)",
        uuid(record.to_bits()),
        bytea(Some(&entry.bytes)),
    )
}

/// Returns the first three columns of a record.
fn key_columns_sql(claim: &Claim) -> String {
    [claim.record.to_bits(), claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()]
        .map(uuid)
        .join(", ")
}

fn response_sql(response: &StoredResponse) -> String {
    bytea(Some(&response.to_bytes()))
}

pub(super) async fn read(database: &Database, record: RecordId) -> Result<Vec<Vec<u8>>, DatabaseError> {
    let schema = &database.schema;
    let statement = format!(
        "SELECT ARRAY(SELECT j.response FROM {schema}.records j JOIN {schema}.records r ON {BELONGS} \
         WHERE r.id = {} AND j.id BETWEEN {} AND {} ORDER BY j.id)",
        uuid(record.to_bits()),
        entry_id(record, 0),
        entry_id(record, u16::MAX),
    );
    Ok(database.run(&statement).await?.try_get(0)?)
}

/// `has_failed_over` is the SQL condition for a failover that is not recorded as a loss yet.
///
/// It compares times by the clock of the database.
pub(super) async fn has_loss_since_write(
    database: &Database,
    record: RecordId,
    has_failed_over: &str,
) -> Result<bool, DatabaseError> {
    let schema = &database.schema;

    // A fence has the time of its claim, which stands in for the time that the entries of release 0.2.4 lack.
    let statement = format!(
        "SELECT {has_failed_over} OR coalesce({} >= max(greatest(j.token, j.fence / 1024)), false) \
         FROM {schema}.records j JOIN {schema}.records r ON {BELONGS} WHERE r.id = {} AND j.id BETWEEN {} AND {}",
        last_loss_sql(schema),
        uuid(record.to_bits()),
        entry_id(record, 0),
        entry_id(record, u16::MAX),
    );
    Ok(database.run(&statement).await?.try_get(0)?)
}

/// Removes a batch of the entries whose window has passed, or keeps them for another one if their request is unfinished. Returns whether
/// more can be due.
pub(super) async fn clean_up(database: &Database) -> Result<bool, DatabaseError> {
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

fn entry_id(record: RecordId, index: u16) -> String {
    uuid(!record.to_bits() & !u128::from(u16::MAX) | u128::from(index))
}
