//! Judges the statuses that the customer of an order has got.

use std::time::Duration;

use rpcnet::{CallError, Reason, RequestStatus};

use super::End;
use crate::orders::{
    cancel::Cancel,
    customer::{PlacedOrder, Query, Reply, Status},
    history::{Event, History},
    services::ShopError,
};

/// The minimum time for which a store keeps a request after its end.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Returns the rule that a status breaks. `end` follows from the effects of the order.
pub(super) fn check(
    placed: &PlacedOrder,
    end: &End,
    history: &History,
    cancel: Option<&Cancel>,
) -> Result<(), &'static str> {
    if placed.first_status.as_ref().is_some_and(|status| *status != RequestStatus::Unknown) {
        return Err("it has had a status before its call");
    }

    // The order has ended after the start of its last run.
    let last_run = history.times(placed.order.number, Event::RunStarted).last().unwrap_or_default();
    let kept_until = placed.sent_at + last_run.saturating_sub(placed.order.placed_at) + RETENTION;

    let mut earlier = status_in(&placed.reply);
    for query in placed.all_queries() {
        if query.status == RequestStatus::Unknown && query.time.end >= kept_until {
            continue;
        }
        check_sequence(&earlier, &query.status)?;
        check_truth(placed, query, end, history, cancel)?;
        earlier = query.status.clone();
    }

    match &placed.last_query {
        Some(Err(_)) => Err("its last query has failed"),
        Some(Ok(Query { status: RequestStatus::Open { .. }, .. })) => Err("its last status is open"),
        Some(Ok(Query { status: RequestStatus::Unknown, time, .. }))
            if time.end < kept_until && *end != End::NotStarted =>
        {
            Err("it has run, and its last status is unknown")
        }
        _ => Ok(()),
    }
}

/// Returns the status that the end of the call has promised.
fn status_in(reply: &Reply) -> Status {
    match reply {
        Reply::Started => RequestStatus::Open { step: None },
        Reply::Receipt(receipt) => RequestStatus::Finished(Ok(*receipt)),
        Reply::Error(CallError::App(error)) => RequestStatus::Finished(Err(error.clone())),
        Reply::Error(error) if error.reason() == Some(Reason::RequestCancelled) => RequestStatus::Cancelled,
        Reply::Error(_) | Reply::Left => RequestStatus::Unknown,
    }
}

fn check_sequence(earlier: &Status, status: &Status) -> Result<(), &'static str> {
    match (earlier, status) {
        (RequestStatus::Open { .. }, RequestStatus::Unknown) => {
            Err("it was stored, and its status is unknown")
        }
        (RequestStatus::Cancelled | RequestStatus::Finished(_), _) if status != earlier => {
            Err("its status has changed after its end")
        }
        _ => Ok(()),
    }
}

fn check_truth(
    placed: &PlacedOrder,
    query: &Query,
    end: &End,
    history: &History,
    cancel: Option<&Cancel>,
) -> Result<(), &'static str> {
    let cancelled_at = cancel.and_then(|cancel| cancel.response.as_ref()).map(|(time, _)| *time);

    let is_true = match &query.status {
        RequestStatus::Unknown => cancelled_at.is_none_or(|time| query.time.start <= time),
        RequestStatus::Open { .. } => {
            *end != End::NotStarted && cancelled_at.is_none_or(|time| query.time.start <= time)
        }
        RequestStatus::Cancelled => {
            *end != End::Shipped && cancel.is_some_and(|cancel| cancel.sent_at <= query.time.end)
        }
        RequestStatus::Finished(Ok(receipt)) => {
            *end == End::Shipped && history.rows(placed.order.number).contains(receipt)
        }
        RequestStatus::Finished(Err(error)) => {
            *end == End::Declined && *error == ShopError::Refused && cancelled_at.is_none()
        }
    };
    if is_true { Ok(()) } else { Err("a status contradicts its effects or its cancel") }
}
