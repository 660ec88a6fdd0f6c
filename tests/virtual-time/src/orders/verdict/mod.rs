//! Judges each order by its rows, the log of checkout, and the notes of its customer and of the operator.

mod balance;
mod status;

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{CallError, Executed, Reason, RequestStatus};

use self::balance::UNDO_EFFECTS;
pub use self::balance::{Balance, balance};
use super::{
    cancel::Cancel,
    customer::{PlacedOrder, Query, Reply},
    history::{Effect, Event, History, Row},
    operator::Operator,
    order::{Case, Order},
};
use crate::{Metric, format_millis};

/// The time after a kill in which its orders must continue.
pub const CONTINUATION_MAX: Duration = Duration::from_secs(15);

/// The end of an order, and the way to it.
#[derive(Debug, Clone)]
pub struct Verdict {
    /// The case of the order.
    pub case: Case,
    /// Its state at the end of the test.
    pub end: End,
    has_result: bool,
    has_waited: bool,
    was_refused: bool,
    was_freed: bool,
    was_started: bool,
    queries: Vec<Query>,
    undo: Option<Undo>,
}

/// The way of an order from its cancel to the end of its undo.
#[derive(Debug, Clone, Copy)]
struct Undo {
    has_refunded: bool,
    has_recalled: bool,
    /// Whether a step that was in doubt at the cancel has an effect.
    has_settled_effect: bool,
    has_lacked_undo: bool,
    has_lacked_fit: bool,
}

/// The state of an order at the end of a test.
#[derive(Debug, Clone, PartialEq)]
pub enum End {
    /// It has had no run.
    NotStarted,
    /// It has one charge and one parcel at the right price.
    Shipped,
    /// It has no effect, or its charge is refunded.
    Declined,
    /// An operator has ended it without an undo, and it has only effects of the steps that the cancel has listed.
    Cancelled,
    /// An operator has cancelled it, and its undo has reversed the charge and the parcel of these steps.
    Undone,
    /// It lacks an effect, or has waited without a reason. Holds its description.
    Unfinished(String),
    /// It has a wrong effect, or its customer has got a wrong result. Holds its description.
    Wrong(String),
}

/// Judges an order after the operator has [settled](Operator::settle) it under the mended version.
pub fn judge(placed: &PlacedOrder, history: &History, operator: &Operator) -> Verdict {
    let Order { number, case, .. } = placed.order;
    let (rows, cancel) = (history.rows(number), operator.cancelled.get(&number));
    let describe = |fault: &str| {
        let statuses = Vec::from_iter(placed.all_queries().map(|query| &query.status));
        format!("order {number} ({case:?}): {fault}; {:?}; {rows:?}; {statuses:?}; {cancel:?}", placed.reply)
    };

    let end = match end_of(placed, history, operator) {
        Err(fault) => End::Wrong(describe(fault)),
        Ok(End::Unfinished(fault)) => End::Unfinished(describe(&fault)),
        Ok(end) => match check_reports(placed, &end, history, cancel) {
            Err(fault) => End::Wrong(describe(fault)),
            Ok(()) => end,
        },
    };

    Verdict {
        case,
        undo: cancel.filter(|_| end == End::Undone).map(|cancel| Undo::of(cancel, rows)),
        end,
        has_result: placed.has_result(),
        has_waited: operator.waited.contains(&number),
        was_refused: operator.refused.contains(&number),
        was_freed: operator.freed.contains(&number),
        was_started: matches!(placed.reply, Reply::Started),
        queries: placed.all_queries().cloned().collect(),
    }
}

/// Returns the end that the effects of an order show, or the rule that they break.
fn end_of(placed: &PlacedOrder, history: &History, operator: &Operator) -> Result<End, &'static str> {
    let number = placed.order.number;
    let (rows, cancel) = (history.rows(number), operator.cancelled.get(&number));
    let has_event = |event| history.times(number, event).next().is_some();

    let has_undo = has_event(Event::UndoStarted);
    let balance = balance(placed.order, rows, has_undo)?;

    let is_of_undo = |row: &Row| has_undo && UNDO_EFFECTS.contains(&row.effect);
    match cancel {
        None if has_undo => return Err("its undo has run without a cancel"),
        Some(cancel) if !rows.iter().all(|row| is_of_undo(row) || cancel.allows(row.step)) => {
            return Err("its cancel has not listed an effect");
        }
        _ => {}
    }
    if let Some(fault) = operator.stuck.get(&number) {
        return Ok(End::Unfinished(fault.clone()));
    }

    // A cancel without a response can have missed the order.
    let is_declined = balance == Balance::Even && has_event(Event::GaveUp);
    let needs_undo = cancel.is_some_and(|cancel| {
        let is_cancelled = cancel.response.is_some() || balance != Balance::Delivered && !is_declined;
        !cancel.skips_undo && (has_undo || cancel.has_undo() || operator.expects_undo && is_cancelled)
    });

    let was_stored = has_event(Event::RunStarted) || matches!(placed.reply, Reply::Started);
    match balance {
        Balance::Even if needs_undo && has_undo => Ok(End::Undone),
        _ if needs_undo => Err("it is cancelled, and not undone"),
        Balance::Delivered => Ok(End::Shipped),
        _ if !was_stored && cancel.is_none() => Ok(End::NotStarted),
        _ if is_declined => Ok(End::Declined),
        _ if cancel.is_some() => Ok(End::Cancelled),
        _ if has_event(Event::GaveUp) => Err("it is paid, and has ended as declined"),
        _ => Ok(End::Unfinished("it has ended without its effects".to_owned())),
    }
}

/// Compares the responses that the customer and the operator have got with the end of an order. Returns the rule that one breaks.
fn check_reports(
    placed: &PlacedOrder,
    end: &End,
    history: &History,
    cancel: Option<&Cancel>,
) -> Result<(), &'static str> {
    let has_right_reply = match &placed.reply {
        Reply::Receipt(receipt) => {
            *end == End::Shipped && history.rows(placed.order.number).contains(receipt)
        }
        Reply::Error(CallError::App(_)) => *end == End::Declined && placed.has_result(),
        Reply::Error(error) if error.reason() == Some(Reason::RequestCancelled) => cancel.is_some(),
        // Only a query has had this id before.
        Reply::Error(error) if error.reason() == Some(Reason::RequestIdReused) => false,
        Reply::Error(error) if error.executed() == Executed::No => *end == End::NotStarted,
        Reply::Error(_) | Reply::Started | Reply::Left => true,
    };
    if !has_right_reply {
        return Err("its customer has got a wrong result");
    }

    status::check(placed, end, history, cancel)?;
    cancel.map_or(Ok(()), Cancel::check_last_state)
}

impl Undo {
    fn of(cancel: &Cancel, rows: &[Row]) -> Self {
        let has = |effect| rows.iter().any(|row| row.effect == effect);
        Self {
            has_refunded: has(Effect::CreditNote),
            has_recalled: has(Effect::Recall),
            has_settled_effect: rows.iter().any(|row| cancel.was_in_doubt(row.step)),
            has_lacked_undo: cancel.has_lacked_undo,
            has_lacked_fit: cancel.has_lacked_fit,
        }
    }
}

/// Counts the verdicts. Also prints the first wrong and unfinished orders of each case to standard error.
pub fn metrics(verdicts: &[Verdict]) -> Vec<Metric> {
    let count = |filter: fn(&Verdict) -> bool| verdicts.iter().filter(|verdict| filter(verdict)).count();
    let counted = |key, text, filter| Metric::informational(key, text, count(filter));
    let none_of = |key, text, filter| Metric::with_goal(key, text, count(filter), "0", count(filter) == 0);

    let mut failures = BTreeMap::<_, Vec<_>>::new();
    for Verdict { case, end, .. } in verdicts {
        match end {
            End::Wrong(text) => failures.entry((case, "wrong")).or_default().push(text),
            End::Unfinished(text) => failures.entry((case, "unfinished")).or_default().push(text),
            _ => {}
        }
    }
    for ((case, kind), texts) in failures {
        eprintln!("{case:?}: {} {kind}", texts.len());
        texts.iter().take(3).for_each(|text| eprintln!("  {text}"));
    }

    let continued = count(|verdict| verdict.end == End::Shipped && !verdict.has_result);
    vec![
        counted("not_started_orders", "orders without a run", |verdict| verdict.end == End::NotStarted),
        counted("declined_orders", "declined or refunded orders", |verdict| verdict.end == End::Declined),
        counted("cancelled_orders", "cancelled orders without an undo", |verdict| {
            verdict.end == End::Cancelled
        }),
        counted("shipped_orders", "orders with one charge and one parcel", |verdict| {
            verdict.end == End::Shipped
        }),
        Metric::with_goal(
            "continued_orders",
            "of these, finished without their customer",
            continued,
            "at least 1",
            continued > 0,
        ),
        counted("waiting_orders", "orders that have waited for code that fits", |verdict| verdict.has_waited),
        counted("refused_orders", "orders with a refused step", |verdict| verdict.was_refused),
        counted("freed_orders", "other orders that an operator has freed", |verdict| verdict.was_freed),
        none_of("unfinished_orders", "orders that have stayed open without a reason", |verdict| {
            matches!(verdict.end, End::Unfinished(_))
        }),
        none_of("wrong_orders", "orders with a wrong effect, result or status", |verdict| {
            matches!(verdict.end, End::Wrong(_))
        }),
    ]
}

/// Counts the starts, the statuses and the undos. The goals show that the test has drawn them.
pub fn coverage_metrics(verdicts: &[Verdict]) -> Vec<Metric> {
    let needed = |key, text, count: usize| {
        Metric::with_goal(key, text, count, "1 per 250 orders", count >= verdicts.len() / 250)
    };
    let starts = verdicts.iter().filter(|verdict| verdict.was_started).count();
    let queries = |filter: fn(&Query) -> bool| {
        verdicts.iter().flat_map(|verdict| &verdict.queries).filter(|query| filter(query)).count()
    };
    let undos =
        |filter: fn(&Undo) -> bool| verdicts.iter().filter_map(|verdict| verdict.undo).filter(filter).count();

    let unknown = queries(|query| query.status == RequestStatus::Unknown);
    let open = queries(|query| matches!(query.status, RequestStatus::Open { .. }));
    let finished = queries(|query| matches!(query.status, RequestStatus::Finished(_)));
    let cancelled = queries(|query| query.status == RequestStatus::Cancelled);

    vec![
        needed("started_orders", "confirmed starts", starts),
        Metric::informational("unknown_statuses", "statuses: unknown", unknown),
        needed("open_statuses", "statuses: open", open),
        needed("finished_statuses", "statuses: finished", finished),
        needed("cancelled_statuses", "statuses: cancelled", cancelled),
        needed("waiting_queries", "of all statuses, with a wait", queries(|query| !query.wait.is_zero())),
        needed("undone_orders", "undone orders", undos(|_| true)),
        needed("refunded_orders", "of these, with a refund", undos(|undo| undo.has_refunded)),
        Metric::informational("recalled_orders", "with a recalled parcel", undos(|undo| undo.has_recalled)),
        Metric::informational(
            "settled_orders",
            "with an effect of a step that was in doubt",
            undos(|undo| undo.has_settled_effect),
        ),
        Metric::informational(
            "lacked_undo",
            "after a wait for code with an undo",
            undos(|undo| undo.has_lacked_undo),
        ),
        Metric::informational(
            "lacked_fit",
            "after a wait for code that fits",
            undos(|undo| undo.has_lacked_fit),
        ),
    ]
}

/// Judges the longest of the [`continuations`](History::continuations). Without one, the kills have tested nothing.
pub fn continuation_metric(times: &[Duration]) -> Metric {
    let longest = times.iter().max();
    Metric::with_goal(
        "continuation",
        format!("longest time from a kill to the next run, of {} orders", times.len()),
        longest.copied().map_or_else(|| "none".to_owned(), format_millis),
        "at most 15 s",
        longest.is_some_and(|time| *time <= CONTINUATION_MAX),
    )
}

/// Counts the orders whose customers have got no result. Also prints the first ones to standard error.
pub fn new_orders_metric<'a>(orders: impl IntoIterator<Item = &'a PlacedOrder>) -> Metric {
    let (served, failed): (Vec<_>, Vec<_>) = orders.into_iter().partition(|order| order.has_result());
    failed.iter().take(3).for_each(|order| eprintln!("{order:?}"));

    Metric::with_goal(
        "failed_new_orders",
        format!("failed calls of the {} new orders beside a backlog", served.len() + failed.len()),
        failed.len(),
        "0",
        failed.is_empty() && !served.is_empty(),
    )
}
