//! The columns of requests and steps in the results of queries.

use std::time::Duration;

use rpcnet::{
    Identity,
    prelude::Uuid,
    requests::Obstacle,
    store::{RecordId, StoredResponse},
    workspace::{
        CallState, DurableRequest, Lane, RunHistory, StepCallMark, StepRow, StepValue, Stop, saturating_sub,
    },
};
use sqlx::{Row, postgres::PgRow};
use tokio::time::Instant;

use crate::error::DatabaseError;

/// The columns of the request `q` that this module reads, besides its arguments. An operator can set `run_at` to an infinite time, which has
/// no difference.
pub(super) const REQUEST_COLUMNS: &str = "\
    uuid_send(q.id) AS record, q.cluster, q.method, q.method_id, uuid_send(q.request_id) AS request_id, q.owner, q.identity, q.trace, \
    q.failures, q.crashes, q.lane, q.step, q.error, q.is_refused, q.obstacle, uuid_send(q.http_key) AS http_key, q.has_undo, q.cancelled_by, \
    (extract(epoch FROM clock_timestamp() - q.opened_at) * 1000000)::bigint AS age_micros, \
    (extract(epoch FROM CASE WHEN q.run_at < 'epoch' THEN 'epoch' WHEN q.run_at > '2500-01-01' THEN '2500-01-01' ELSE q.run_at END \
        - clock_timestamp()) * 1000000)::bigint AS run_in_micros";

/// The columns of the step `s`.
pub(super) const STEP_COLUMNS: &str = "\
    s.number, s.name, uuid_send(s.id) AS step_id, s.value, s.is_error, s.called_method, s.call_state, s.is_optional, s.waits_for, \
    s.end_number, s.accepts_dropped_fields AS step_accepts_dropped_fields, s.earlier_calls, s.has_no_effect, s.is_undo, \
    (extract(epoch FROM clock_timestamp() - s.in_doubt_since) * 1000000)::bigint AS doubt_micros";

/// Returns the column `last_step` of the request `q`.
pub(super) fn last_step_sql(schema: &str) -> String {
    format!(
        "(SELECT name FROM {schema}.steps WHERE request = q.id AND NOT is_optional ORDER BY number DESC LIMIT 1) AS last_step"
    )
}

/// Returns the rows of one statement among those of its transaction.
pub(super) fn rows_with<'a>(rows: &'a [PgRow], column: &'a str) -> impl Iterator<Item = &'a PgRow> {
    rows.iter().filter(move |row| row.try_column(column).is_ok())
}

pub(super) fn parse_record(row: &PgRow) -> Result<RecordId, DatabaseError> {
    Ok(RecordId::from_bits(u128::from_be_bytes(row.try_get("record")?)))
}

pub(super) fn parse_request(row: &PgRow) -> Result<DurableRequest, DatabaseError> {
    Ok(DurableRequest {
        cluster: row.try_get("cluster")?,
        method: row.try_get("method")?,
        method_id: row.try_get::<i64, _>("method_id")?.cast_unsigned(),
        request_id: Uuid::from_bytes(row.try_get("request_id")?),
        owner: parse_utf8(row, "owner")?.map(Identity::new),
        identity: parse_utf8(row, "identity")?.map(Identity::new),
        trace: row.try_get::<Option<&str>, _>("trace")?.and_then(|trace| trace.parse().ok()),
        arguments: row.try_get("arguments")?,
        http_key: row.try_get::<Option<_>, _>("http_key")?.map(Uuid::from_bytes),
        has_undo: row.try_get("has_undo")?,
    })
}

pub(super) fn parse_history(row: &PgRow) -> Result<RunHistory, DatabaseError> {
    let count = |column: &str| row.try_get(column).map(|count: i64| count.clamp(0, u32::MAX.into()) as u32);
    let lane: i16 = row.try_get("lane")?;

    Ok(RunHistory {
        failures: count("failures")?,
        crashes: count("crashes")?,
        age: parse_duration(row, "age_micros")?.unwrap_or_default(),
        lane: Lane::ALL.into_iter().find(|known| *known as i16 == lane).ok_or(DatabaseError::Protocol)?,
    })
}

pub(super) fn parse_run_in(row: &PgRow) -> Result<Option<Duration>, DatabaseError> {
    parse_duration(row, "run_in_micros")
}

/// Operators and workers of release 0.2.5 change only `is_refused`, so that column decides about a refusal.
pub(super) fn parse_stop(row: &PgRow) -> Result<Stop, DatabaseError> {
    let obstacle = match row.try_get("is_refused")? {
        true => Some(Obstacle::Refused),
        false => row
            .try_get::<Option<&str>, _>("obstacle")?
            .map(Obstacle::from_name)
            .filter(|name| *name != Obstacle::Refused),
    };
    Ok(Stop { step: row.try_get("step")?, error: row.try_get("error")?, obstacle })
}

pub(super) fn parse_response(row: &PgRow) -> Result<Option<StoredResponse>, DatabaseError> {
    let bytes: Option<Vec<u8>> = row.try_get("response")?;
    bytes.map(|bytes| StoredResponse::from_bytes(&bytes).ok_or(DatabaseError::Protocol)).transpose()
}

/// Returns `None` for a row without a step. See [`parse_since`] for `sent_at`.
pub(super) fn parse_step(row: &PgRow, sent_at: Instant) -> Result<Option<StepRow>, DatabaseError> {
    let Some(name) = parse_utf8(row, "name")? else { return Ok(None) };
    let is_error = row.try_get("is_error")?;

    let call = match row.try_get::<Option<&str>, _>("call_state")? {
        Some(name) => Some(StepCallMark {
            method: row.try_get::<i64, _>("called_method")?.cast_unsigned(),
            state: CallState::ALL
                .into_iter()
                .find(|state| state.as_str() == name)
                .ok_or(DatabaseError::Protocol)?,
        }),
        None => None,
    };

    Ok(Some(StepRow {
        number: row.try_get::<i32, _>("number")?.cast_unsigned(),
        name,
        id: Uuid::from_bytes(row.try_get("step_id")?),
        value: parse_utf8(row, "value")?.map(|json| StepValue { json, is_error }),
        in_doubt_since: parse_since(row, "doubt_micros", sent_at)?,
        call,
        has_no_effect: row.try_get("has_no_effect")?,
        is_undo: row.try_get("is_undo")?,
        is_optional: row.try_get("is_optional")?,
        waits_for: row.try_get::<Option<i32>, _>("waits_for")?.map(i32::cast_unsigned),
        end_number: row.try_get::<Option<i32>, _>("end_number")?.map(i32::cast_unsigned),
        accepts_dropped_fields: row.try_get("step_accepts_dropped_fields")?,
        earlier_calls: parse_utf8(row, "earlier_calls")?,
    }))
}

/// Returns the time that has an age in microseconds. `sent_at` precedes the query, so the time is too early rather than too late.
pub(super) fn parse_since(
    row: &PgRow,
    column: &str,
    sent_at: Instant,
) -> Result<Option<std::time::Instant>, DatabaseError> {
    Ok(parse_duration(row, column)?.map(|age| saturating_sub(sent_at.into_std(), age)))
}

/// A number is negative if its time has passed, or if the clock of the database was set back.
fn parse_duration(row: &PgRow, column: &str) -> Result<Option<Duration>, DatabaseError> {
    let micros: Option<i64> = row.try_get(column)?;
    Ok(micros.map(|micros| Duration::from_micros(micros.try_into().unwrap_or(0))))
}

pub(super) fn parse_utf8(row: &PgRow, column: &str) -> Result<Option<String>, DatabaseError> {
    let bytes: Option<Vec<u8>> = row.try_get(column)?;
    bytes.map(String::from_utf8).transpose().map_err(|_| DatabaseError::Protocol)
}
