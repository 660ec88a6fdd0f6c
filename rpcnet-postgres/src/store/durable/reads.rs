//! Reads the state and the steps of one request.

use std::time::Duration;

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
    sql::uuid,
    store::{earlier, records::Records},
};

/// A request can have tens of thousands of steps. Its claim is renewed meanwhile.
const STEPS_TIMEOUT_MIN: Duration = Duration::from_secs(30);

pub(super) async fn find(
    records: &Records,
    record: RecordId,
    with_arguments: bool,
) -> Result<Option<FoundRequest>, DatabaseError> {
    let (schema, id) = (&records.database.schema, uuid(record.to_bits()));
    let arguments = match with_arguments {
        true => format!("coalesce(q.arguments, {})", earlier::ended_arguments_sql(schema)),
        false => "NULL::text".to_owned(),
    };

    let query = format!(
        "SELECT {REQUEST_COLUMNS}, {arguments} AS arguments, r.fence, r.response, \
             uuid_send(r.fingerprint) AS fingerprint, uuid_send(r.value_fingerprint) AS value_fingerprint, \
             coalesce(r.state = 'running' AND {schema}.end_of(r) > clock_timestamp(), false) AS is_running, \
             CASE WHEN r.state = 'responded' OR q.kept_until IS NOT NULL THEN 'responded' WHEN q.id IS NOT NULL THEN 'open' \
                 ELSE 'unfinished' END AS found_state \
         FROM (SELECT) AS one LEFT JOIN {schema}.records r ON r.id = {id} LEFT JOIN {schema}.requests q ON q.id = {id} \
         WHERE r.id IS NOT NULL OR q.id IS NOT NULL"
    );
    rows_with(&run(records, &query, Duration::ZERO).await?, "found_state").next().map(parse_found).transpose()
}

fn parse_found(row: &PgRow) -> Result<FoundRequest, DatabaseError> {
    let state = match row.try_get("found_state")? {
        "open" => FoundState::Open {
            run_in: rows::parse_run_in(row)?,
            failures: rows::parse_history(row)?.failures,
            stop: rows::parse_stop(row)?,
        },
        "responded" => {
            let bytes: Option<Vec<u8>> = row.try_get("response")?;
            let parse = |bytes: Vec<u8>| StoredResponse::from_bytes(&bytes).ok_or(DatabaseError::Protocol);
            FoundState::Responded(bytes.map(parse).transpose()?)
        }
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
