//! Finds and claims the requests that are due.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{
    store::RecordId,
    workspace::{ClaimedRequest, Demand, Lane, RequestFacts, error_due},
};
use sqlx::{Row, postgres::PgRow};
use tokio::time::Instant;

use super::{
    rows::{self, REQUEST_COLUMNS, STEP_COLUMNS, rows_with},
    run,
};
use crate::{
    error::DatabaseError,
    sql::{NOW_MICROS, bigint, interval, micros_of, random_bigint, text, timestamp, uuid},
    store::records::Records,
};

/// The time between two searches from the start of a lane.
const FULL_SEARCH_INTERVAL: Duration = Duration::from_secs(15);

/// The first start of a step is flushed, and that covers the claim.
const UNFLUSHED: &str = "SET LOCAL synchronous_commit = off";

/// All that one search for due requests leaves to the next.
///
/// Beside a long transaction, the index keeps an entry for each earlier run. So a search continues where the last one has ended. Only a
/// full search finds a request that a transaction of an operator had locked.
#[derive(Default)]
pub(super) struct Search {
    /// A time of the database in Unix microseconds, and the arrival of its reply.
    clock: Option<(i64, Instant)>,
    cursors: BTreeMap<(String, u64, Lane), Cursor>,
}

#[derive(Clone, Copy)]
struct Cursor {
    /// In Unix microseconds: for the requests that an operator has retried, and for all others.
    looked_until: [i64; 2],
    full_search_at: Instant,
}

impl Search {
    /// Returns a time that the database has passed. If it stalls before it runs the next statement, the claims that expire meanwhile are
    /// later.
    fn database_time(&self) -> Option<i64> {
        self.clock.map(|(micros, read_at)| micros + read_at.elapsed().as_micros() as i64)
    }
}

pub(super) async fn take_due(
    records: &Records,
    cluster: &str,
    demands: &[Demand],
    takes_expired: bool,
) -> Result<Vec<ClaimedRequest>, DatabaseError> {
    let (search, started_at) = (&records.requests.search, Instant::now());
    let demands = Vec::from_iter(demands.iter().filter(|demand| demand.room > 0));
    let key_of = |demand: &Demand| (cluster.to_owned(), demand.method_id, demand.lane);

    let cursor_of = |demand: &&Demand| {
        search
            .lock()
            .cursors
            .get(&key_of(demand))
            .copied()
            .filter(|cursor| started_at < cursor.full_search_at)
    };
    let cursors = Vec::from_iter(demands.iter().map(cursor_of));
    let time_sql = |micros: Option<i64>| micros.map_or_else(|| "'-infinity'".to_owned(), timestamp);
    let claim = claim_arguments(records, &time_sql(search.lock().database_time().filter(|_| takes_expired)));

    let mut statements = UNFLUSHED.to_owned();
    for (&&Demand { method_id, lane, room }, cursor) in demands.iter().zip(&cursors) {
        let since = [0, 1].map(|range| time_sql(cursor.map(|cursor| cursor.looked_until[range]))).join(", ");
        let source = format!(
            "{}.claim_due({}, {}, {}, {room}, ARRAY[{since}]::timestamptz[], {claim}) c",
            records.database.schema,
            text(cluster),
            bigint(method_id),
            lane as u8,
        );
        statements += &format!("; {}", select_claimed(&source));
    }
    let rows = run(records, &format!("{statements}; SELECT {NOW_MICROS}"), Duration::ZERO).await?;

    let mut search = search.lock();
    search.clock = Some((rows.last().ok_or(DatabaseError::Protocol)?.try_get(0)?, Instant::now()));

    let end_of = |row: &PgRow| Some([row.try_get("retried_until").ok()?, row.try_get("looked_until").ok()?]);
    let ends = rows_with(&rows, "looked_until").filter_map(end_of);
    for ((demand, cursor), looked_until) in demands.iter().zip(cursors).zip(ends) {
        let full_search_at = cursor.map_or(started_at + FULL_SEARCH_INTERVAL, |cursor| cursor.full_search_at);
        search.cursors.insert(key_of(demand), Cursor { looked_until, full_search_at });
    }
    Ok(parse_claimed(&rows, started_at)
        .filter_map(|claimed| claimed.inspect_err(log_unreadable).ok())
        .collect())
}

pub(super) async fn take(
    records: &Records,
    record: RecordId,
) -> Result<Option<ClaimedRequest>, DatabaseError> {
    let (schema, started_at) = (&records.database.schema, Instant::now());
    let source = format!(
        "(SELECT q FROM {schema}.requests q WHERE id = {} FOR NO KEY UPDATE SKIP LOCKED) locked, {schema}.claim_request(locked.q, {}) c",
        uuid(record.to_bits()),
        claim_arguments(records, "now()"),
    );

    let rows = run(records, &format!("{UNFLUSHED}; {}", select_claimed(&source)), Duration::ZERO).await?;
    parse_claimed(&rows, started_at).next().transpose()
}

pub(super) fn claim_arguments(records: &Records, expired_before: &str) -> String {
    let [lease, window] = [records.settings.lease, records.settings.window].map(interval);
    format!("{}, {lease}, {window}, {expired_before}", random_bigint())
}

/// `source` has rows of the type `claimed_row`, with the name `c`.
pub(super) fn select_claimed(source: &str) -> String {
    format!(
        "SELECT {REQUEST_COLUMNS}, q.arguments, q.accepts_dropped_fields, {} AS gap_micros, c.fence, c.has_crashed, c.has_steps, \
             {STEP_COLUMNS}, {} AS retried_until, {} AS looked_until \
         FROM {source}, LATERAL (SELECT (c.request).*) q, LATERAL (SELECT (c.step).*) s",
        micros_of("clock_timestamp() - q.gap_since"),
        micros_of("c.looked_until[1]"),
        micros_of("c.looked_until[2]"),
    )
}

/// The steps of a request follow it. Each request has its own result, so that a row that was changed by hand stops no other.
fn parse_claimed(
    rows: &[PgRow],
    sent_at: Instant,
) -> impl Iterator<Item = Result<ClaimedRequest, DatabaseError>> {
    let is_request = |row: &PgRow| matches!(row.try_get::<Option<i64>, _>("fence"), Ok(Some(_)));

    rows.chunk_by(move |_, next| !is_request(next))
        .filter(move |group| is_request(&group[0]))
        .map(move |group| parse_request(&group[0], &group[1..], sent_at))
}

fn parse_request(
    row: &PgRow,
    following: &[PgRow],
    sent_at: Instant,
) -> Result<ClaimedRequest, DatabaseError> {
    let steps = rows_with(following, "fence").filter_map(|row| rows::parse_step(row, sent_at).transpose());
    let mut steps = steps.collect::<Result<Vec<_>, _>>()?;
    steps.sort_by_key(|step| step.number);

    let facts = RequestFacts {
        gap_since: rows::parse_since(row, "gap_micros", sent_at)?,
        accepts_dropped_fields: row.try_get("accepts_dropped_fields")?,
        ..RequestFacts::default()
    };
    Ok(ClaimedRequest {
        record: rows::parse_record(row)?,
        fence: row.try_get::<i64, _>("fence")?.cast_unsigned(),
        request: rows::parse_request(row)?,
        history: rows::parse_history(row)?,
        stop: rows::parse_stop(row)?,
        has_crashed: row.try_get("has_crashed")?,
        is_cancelled: row.try_get::<Option<&str>, _>("cancelled_by")?.is_some(),
        facts,
        steps: row.try_get::<bool, _>("has_steps")?.then_some(steps),
    })
}

fn log_unreadable(error: &DatabaseError) {
    if let Some(due) = error_due("unreadable request", "", error) {
        tracing::error!(
            suppressed = due.suppressed,
            "cannot read the rows of a durable request, so it does not run: find it by its crashes in `rpcnet requests list`, and correct them"
        );
    }
}
