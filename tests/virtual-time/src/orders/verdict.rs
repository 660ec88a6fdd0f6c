//! Judges each order by its rows, the log of checkout and the notes of the operator.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{CallError, Executed, Reason};

use super::{
    checkout::SELLERS,
    history::{Effect, Event, History, Row},
    operator::Operator,
    order::{Case, Order, PRICE_UNIT, PlacedOrder},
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
    /// An operator has ended it, and it has only effects of the steps that the cancel has listed.
    Cancelled,
    /// It lacks an effect, or has waited without a reason. Holds its description.
    Unfinished(String),
    /// It has a wrong effect, or its customer has got a wrong result. Holds its description.
    Wrong(String),
}

/// Judges an order after the operator has [settled](Operator::settle) it under the mended version.
pub fn judge(placed: &PlacedOrder, history: &History, operator: &Operator) -> Verdict {
    let Order { number, case, .. } = placed.order;
    let rows = history.rows(number);
    let has_event = |event| history.times(number, event).next().is_some();
    let describe = |fault: &str| format!("order {number} ({case:?}): {fault}; {:?}; {rows:?}", placed.result);

    let cancel = operator.cancelled.get(&number);
    let is_listed = |row: &Row| match cancel {
        Some(Some(steps)) => row.step.is_some_and(|step| steps.contains(&step)),
        _ => true,
    };

    let end = match balance(placed.order, rows) {
        Err(fault) => End::Wrong(describe(fault)),
        Ok(_) if !rows.iter().all(is_listed) => End::Wrong(describe("its cancel has not listed an effect")),
        Ok(_) if operator.stuck.contains_key(&number) => End::Unfinished(describe(&operator.stuck[&number])),
        Ok(Balance::Delivered) => End::Shipped,
        Ok(_) if !has_event(Event::RunStarted) && cancel.is_none() => End::NotStarted,
        Ok(Balance::Even) if has_event(Event::GaveUp) => End::Declined,
        Ok(_) if cancel.is_some() => End::Cancelled,
        Ok(_) if has_event(Event::GaveUp) => End::Wrong(describe("it is paid, and has ended as declined")),
        Ok(_) => End::Unfinished(describe("it has ended without its effects")),
    };

    let has_right_result = match &placed.result {
        Some(Ok(receipt)) => end == End::Shipped && rows.contains(receipt),
        Some(Err(CallError::App(_))) => end == End::Declined && placed.has_result(),
        Some(Err(error)) if error.reason() == Some(Reason::RequestCancelled) => cancel.is_some(),
        Some(Err(error)) if error.executed() == Executed::No => end == End::NotStarted,
        _ => true,
    };
    let end = match end {
        End::Wrong(_) | End::Unfinished(_) => end,
        _ if !has_right_result => End::Wrong(describe("its customer has got a wrong result")),
        _ => end,
    };

    Verdict {
        case,
        end,
        has_result: placed.has_result(),
        has_waited: operator.waited.contains(&number),
        was_refused: operator.refused.contains(&number),
        was_freed: operator.freed.contains(&number),
    }
}

/// The sum of the right effects of an order.
#[derive(Debug, PartialEq)]
enum Balance {
    Delivered,
    /// The customer has neither paid nor got a parcel.
    Even,
    /// Further steps could deliver or refund it.
    Partial,
}

/// Sums up the rows of an order, or returns the rule that they break.
fn balance(order: Order, rows: &[Row]) -> Result<Balance, &'static str> {
    if rows
        .iter()
        .any(|row| row.cents != rows[0].cents || !(row.cents + order.rebate()).is_multiple_of(PRICE_UNIT))
    {
        return Err("it has a wrong price");
    }

    let mut effects = Vec::from_iter(rows.iter().map(|row| row.effect));
    effects.sort();
    if effects.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("it has an effect twice");
    }

    let mut delivered = vec![Effect::Parcel, Effect::Receipt];
    match order.case {
        Case::Authorization if effects.contains(&Effect::Hold) => {
            delivered.extend([Effect::Hold, Effect::Capture]);
        }
        _ => delivered.push(Effect::Charge),
    }
    if order.case == Case::Parallel {
        delivered
            .extend(SELLERS.into_iter().flat_map(|seller| [Effect::Payout(seller), Effect::Booking(seller)]));
    }

    if effects.is_empty() || effects == [Effect::Charge, Effect::Refund] {
        Ok(Balance::Even)
    } else if !effects.iter().all(|effect| delivered.contains(effect)) {
        Err("its effects contradict each other")
    } else if effects.len() == delivered.len() {
        Ok(Balance::Delivered)
    } else if effects.contains(&Effect::Receipt) {
        Err("it has a receipt, and lacks an effect")
    } else {
        Ok(Balance::Partial)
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
        counted("cancelled_orders", "cancelled orders", |verdict| verdict.end == End::Cancelled),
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
        none_of("wrong_orders", "orders with a wrong effect or result", |verdict| {
            matches!(verdict.end, End::Wrong(_))
        }),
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
