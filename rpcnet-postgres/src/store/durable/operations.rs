//! The statements with which operators count, list, retry and cancel open requests, and the sweep of the ended ones.

use std::time::Duration;

use rpcnet::{
    requests::RequestState,
    store::{RecordId, StoreError},
    workspace::{ListPosition, OVERDUE_AFTER, OpenSummary, RequestQuery, RequestRow},
};
use sqlx::{Row, postgres::PgRow};

use super::rows::{self, REQUEST_COLUMNS, rows_with};
use crate::{
    error::DatabaseError,
    sql::{interval, limit_lock_waits, micros_of, or_null, readable_text, text, timestamp, uuid},
    store::records::Records,
};

/// The least timeout of these statements. They read each open request, and a cancel waits for a commit.
const TIMEOUT_MIN: Duration = Duration::from_secs(8);

/// The time for which a cancel or a retry waits for the locks of its request. A write of the running request usually takes less. The
/// changes of other requests wait meanwhile, so the server tries again after a pause.
const LOCK_WAIT: Duration = Duration::from_millis(25);

/// The age beyond which a filter matches nothing. A longer one would overflow a timestamp.
const AGE_MAX: Duration = Duration::from_secs(1000 * 365 * 24 * 60 * 60);

/// With a join, the planner could read all records. There are far more of them than requests.
fn with_record(schema: &str) -> String {
    format!(
        "{schema}.requests q LEFT JOIN LATERAL (SELECT r AS whole, r.* FROM {schema}.records r WHERE r.id = q.id OFFSET 0) r ON true"
    )
}

pub(super) async fn summarize(records: &Records, cluster: &str) -> Result<Vec<OpenSummary>, DatabaseError> {
    let query = format!(
        "WITH by_step AS (\
             SELECT method, step, count(*) AS open, min(opened_at) AS opened_at, min(error COLLATE \"C\") AS error, \
                 count(*) FILTER (WHERE failures > 0 OR crashes > 0 OR run_at IS NULL OR run_at < now() - interval {}) AS delayed, \
                 count(*) FILTER (WHERE run_at IS NULL OR is_refused) AS needing_operator \
             FROM {} WHERE cluster = {} AND kept_until IS NULL AND r.state IS DISTINCT FROM 'responded' GROUP BY method, step) \
         SELECT DISTINCT ON (method) method, step, error, delayed AS at_step, (sum(open) OVER whole)::bigint AS all_open, \
             (sum(delayed) OVER whole)::bigint AS all_delayed, (sum(needing_operator) OVER whole)::bigint AS all_needing_operator, \
             (extract(epoch FROM clock_timestamp() - min(opened_at) OVER whole) * 1000000)::bigint AS age_micros \
         FROM by_step WINDOW whole AS (PARTITION BY method) ORDER BY method, delayed DESC, step NULLS FIRST",
        interval(OVERDUE_AFTER),
        with_record(&records.database.schema),
        text(cluster),
    );
    rows_with(&run(records, &query).await?, "at_step").map(parse_summary).collect()
}

pub(super) async fn list(records: &Records, query: &RequestQuery) -> Result<Vec<RequestRow>, DatabaseError> {
    let schema = &records.database.schema;
    let state = format!(
        "CASE WHEN r.state = 'responded' OR q.kept_until IS NOT NULL THEN CASE WHEN q.cancelled_by IS NULL THEN 'finished' ELSE 'cancelled' END \
         WHEN q.run_at IS NULL THEN 'held' WHEN q.is_refused THEN 'refused' \
         WHEN r.state = 'running' AND {schema}.end_of(r.whole) > now() THEN 'running' ELSE 'waiting' END"
    );

    // Without statistics, PostgreSQL would sort all requests for each page.
    let response = format!(
        "CASE WHEN q.cancelled_by IS NULL THEN substr(r.response, 1, {}) END",
        RequestRow::RESPONSE_BYTES_MAX + 2
    );
    let (arguments, response, may_sort) =
        if query.id.is_some() { ("q.arguments", &*response, "on") } else { ("''", "NULL::bytea", "off") };
    let statement = format!(
        "SET LOCAL enable_sort = {may_sort}; \
         SELECT {REQUEST_COLUMNS}, {}, {arguments} AS arguments, {response} AS response, {state} AS request_state, {} AS opened_at_micros \
         FROM {} WHERE {} ORDER BY q.opened_at, q.id LIMIT {}",
        rows::last_step_sql(schema),
        micros_of("q.opened_at"),
        with_record(schema),
        conditions(query, &state).join(" AND "),
        query.limit,
    );
    rows_with(&run(records, &statement).await?, "request_state").map(parse_row).collect()
}

pub(super) async fn make_due(records: &Records, record: RecordId) -> Result<bool, StoreError> {
    let schema = &records.database.schema;
    let statement = format!(
        "UPDATE {schema}.requests q SET run_at = clock_timestamp() - {schema}.head_start(), crashes = 0, is_refused = false, \
         obstacle = NULL WHERE id = {} \
         AND NOT EXISTS (SELECT FROM {schema}.records r WHERE r.id = q.id AND r.state = 'responded') \
         RETURNING true AS is_changed",
        uuid(record.to_bits())
    );
    change(records, record, &statement).await
}

pub(super) async fn cancel(
    records: &Records,
    record: RecordId,
    operator: &str,
    undo: Option<bool>,
) -> Result<bool, StoreError> {
    let (id, operator) = (uuid(record.to_bits()), readable_text(Some(operator)));
    let undo = or_null(undo.map(|undo| undo.to_string()));
    let statement =
        format!("SELECT {}.cancel_request({id}, {operator}, {undo}) AS is_changed", records.database.schema);
    change(records, record, &statement).await
}

async fn change(records: &Records, record: RecordId, statement: &str) -> Result<bool, StoreError> {
    let (schema, id) = (&records.database.schema, uuid(record.to_bits()));
    let statements = format!(
        "SELECT {}; SELECT FROM {schema}.records WHERE id = {id} FOR UPDATE; \
         SELECT FROM {schema}.requests WHERE id = {id} FOR NO KEY UPDATE; {statement}",
        limit_lock_waits(LOCK_WAIT),
    );

    // After a broken connection, the lock can be that of this change itself, which then still commits.
    let mut may_have_run = false;
    match run_tracked(records, &statements, &mut may_have_run).await {
        Err(error) if error.is_lock_timeout() && !may_have_run => Err(StoreError::Locked),
        rows => Ok(is_changed(&rows?)?),
    }
}

/// Also marks the requests that have ended without a mark, and that no search for due ones meets.
pub(super) async fn sweep(records: &Records) -> Result<(), DatabaseError> {
    let schema = &records.database.schema;
    let unflushed = "SET LOCAL synchronous_commit = off";

    let mark = format!(
        "{unflushed}; SELECT count({schema}.mark_ended(q.id)::text) FROM {} \
         WHERE q.kept_until IS NULL AND (q.run_at IS NULL OR q.run_at < now() - interval {}) AND r.state = 'responded'",
        with_record(schema),
        interval(OVERDUE_AFTER),
    );
    run(records, &mark).await?;

    let forget = format!("{unflushed}; SELECT {schema}.forget_requests() AS is_changed");
    while is_changed(&run(records, &forget).await?)? {}
    Ok(())
}

fn conditions(query: &RequestQuery, state: &str) -> Vec<String> {
    let name = |value: &str| readable_text(Some(value));
    let mut conditions = vec![format!("q.cluster = {}", text(&query.cluster))];

    conditions.push(match (query.state, query.id) {
        (Some(wanted), _) => format!("{state} = '{}'", wanted.as_str()),
        (None, Some(_)) => "true".to_owned(),
        (None, None) => format!("{state} NOT IN ('cancelled', 'finished')"),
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
        conditions.push(format!("{} IN (q.id, q.request_id, q.http_key)", uuid(id.as_u128())));
    } else {
        // The condition of an index in the order of the list. A search for an id must not use that one.
        conditions.push("(q.kept_until IS NULL OR q.cancelled_by IS NOT NULL)".to_owned());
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
            "(q.opened_at, q.id) > ({}, {}::uuid)",
            timestamp(opened_at),
            uuid(record.to_bits())
        ));
    }
    conditions
}

fn is_changed(rows: &[PgRow]) -> Result<bool, DatabaseError> {
    rows_with(rows, "is_changed").next().map_or(Ok(false), |row| Ok(row.try_get("is_changed")?))
}

async fn run(records: &Records, statement: &str) -> Result<Vec<PgRow>, DatabaseError> {
    run_tracked(records, statement, &mut false).await
}

async fn run_tracked(
    records: &Records,
    statement: &str,
    may_have_run: &mut bool,
) -> Result<Vec<PgRow>, DatabaseError> {
    super::install(records).await?;

    // Most rows of the table belong to ended requests, also if its statistics do not show that yet.
    let statements = format!("SET LOCAL jit = off; SET LOCAL enable_seqscan = off; {statement}");
    let timeout = records.database.timeout.max(TIMEOUT_MIN);
    records.database.connections.run_tracked(&statements, timeout, may_have_run).await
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
    use RequestState::{Cancelled, Finished, Held, Refused, Running, Waiting};

    let name: &str = row.try_get("request_state")?;
    let state = [Running, Waiting, Refused, Held, Cancelled, Finished]
        .into_iter()
        .find(|state| state.as_str() == name);

    Ok(RequestRow {
        position: ListPosition {
            opened_at: row.try_get("opened_at_micros")?,
            record: rows::parse_record(row)?,
        },
        request: rows::parse_request(row)?,
        history: rows::parse_history(row)?,
        run_in: rows::parse_run_in(row)?,
        state: state.ok_or(DatabaseError::Protocol)?,
        stop: rows::parse_stop(row)?,
        cancelled_by: row.try_get("cancelled_by")?,
        last_step: rows::parse_utf8(row, "last_step")?,
        response: rows::parse_response(row)?,
    })
}
