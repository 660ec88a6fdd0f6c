//! The times at which waiting calls leave without a start.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use super::{
    super::{Refusal, Ticket},
    waiter::Waiter,
};

#[derive(Debug, Default)]
pub(super) struct Timers(BTreeSet<(Instant, Ticket)>);

/// When a call leaves, and why. Without a refusal, its client tries another server.
pub(super) type Due = (Instant, Option<Refusal>);

impl Timers {
    pub(super) fn first(&self) -> Option<(Instant, Ticket)> {
        self.0.first().copied()
    }

    pub(super) fn set(&mut self, ticket: Ticket, waiter: &mut Waiter, due_at: Option<Instant>) {
        if let Some(before) = std::mem::replace(&mut waiter.due_at, due_at) {
            self.0.remove(&(before, ticket));
        }
        self.0.extend(due_at.map(|at| (at, ticket)));
    }
}

/// Returns the end of a wait. A call has a `short_wait` if it is rejected early.
pub(super) fn end_of_wait(waiter: &Waiter, call_time: Duration, short_wait: Option<Duration>) -> Option<Due> {
    let expiry = waiter.expires_at(call_time).map(|at| (at, Some(Refusal::Expired)));
    let early_end = match short_wait {
        Some(wait) => Some((waiter.arrived_at + wait, Some(Refusal::Shed))),
        None => waiter.call.wait_max.map(|wait| (waiter.arrived_at + wait, None)),
    };
    expiry.into_iter().chain(early_end).min_by_key(|(at, _)| *at)
}
