//! Reads the states of requests, and their steps.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{
    store::{RecordId, StoredResponse},
    workspace::{FoundRequest, FoundState, StepRow},
};
use sqlx::{Row, postgres::PgRow};
use tokio::time::Instant;

use super::{
    rows::{self, REQUEST_COLUMNS, STEP_COLUMNS, rows_with},
    run,
};
use crate::{
    error::DatabaseError,
    sql::{uuid, uuids},
    store::{earlier, records::Records},
};

/// A request can have tens of thousands of steps. Its claim is renewed meanwhile.
const STEPS_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// The size of the largest response that a query for many requests returns.
const SHARED_RESPONSE_BYTES_MAX: usize = 8 << 10;

pub(super) async fn find(
    records: &Records,
    record: RecordId,
    with_arguments: bool,
) -> Result<Option<FoundRequest>, DatabaseError> {
    let arguments = match with_arguments {
        true => format!("coalesce(q.arguments, {})", earlier::ended_arguments_sql(&records.database.schema)),
        false => "NULL::text".to_owned(),
    };
    Ok(select(records, &[record], &arguments, "r.response").await?.remove(&record))
}

pub(super) async fn find_all(
    records: &Records,
    ids: &[RecordId],
) -> Result<BTreeMap<RecordId, FoundRequest>, DatabaseError> {
    let response =
        format!("CASE WHEN octet_length(r.response) <= {SHARED_RESPONSE_BYTES_MAX} THEN r.response END");
    select(records, ids, "NULL::text", &response).await
}

async fn select(
    records: &Records,
    ids: &[RecordId],
    arguments: &str,
    response: &str,
) -> Result<BTreeMap<RecordId, FoundRequest>, DatabaseError> {
    let schema = &records.database.schema;
    let ids = uuids(ids.iter().map(|id| id.to_bits()));

    // With joins, the planner could read both tables whole.
    //
    // A call stores its request without a flush. A lock is the least write whose commit waits for all earlier ones.
    let query = format!(
        "SET LOCAL jit = off; SET LOCAL enable_seqscan = off; \
         SELECT uuid_send(wanted) AS wanted, {REQUEST_COLUMNS}, {}, {arguments} AS arguments, r.fence, {response} AS response, \
             uuid_send(r.fingerprint) AS fingerprint, uuid_send(r.value_fingerprint) AS value_fingerprint, \
             coalesce(r.state = 'running' AND {schema}.end_of(r.whole) > clock_timestamp(), false) AS is_running, \
             CASE WHEN q.cancelled_by IS NOT NULL THEN 'cancelled' WHEN r.state = 'responded' OR q.kept_until IS NOT NULL THEN 'responded' \
                 WHEN q.id IS NOT NULL THEN 'open' ELSE 'unfinished' END AS found_state \
         FROM unnest({ids}) wanted \
         LEFT JOIN LATERAL (SELECT r AS whole, r.* FROM {schema}.records r WHERE r.id = wanted OFFSET 0) r ON true \
         LEFT JOIN LATERAL (SELECT * FROM {schema}.requests q WHERE q.id = wanted OFFSET 0) q ON true \
         WHERE r.id IS NOT NULL OR q.id IS NOT NULL; \
         SELECT FROM {schema}.record_store WHERE EXISTS ( \
             SELECT FROM {schema}.requests q WHERE id = ANY ({ids}) AND failures = 0 AND kept_until IS NULL \
             AND NOT EXISTS (SELECT FROM {schema}.steps WHERE request = q.id OFFSET 0) \
         ) FOR KEY SHARE",
        rows::last_step_sql(schema),
    );

    let mut found = BTreeMap::new();
    for row in rows_with(&run(records, &query, Duration::ZERO).await?, "found_state") {
        found.insert(RecordId::from_bits(u128::from_be_bytes(row.try_get("wanted")?)), parse_found(row)?);
    }
    Ok(found)
}

fn parse_found(row: &PgRow) -> Result<FoundRequest, DatabaseError> {
    let state = match row.try_get("found_state")? {
        "open" => FoundState::Open {
            run_in: rows::parse_run_in(row)?,
            failures: rows::parse_history(row)?.failures,
            stop: rows::parse_stop(row)?,
            last_step: rows::parse_utf8(row, "last_step")?,
        },
        "cancelled" => FoundState::Responded(Some(StoredResponse::cancellation())),
        "responded" => FoundState::Responded(rows::parse_response(row)?),
        _ => FoundState::Unfinished(row.try_get::<i64, _>("fence")?.cast_unsigned()),
    };

    let hash =
        |column| row.try_get::<Option<[u8; 16]>, _>(column).map(|bytes| bytes.map(u128::from_be_bytes));
    Ok(FoundRequest {
        fingerprints: hash("fingerprint")?.zip(hash("value_fingerprint")?).map(Into::into),
        arguments: row.try_get("arguments")?,
        is_running: row.try_get("is_running")?,
        state,
    })
}

pub(super) async fn steps(
    records: &Records,
    record: RecordId,
) -> Result<Option<Vec<StepRow>>, DatabaseError> {
    let (schema, id, sent_at) = (&records.database.schema, uuid(record.to_bits()), Instant::now());
    let query = format!(
        "SELECT {STEP_COLUMNS} FROM {schema}.requests q LEFT JOIN {schema}.steps s ON s.request = {id} \
         WHERE q.id = {id} AND q.steps_in = 'steps' ORDER BY s.number"
    );

    let rows = run(records, &query, STEPS_TIMEOUT_MIN).await?;
    let mut rows = rows_with(&rows, "number").peekable();
    if rows.peek().is_none() {
        return Ok(None);
    }
    rows.filter_map(|row| rows::parse_step(row, sent_at).transpose()).collect::<Result<_, _>>().map(Some)
}
