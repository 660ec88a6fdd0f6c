//! The order in which earlier runs have begun and ended their steps. A rerun returns the stored values in that order. Pure.
//!
//! Suppose that a stream runs three steps at once, and its loop runs a further step for each value. If a rerun returned the first value at
//! once, the stream would not poll the other two steps, and the step of the loop would wait for them in vain. A lock has the same problem.

use std::collections::BTreeSet;

use crate::idempotency::StepRow;

/// The start or the end of a step. Events compare by their time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Event {
    /// The number of steps that had begun by then, including a step that starts with it.
    begun: u32,
    /// 0 for a start.
    end_number: u32,
}

impl Event {
    pub(super) const FIRST: Self = Self { begun: 0, end_number: 0 };

    fn start_of(row: &StepRow) -> Self {
        Self { begun: row.number + 1, end_number: 0 }
    }

    pub(super) fn end_of(row: &StepRow) -> Option<Self> {
        Some(Self { begun: row.waits_for?, end_number: row.end_number? })
    }
}

/// The events that this run has not repeated yet.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pending: BTreeSet<Event>,
    last_end_number: u32,
}

impl Replay {
    pub(super) fn new<'a>(rows: impl Iterator<Item = &'a StepRow> + Clone) -> Self {
        let starts = rows.clone().filter(|row| !row.is_optional).map(Event::start_of);

        Self {
            pending: starts.chain(rows.clone().filter_map(Event::end_of)).collect(),
            last_end_number: rows.filter_map(|row| row.end_number).max().unwrap_or(0),
        }
    }

    pub(super) fn handle_reached(&mut self, row: &StepRow) {
        self.pending.remove(&Event::start_of(row));
    }

    pub(super) fn has_event_before(&self, end: Event) -> bool {
        self.pending.first().is_some_and(|first| *first < end)
    }

    /// Notes that a step has returned its value. An earlier event that is still missing delays no further one.
    pub(super) fn handle_returned(&mut self, end: Event) {
        while self.pending.first().is_some_and(|first| *first <= end) {
            self.pending.pop_first();
        }
    }

    pub(super) fn next_end_number(&mut self) -> u32 {
        self.last_end_number += 1;
        self.last_end_number
    }
}
