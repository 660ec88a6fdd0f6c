//! The waiting calls of one method: `flows` has their turns, `timers` the ends of their waits, and `losses` what shortens these.
//!
//! | state | order in a flow | longest wait |
//! |---|---|---|
//! | normal | oldest first | until the call can no longer finish |
//! | the flow has lost a call, unless it fits the throughput of an automatic limit | oldest first | shorter by a margin |
//! | the flow has lost a call, has twice as many calls as fit that throughput, and calls still arrive | newest first | shorter by a margin |
//! | the queue has lost calls for at least one timeout, also of this flow, and is still too long | newest first | at most about one call time |
//!
//! A flow that has lost no call has its whole wait. A lasting `overload` fails quickly, but only for the flows that get less than they ask
//! for. Newest first is from Ben Maurer, "Fail at Scale", ACM Queue 13 (2015). That order and the margin themselves lose calls of a batch
//! job. Under an automatic limit, they therefore end when the job fits the throughput again.

mod flows;
mod losses;
mod timers;
mod waiter;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, Instant},
};

pub(super) use self::waiter::Waiter;
use self::{
    flows::Flows,
    losses::Losses,
    timers::{Due, Timers, end_of_wait},
};
use super::{Call, Gate, Refusal, Ticket, overload::Cause};
use crate::base::Priority;

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiters: BTreeMap<Ticket, Waiter>,
    flows: Flows,
    timers: Timers,
    losses: Losses,
}

/// The measurements of a method that decide which call starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) call_time: Duration,
    pub(super) deviation: Duration,
    /// The returned calls per second. Only an automatic limit measures them.
    pub(super) throughput: Option<f64>,
}

/// A flow starts its newest call first from this multiple of the calls that fit. A batch job that is slightly too long stays below it.
const FLOOD_RATIO: f64 = 2.0;

impl Queue {
    pub(super) fn new(gate: Gate) -> Self {
        Self { losses: Losses::new(gate), ..Self::default() }
    }

    pub(super) fn set_cause(&mut self, cause: Cause) {
        self.losses.cause = cause;
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(super) fn flow_len(&self, call: &Call) -> usize {
        self.flows.len_of(call)
    }

    pub(super) fn next_priority(&self) -> Option<Priority> {
        self.flows.next_priority()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| at)
    }

    /// See [`Flows::displaceable`].
    pub(super) fn displaceable(
        &self,
        call: &Call,
        own_len: usize,
    ) -> Option<(Reverse<Priority>, usize, Ticket)> {
        self.flows.displaceable(call, own_len)
    }

    /// Returns the number of calls that would start before this one, or `None` if its flow is being shed.
    pub(super) fn calls_ahead(&mut self, now: Instant, call: &Call, pace: Pace) -> Option<usize> {
        self.review_losses(now, pace.call_time);

        let waiter = Waiter::new(now, *call);
        let short_wait = self.losses.short_wait(&self.flows, &waiter, pace.call_time);
        short_wait.is_none().then(|| self.position(now, &waiter, pace))
    }

    pub(super) fn push(&mut self, now: Instant, ticket: Ticket, call: Call, call_time: Duration) {
        self.review_losses(now, call_time);

        let waiter = Waiter::new(now, call);
        self.flows.insert(ticket, &waiter);
        self.waiters.insert(ticket, waiter);
        self.set_timer(ticket, call_time);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Waiter> {
        let mut waiter = self.waiters.remove(&ticket)?;
        self.timers.set(ticket, &mut waiter, None);
        self.flows.remove(ticket, &waiter);
        Some(waiter)
    }

    /// Removes the call whose turn it is. It starts, unless it can no longer finish.
    pub(super) fn pop(&mut self, now: Instant, pace: Pace) -> Option<(Ticket, Result<Waiter, Refusal>)> {
        let call_time = pace.call_time;
        self.review_losses(now, call_time);

        let (ticket, is_too_late) = self.select(now, pace)?;
        if is_too_late {
            return Some((ticket, Err(self.refuse(now, ticket, Refusal::Expired, call_time))));
        }

        self.losses.update_share(false, self.len());
        self.losses.handle_turn(now, &mut self.flows, &self.waiters[&ticket].call, call_time);
        Some((ticket, Ok(self.remove(ticket)?)))
    }

    /// Like [`pop`](Self::pop), for a call that passes the others. Returns `None` if it has left the queue.
    pub(super) fn pop_out_of_turn(
        &mut self,
        now: Instant,
        ticket: Ticket,
        call_time: Duration,
    ) -> Option<Result<Waiter, Refusal>> {
        self.review_losses(now, call_time);

        if self.waiters.get(&ticket)?.is_too_late(now, call_time) {
            return Some(Err(self.refuse(now, ticket, Refusal::Expired, call_time)));
        }
        self.remove(ticket).map(Ok)
    }

    /// Removes a call whose wait is over. If its client can search again, returns the number of calls that would start before it.
    pub(super) fn pop_due(&mut self, now: Instant, pace: Pace) -> Option<(Ticket, Result<usize, Refusal>)> {
        let call_time = pace.call_time;
        self.review_losses(now, call_time);

        loop {
            let (_, ticket) = self.timers.first().filter(|(at, _)| *at <= now)?;
            match self.due(ticket, call_time) {
                Some((at, Some(refusal))) if at <= now => {
                    return Some((ticket, Err(self.refuse(now, ticket, refusal, call_time))));
                }
                Some((at, None)) if at <= now => {
                    let waiter = self.remove(ticket)?;
                    return Some((ticket, Ok(self.position(now, &waiter, pace))));
                }
                _ => self.set_timer(ticket, call_time),
            }
        }
    }

    /// Records a call for which the queue has no place.
    pub(super) fn handle_overflow(&mut self, now: Instant, call: &Call, call_time: Duration) {
        self.review_losses(now, call_time);
        self.handle_lost(now, &Waiter::new(now, *call), call_time, false);
    }

    /// Returns the next call by the table at the top, and whether it is too late to start.
    fn select(&self, now: Instant, pace: Pace) -> Option<(Ticket, bool)> {
        let Pace { call_time, deviation, .. } = pace;
        let (oldest, newest) = self.flows.next_calls()?;
        let last = &self.waiters[&newest];

        let is_behind = self.flows.has_lost(&last.call)
            && self.backlog_ratio(now, last, pace).is_none_or(|ratio| ratio >= 1.0);
        let next = if self.starts_newest(now, last, pace) { newest } else { oldest };

        let is_tight = |waiter: &Waiter| {
            let margin =
                if is_behind { self.losses.margin(waiter, call_time, deviation) } else { Duration::ZERO };
            waiter.is_too_late(now, call_time + margin)
        };
        let is_next_tight = is_tight(&self.waiters[&next]);

        // At the end of a burst, no call with more time could use the place.
        if self.flows.waiting_count() == 1 && is_next_tight && is_tight(last) {
            return Some((newest, last.is_too_late(now, call_time)));
        }
        Some((next, is_next_tight))
    }

    /// Returns whether the `newest` call of a flow starts first.
    fn starts_newest(&self, now: Instant, newest: &Waiter, pace: Pace) -> bool {
        if !self.flows.has_lost(&newest.call) {
            return false;
        }

        // Without further arrivals, oldest first serves more calls: the newest ones can still start when the others have expired.
        let has_arrivals = now.saturating_duration_since(newest.arrived_at) < pace.call_time;
        self.losses.short_wait(&self.flows, newest, pace.call_time).is_some()
            || has_arrivals && self.backlog_ratio(now, newest, pace).is_some_and(|ratio| ratio >= FLOOD_RATIO)
    }

    /// Returns the time that a flow needs at the current throughput, as a multiple of the time that its `newest` call can wait.
    fn backlog_ratio(&self, now: Instant, newest: &Waiter, pace: Pace) -> Option<f64> {
        let wait_left = newest.expires_at(pace.call_time)?.saturating_duration_since(now);
        let calls_max = pace.throughput? * wait_left.as_secs_f64();

        let turns = self.flow_len(&newest.call) * self.flows.competing_count(&newest.call);
        Some(self.len().min(turns) as f64 / calls_max)
    }

    /// Estimates the number of calls that would start before one that is not in the queue.
    ///
    /// A call usually passes the younger ones of its flow. If its client compared the ends of the queues, it could expire in one of them while
    /// another server starts younger calls.
    fn position(&self, now: Instant, waiter: &Waiter, pace: Pace) -> usize {
        let flow_len = self.flow_len(&waiter.call);
        let newest = self.flows.newest_of(&waiter.call);
        let is_last = newest.is_some_and(|newest| self.starts_newest(now, &self.waiters[&newest], pace));
        let ahead_in_flow = self.flows.count_older(waiter).filter(|_| !is_last).unwrap_or(flow_len);

        let position_max = self.len() - flow_len + ahead_in_flow;
        if self.flows.is_outranked(&waiter.call) {
            return position_max;
        }
        position_max.min((ahead_in_flow + 1) * self.flows.waiting_count())
    }

    fn due(&self, ticket: Ticket, call_time: Duration) -> Option<Due> {
        let waiter = &self.waiters[&ticket];
        end_of_wait(waiter, call_time, self.losses.short_wait(&self.flows, waiter, call_time))
    }

    fn set_timer(&mut self, ticket: Ticket, call_time: Duration) {
        let due_at = self.due(ticket, call_time).map(|(at, _)| at);
        if let Some(waiter) = self.waiters.get_mut(&ticket) {
            self.timers.set(ticket, waiter, due_at);
        }
    }

    fn refuse(&mut self, now: Instant, ticket: Ticket, refusal: Refusal, call_time: Duration) -> Refusal {
        let Some(waiter) = self.remove(ticket) else { return refusal };

        if refusal == Refusal::Expired {
            self.handle_lost(now, &waiter, call_time, self.flow_fits(now, &waiter.call, call_time));
        } else {
            self.losses.handle_rejected_early(now, &waiter, call_time);
        }
        refusal
    }

    /// Returns whether the newest call in the flow of a lost one can still finish. Unlike `backlog_ratio`, this also works at slots.
    fn flow_fits(&self, now: Instant, lost: &Call, call_time: Duration) -> bool {
        let newest = self.flows.newest_of(lost);
        let expires_at = newest.and_then(|newest| self.waiters[&newest].expires_at(call_time));

        let wait = self.flows.drain_time(now, lost);
        wait.zip(expires_at).is_some_and(|(wait, at)| wait < at.saturating_duration_since(now))
    }

    fn handle_lost(&mut self, now: Instant, waiter: &Waiter, call_time: Duration, flow_fits: bool) {
        if waiter.timeout().is_some() {
            self.losses.update_share(true, self.len());
        }

        let next_timeout = self.flows.next_calls().and_then(|(_, newest)| self.waiters[&newest].timeout());
        if self.losses.handle_lost(now, waiter, call_time, next_timeout, flow_fits) {
            self.flows.handle_lost(now, &waiter.call);
        }
    }

    fn review_losses(&mut self, now: Instant, call_time: Duration) {
        if self.losses.review(now, &mut self.flows, self.waiters.len(), call_time) {
            let tickets: Vec<_> = self.waiters.keys().copied().collect();
            tickets.into_iter().for_each(|ticket| self.set_timer(ticket, call_time));
        }
    }
}
