//! The lists and the summaries of the requests in memory.

use std::{cmp::Reverse, collections::BTreeMap};

use tokio::time::Instant;

use super::requests::Row;
use crate::idempotency::{
    OVERDUE_AFTER, Obstacle, OpenSummary, RequestQuery, RequestRow, RequestState, store::StoredResponse,
};

/// Returns a request for a list, if it matches.
pub(super) fn select(
    query: &RequestQuery,
    now: Instant,
    row: &Row,
    has_claim: bool,
    response: Option<&StoredResponse>,
) -> Option<RequestRow> {
    let state = match row.run_at {
        _ if row.has_ended && row.cancelled_by.is_some() => RequestState::Cancelled,
        _ if row.has_ended => RequestState::Finished,
        None => RequestState::Held,
        Some(_) if is_refused(row) => RequestState::Refused,
        Some(_) if has_claim => RequestState::Running,
        Some(_) => RequestState::Waiting,
    };

    matches(query, now, row, state).then(|| RequestRow {
        position: row.position,
        request: row.request.clone(),
        history: row.history_at(now),
        run_in: row.run_in(now),
        state,
        stop: row.stop.clone(),
        cancelled_by: row.cancelled_by.clone(),
        last_step: row.last_step(),
        response: if state == RequestState::Finished { response.cloned() } else { None },
    })
}

fn is_refused(row: &Row) -> bool {
    row.stop.obstacle == Some(Obstacle::Refused)
}

fn matches(query: &RequestQuery, now: Instant, row: &Row, state: RequestState) -> bool {
    let request = &row.request;
    let has_method = |name: &str| {
        request.method.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let has_state = match query.state {
        Some(wanted) => wanted == state,
        None => state != RequestState::Cancelled || query.id.is_some(),
    };

    has_state
        && request.cluster == query.cluster
        && query.methods.as_ref().is_none_or(|names| names.iter().any(|name| has_method(name)))
        && !query.except.iter().any(|service| has_method(service))
        && (query.caller.is_none() || query.caller.as_deref() == request.caller())
        && (query.step.is_none() || query.step == row.stop.step)
        && now - row.opened_at >= query.older_than
}

pub(super) fn summarize<'a>(now: Instant, rows: impl Iterator<Item = &'a Row>) -> Vec<OpenSummary> {
    let mut by_method = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        by_method.entry(&row.request.method).or_default().push(row);
    }
    by_method.into_iter().map(|(method, rows)| summarize_method(now, method, &rows)).collect()
}

fn summarize_method(now: Instant, method: &str, rows: &[&Row]) -> OpenSummary {
    let mut summary = OpenSummary { method: method.to_owned(), ..OpenSummary::default() };
    let mut by_step = BTreeMap::<_, (u64, _)>::new();

    for row in rows {
        summary.open += 1;
        summary.oldest_age = summary.oldest_age.max(now - row.opened_at);
        summary.needing_operator += u64::from(row.run_at.is_none() || is_refused(row));

        let has_stopped = row.history.failures > 0 || row.history.crashes > 0;
        if has_stopped || row.run_at.is_none_or(|time| time + OVERDUE_AFTER < now) {
            summary.delayed += 1;
            by_step.entry(&row.stop.step).or_insert((0, &row.stop.error)).0 += 1;
        }
    }

    if let Some((step, (count, error))) = by_step.into_iter().min_by_key(|(_, (count, _))| Reverse(*count)) {
        (summary.step, summary.at_step, summary.error) = (step.clone(), count, error.clone());
    }
    summary
}
