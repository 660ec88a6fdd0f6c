//! The effects of the orders, and the log in which checkout notes its runs. Most runs have no caller that could report them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use rpcnet::prelude::Uuid;
use serde::{Deserialize, Serialize};

use super::order::Order;

/// The time before and after a run in which a fault can hit its writes.
const NEAR: Duration = Duration::from_millis(100);

/// An effect of an order. It is also the response of the method that has caused it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The number of the order.
    pub order: u32,
    /// The kind of effect.
    pub effect: Effect,
    /// The price, which changes over time. All rows of an order must have the same one.
    pub cents: u32,
    /// The id of the step of checkout that has caused the effect. `None` for a receipt and a credit note.
    pub step: Option<Uuid>,
    /// The time of its write.
    pub at: Duration,
}

impl Row {
    /// Creates a row of `order`.
    pub fn new(order: Order, effect: Effect, cents: u32, step: Option<Uuid>, at: Duration) -> Self {
        Self { order: order.number, effect, cents, step, at }
    }
}

/// A kind of effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// The card is charged.
    Charge,
    /// The amount is authorized.
    Hold,
    /// The authorized amount is taken.
    Capture,
    /// The charge is paid back, or the authorized amount is released.
    Refund,
    /// This seller is paid.
    Payout(u32),
    /// The payout of this seller is booked.
    Booking(u32),
    /// The parcel is sent.
    Parcel,
    /// Checkout has completed the order.
    Receipt,
    /// The parcel is called back.
    Recall,
    /// Checkout has completed the undo of a paid order.
    CreditNote,
}

/// One line of the log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    /// The time on a clock that all processes share.
    pub at: Duration,
    /// The number of the process, which no other process of its tier has.
    pub process: u32,
    /// The number of the order.
    pub order: u32,
    /// The content of the line.
    pub event: Event,
}

/// An event in a run of an order.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// The handler or its undo has started, so the workers must finish the order.
    RunStarted,
    /// That run is one of the undo.
    UndoStarted,
    /// A keyed call may have run, and its step has got no value from it.
    LeftInDoubt,
    /// A service has refused a call, because it may have forgotten an earlier attempt.
    WindowExceeded,
    /// An outside provider has got a call with this idempotency key. Only its first call with a key has an effect.
    Provided(Uuid, Row),
    /// The handler has marked an error as final.
    GaveUp,
    /// The handler or its undo has returned.
    RunEnded,
}

/// The rows and the log of a shop, by order.
#[derive(Debug, Default)]
pub struct History {
    rows: BTreeMap<u32, Vec<Row>>,
    entries: BTreeMap<u32, Vec<Entry>>,
}

impl History {
    /// Groups rows and entries by their orders. The entries of an order must be in the order of their times.
    pub fn new(rows: impl IntoIterator<Item = Row>, entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut history = Self::default();
        for row in rows {
            history.rows.entry(row.order).or_default().push(row);
        }

        let mut keys = BTreeSet::new();
        for entry in entries {
            match entry.event {
                Event::Provided(key, row) if keys.insert(key) => {
                    history.rows.entry(row.order).or_default().push(row);
                }
                Event::Provided(..) => {}
                _ => history.entries.entry(entry.order).or_default().push(entry),
            }
        }
        history
    }

    /// Returns the effects of an order.
    pub fn rows(&self, order: u32) -> &[Row] {
        self.rows.get(&order).map_or(&[], Vec::as_slice)
    }

    /// Returns the log of checkout for an order.
    pub fn entries(&self, order: u32) -> &[Entry] {
        self.entries.get(&order).map_or(&[], Vec::as_slice)
    }

    /// Returns the times at which an order has had an event.
    pub fn times(&self, order: u32, event: Event) -> impl Iterator<Item = Duration> {
        self.entries(order).iter().filter(move |entry| entry.event == event).map(|entry| entry.at)
    }

    /// Returns the start of the first run that can have left a keyed step in doubt.
    ///
    /// `interruptions` are the times at which a call could lose its response, or checkout could not write to its store.
    pub fn in_doubt_since(&self, order: u32, interruptions: &[Range<Duration>]) -> Option<Duration> {
        let entries = self.entries(order);

        let leaves_doubt = |&(index, start): &(usize, &Entry)| {
            let mut run = entries[index + 1..].iter().filter(|entry| entry.process == start.process);
            let end = run.find(|entry| !matches!(entry.event, Event::GaveUp | Event::UndoStarted));
            let Some(Entry { event: Event::RunEnded, at: end, .. }) = end else { return true };

            interruptions.iter().any(|time| time.start <= *end + NEAR && start.at <= time.end + NEAR)
        };
        let mut starts = entries.iter().enumerate().filter(|(_, entry)| entry.event == Event::RunStarted);
        starts.find(leaves_doubt).map(|(_, start)| start.at)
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
