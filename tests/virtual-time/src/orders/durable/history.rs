//! Judges each order by the rows of the services and the log of checkout.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::CallError;

use super::{
    checkout::PlacedOrder,
    events::{Entry, Event},
};
use crate::{
    Metric, format_millis,
    orders::{
        rows::OrderRows,
        services::{Row, ShopError, is_declined},
    },
};

/// The time after a kill in which its orders must continue.
pub const CONTINUATION_MAX: Duration = Duration::from_secs(15);

/// The rows and the log of a shop, by order.
#[derive(Debug, Default)]
pub struct History {
    rows: BTreeMap<u32, Vec<Row>>,
    entries: BTreeMap<u32, Vec<Entry>>,
}

/// The state of an order at the end of a test.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// It has started no step, and has no row.
    NotStarted,
    /// It has one charge and one parcel. Also holds whether its customer has got the receipt.
    Shipped(bool),
    /// Its card was declined, and it has no row.
    Declined,
    /// It has started a step, and lacks a row. Also holds its description.
    Unfinished(String),
    /// It has a repeated or foreign row, or its customer has got a wrong result. Also holds its description.
    Wrong(String),
}

impl History {
    /// Groups rows and entries by their orders. The entries of an order must be in the order of their times.
    pub fn new(rows: impl IntoIterator<Item = Row>, entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut history = Self::default();
        for row in rows {
            history.rows.entry(row.order).or_default().push(row);
        }
        for entry in entries {
            history.entries.entry(entry.order).or_default().push(entry);
        }
        history
    }

    /// Returns the log of an order.
    pub fn entries(&self, order: u32) -> &[Entry] {
        self.entries.get(&order).map_or(&[], Vec::as_slice)
    }

    /// Returns the start of each run of an order.
    pub fn runs(&self, order: u32) -> impl Iterator<Item = Duration> {
        self.entries(order).iter().filter(|entry| entry.event == Event::RunStarted).map(|entry| entry.at)
    }

    /// Judges an order. Only the store shows whether its request is still open.
    pub fn judge(&self, order: &PlacedOrder) -> Verdict {
        let PlacedOrder { number, result } = order;
        let rows = OrderRows::select(*number, self.rows.get(number).map_or(&[], Vec::as_slice));
        let has_event = |event| self.entries(*number).iter().any(|entry| entry.event == event);
        let describe = || format!("order {number} has the result {result:?} and the rows {rows}");

        let has_right_result = match result {
            Some(Ok(row)) => rows.receipt() == Some(row),
            Some(Err(CallError::App(ShopError::Declined))) => is_declined(*number),
            Some(Err(CallError::App(ShopError::Failed(_)))) => !has_event(Event::Opened),
            _ => true,
        };
        let may_have_rows = has_event(Event::Opened) && !is_declined(*number);

        if !has_right_result || !rows.can_finish() || !(may_have_rows || rows.is_empty()) {
            Verdict::Wrong(describe())
        } else if !has_event(Event::Opened) {
            Verdict::NotStarted
        } else if rows.receipt().is_some() {
            Verdict::Shipped(order.has_succeeded())
        } else if has_event(Event::Declined) && is_declined(*number) {
            Verdict::Declined
        } else {
            Verdict::Unfinished(describe())
        }
    }

    /// Returns the time from the kill of a process to the next run, for each order that the kill has interrupted.
    pub fn continuations(&self, process: u32, killed_at: Duration) -> Vec<Duration> {
        let continuation = |entries: &Vec<Entry>| {
            let last = entries.iter().rposition(|entry| entry.process == process)?;
            if entries[last].event == Event::RunEnded {
                return None;
            }
            let next_run = entries[last + 1..].iter().find(|entry| entry.event == Event::RunStarted)?;
            next_run.at.checked_sub(killed_at)
        };
        self.entries.values().filter_map(continuation).collect()
    }
}

/// Counts the verdicts. Also prints the first wrong and unfinished orders to standard error.
pub fn metrics(verdicts: &[Verdict]) -> Vec<Metric> {
    let (mut not_started, mut shipped, mut without_caller, mut declined) = (0, 0, 0, 0);
    let (mut unfinished, mut wrong) = (Vec::new(), Vec::new());
    for verdict in verdicts {
        match verdict {
            Verdict::NotStarted => not_started += 1,
            Verdict::Shipped(has_receipt) => {
                shipped += 1;
                without_caller += u32::from(!has_receipt);
            }
            Verdict::Declined => declined += 1,
            Verdict::Unfinished(text) => unfinished.push(text),
            Verdict::Wrong(text) => wrong.push(text),
        }
    }
    wrong.iter().chain(&unfinished).take(10).for_each(|text| eprintln!("{text}"));

    let none_of =
        |key, text, orders: Vec<_>| Metric::with_goal(key, text, orders.len(), "0", orders.is_empty());
    vec![
        Metric::informational("not_started_orders", "orders that have started no step", not_started),
        Metric::informational("declined_orders", "declined orders", declined),
        Metric::informational("shipped_orders", "orders with one charge and one parcel", shipped),
        Metric::with_goal(
            "continued_orders",
            "of these, finished without their customer",
            without_caller,
            "at least 1",
            without_caller > 0,
        ),
        none_of("unfinished_orders", "orders that the workers have not finished", unfinished),
        none_of("wrong_orders", "orders with a repeated effect or a wrong result", wrong),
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

/// Counts the orders whose customers have got neither a receipt nor a declined card. Also prints the first ones to standard error.
pub fn new_orders_metric(orders: &[PlacedOrder]) -> Metric {
    let failed = Vec::from_iter(orders.iter().filter(|order| !order.has_succeeded()));
    failed.iter().take(3).for_each(|order| eprintln!("{order:?}"));

    Metric::with_goal(
        "failed_new_orders",
        format!("failed calls of the {} new orders meanwhile", orders.len()),
        failed.len(),
        "0",
        failed.is_empty() && !orders.is_empty(),
    )
}
