//! The statements with which operators count, list, retry and cancel open requests.

use std::time::Duration;

use rpcnet::{
    requests::RequestState,
    store::RecordId,
    workspace::{ListPosition, OVERDUE_AFTER, OpenSummary, RequestQuery, RequestRow, Stop},
};
use sqlx::{Row, postgres::PgRow};

use super::{
    database::Database,
    requests::{COLUMNS, SCHEMA, parse_request, rows_with, text_for_operators},
};
use crate::{
    error::DatabaseError,
    sql::{interval, text, uuid},
};

/// The least timeout of these statements. They read each open request, and a cancel waits for a commit.
const TIMEOUT_MIN: Duration = Duration::from_secs(8);

/// The age beyond which a filter matches nothing. A longer one would overflow a timestamp.
const AGE_MAX: Duration = Duration::from_secs(1000 * 365 * 24 * 60 * 60);

const OPENED_AT_MICROS: &str = "(extract(epoch FROM q.opened_at) * 1000000)::bigint";

/// With a join, the planner could read all records. There are far more of them than requests.
fn with_record(schema: &str) -> String {
    format!(
        "{schema}.requests q LEFT JOIN LATERAL (SELECT r AS whole, r.* FROM {schema}.records r WHERE r.id = q.id OFFSET 0) r ON true"
    )
}

pub(super) async fn summarize(database: &Database, cluster: &str) -> Result<Vec<OpenSummary>, DatabaseError> {
    let query = format!(
        "WITH by_step AS (\
             SELECT method, step, count(*) AS open, min(opened_at) AS opened_at, min(error COLLATE \"C\") AS error, \
                 count(*) FILTER (WHERE failures > 0 OR crashes > 0 OR run_at IS NULL OR run_at < now() - interval {}) AS delayed, \
                 count(*) FILTER (WHERE run_at IS NULL OR is_refused) AS needing_operator \
             FROM {} WHERE cluster = {} AND r.state IS DISTINCT FROM 'responded' GROUP BY method, step) \
         SELECT DISTINCT ON (method) method, step, error, delayed AS at_step, (sum(open) OVER whole)::bigint AS all_open, \
             (sum(delayed) OVER whole)::bigint AS all_delayed, (sum(needing_operator) OVER whole)::bigint AS all_needing_operator, \
             (extract(epoch FROM clock_timestamp() - min(opened_at) OVER whole) * 1000000)::bigint AS age_micros \
         FROM by_step WINDOW whole AS (PARTITION BY method) ORDER BY method, delayed DESC, step NULLS FIRST",
        interval(OVERDUE_AFTER),
        with_record(&database.schema),
        text(cluster),
    );
    rows_with(&run(database, &query).await?, "at_step").map(parse_summary).collect()
}

pub(super) async fn list(
    database: &Database,
    query: &RequestQuery,
) -> Result<Vec<RequestRow>, DatabaseError> {
    let schema = &database.schema;
    if !SCHEMA.is_installed(&database.connections, schema, database.timeout).await? {
        return Ok(Vec::new());
    }

    let state = format!(
        "CASE WHEN q.cancelled_by IS NOT NULL THEN 'cancelled' WHEN r.state = 'responded' THEN NULL WHEN q.run_at IS NULL THEN 'held' \
         WHEN q.is_refused THEN 'refused' WHEN r.state = 'running' AND {schema}.end_of(r.whole) > now() THEN 'running' ELSE 'waiting' END"
    );
    let details = match query.id {
        Some(_) => "q.arguments, q.last_journal",
        None => "'' AS arguments, NULL::bytea[] AS last_journal",
    };

    // A request whose record was deleted has no fingerprints.
    let statement = format!(
        "SELECT {COLUMNS}, {details}, {state} AS request_state, q.step, q.error, q.is_refused, q.cancelled_by, false AS has_new_crash, \
             uuid_send(q.id) AS record, {OPENED_AT_MICROS} AS opened_at_micros, \
             uuid_send(coalesce(r.fingerprint, q.id)) AS fingerprint, uuid_send(coalesce(r.value_fingerprint, q.id)) AS value_fingerprint \
         FROM {} WHERE {} ORDER BY q.opened_at, q.id LIMIT {}",
        with_record(schema),
        conditions(query, &state).join(" AND "),
        query.limit,
    );
    rows_with(&run(database, &statement).await?, "request_state").map(parse_row).collect()
}

pub(super) async fn make_due(database: &Database, record: RecordId) -> Result<bool, DatabaseError> {
    let schema = &database.schema;
    let statement = format!(
        "UPDATE {schema}.requests q SET run_at = least(opened_at, now()), crashes = 0, is_refused = false \
         WHERE id = {} AND cancelled_by IS NULL AND NOT EXISTS (SELECT FROM {schema}.records r WHERE r.id = q.id AND r.state = 'responded') \
         RETURNING true AS is_changed",
        uuid(record.to_bits())
    );
    is_changed(database, &statement).await
}

pub(super) async fn cancel(
    database: &Database,
    record: RecordId,
    operator: &str,
) -> Result<bool, DatabaseError> {
    let (id, operator) = (uuid(record.to_bits()), text_for_operators(Some(operator)));
    is_changed(
        database,
        &format!("SELECT {}.cancel_request({id}, {operator}) AS is_changed", database.schema),
    )
    .await
}

fn conditions(query: &RequestQuery, state: &str) -> Vec<String> {
    let name = |value: &str| text_for_operators(Some(value));
    let mut conditions = vec![format!("q.cluster = {}", text(&query.cluster))];

    conditions.push(match (query.state, query.id) {
        (Some(wanted), _) => format!("{state} = '{}'", wanted.as_str()),
        (None, Some(_)) => format!("{state} IS NOT NULL"),
        (None, None) => format!("{state} <> 'cancelled'"),
    });
    if let Some(methods) = &query.methods {
        let has_prefix =
            |prefix: &String| format!(" OR starts_with(q.method || '/', {} || '/')", name(prefix));
        conditions.push(format!("(false{})", String::from_iter(methods.iter().map(has_prefix))));
    }
    for service in &query.except {
        conditions.push(format!("NOT starts_with(q.method, {} || '/')", name(service)));
    }
    if let Some(id) = query.id {
        conditions.push(format!("{} IN (q.id, q.request_id)", uuid(id.as_u128())));
    }
    if let Some(caller) = &query.caller {
        conditions.push(format!("q.caller = {}", name(caller)));
    }
    if let Some(step) = &query.step {
        conditions.push(format!("q.step = {}", name(step)));
    }
    if !query.older_than.is_zero() {
        conditions
            .push(format!("q.opened_at <= now() - interval {}", interval(query.older_than.min(AGE_MAX))));
    }
    if let Some(ListPosition { opened_at, record }) = query.after {
        conditions.push(format!(
            "({OPENED_AT_MICROS}, q.id) > ('{opened_at}'::bigint, {}::uuid)",
            uuid(record.to_bits())
        ));
    }
    conditions
}

async fn is_changed(database: &Database, statement: &str) -> Result<bool, DatabaseError> {
    let rows = run(database, statement).await?;
    rows_with(&rows, "is_changed").next().map_or(Ok(false), |row| Ok(row.try_get("is_changed")?))
}

async fn run(database: &Database, statement: &str) -> Result<Vec<PgRow>, DatabaseError> {
    let statements = format!("SET LOCAL jit = off; {statement}");
    database.connections.run_tracked(&statements, database.timeout.max(TIMEOUT_MIN), &mut false).await
}

fn parse_summary(row: &PgRow) -> Result<OpenSummary, DatabaseError> {
    // An age is negative if the clock of the database was set back.
    let number = |column: &str| row.try_get(column).map(|number: i64| u64::try_from(number).unwrap_or(0));

    Ok(OpenSummary {
        method: row.try_get("method")?,
        open: number("all_open")?,
        delayed: number("all_delayed")?,
        needing_operator: number("all_needing_operator")?,
        oldest_age: Duration::from_micros(number("age_micros")?),
        step: row.try_get("step")?,
        at_step: number("at_step")?,
        error: row.try_get("error")?,
    })
}

fn parse_row(row: &PgRow) -> Result<RequestRow, DatabaseError> {
    use RequestState::{Cancelled, Held, Refused, Running, Waiting};

    let name: &str = row.try_get("request_state")?;
    let state = [Running, Waiting, Refused, Held, Cancelled].into_iter().find(|state| state.as_str() == name);
    let record = RecordId::from_bits(u128::from_be_bytes(row.try_get("record")?));

    Ok(RequestRow {
        position: ListPosition { opened_at: row.try_get("opened_at_micros")?, record },
        open: parse_request(row)?,
        state: state.ok_or(DatabaseError::Protocol)?,
        stop: Stop {
            step: row.try_get("step")?,
            error: row.try_get("error")?,
            is_refused: row.try_get("is_refused")?,
        },
        cancelled_by: row.try_get("cancelled_by")?,
        last_journal: row.try_get::<Option<_>, _>("last_journal")?.unwrap_or_default(),
    })
}
