//! The waiting calls of one method: their order, and when each of them leaves.
//!
//! The calls of one caller and priority form a *flow*. Higher priorities go first, and the flows of one priority take turns. The
//! continuations of streams form their own flows, which go before the other ones of their priority.
//!
//! | state | order in a flow | longest wait |
//! |---|---|---|
//! | normal | oldest first | until the call can no longer finish |
//! | the flow has lost a call, unless it fits the throughput of an automatic limit | oldest first | shorter by a margin |
//! | the flow has lost a call, has twice as many calls as fit that throughput, and calls still arrive | newest first | shorter by a margin |
//! | the queue has lost calls for at least one timeout, also of this flow | newest first | at most about one call time |
//!
//! A flow that has lost no call has its whole wait. A lasting `overload` fails quickly, but only for the flows that get less than they ask
//! for. Newest first is from Ben Maurer, "Fail at Scale", ACM Queue 13 (2015). That order and the margin themselves lose calls of a batch
//! job. Under an automatic limit, they therefore end when the job fits the throughput again.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{
    Call, Gate, Refusal, Ticket, half_of,
    overload::{Cause, Overload, Starts},
};
use crate::base::Priority;

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiters: BTreeMap<Ticket, Waiter>,
    /// Includes idle flows that have had their turn recently, or have lost a call.
    flows: BTreeMap<FlowId, Flow>,
    /// The flows with waiting calls, the next one first.
    order: BTreeMap<Rank, FlowId>,
    timers: BTreeSet<(Instant, Ticket)>,
    /// The highest turn that any flow has had.
    turn: u64,
    /// The number of flows at which the idle ones are removed.
    flows_max: usize,
    pub(super) cause: Cause,
    overload: Option<Overload>,
    /// Whether the timers are set for early rejections.
    is_shedding: bool,
    /// The share of lost calls among the last waiting ones, without early rejections. The average is about as long as the queue.
    loss_share: f64,
}

/// The measurements of a method that decide which call starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) call_time: Duration,
    pub(super) deviation: Duration,
    /// The returned calls per second. Only an automatic limit measures them.
    pub(super) throughput: Option<f64>,
}

/// The priority of a call, and whether it is a continuation.
type Precedence = (Priority, bool);

type FlowId = (Precedence, u64);

/// The precedence and the turn of a flow, and the call with which it has entered the order.
type Rank = (Reverse<Precedence>, u64, Ticket);

#[derive(Debug, Default)]
struct Flow {
    /// The calls, by the start of their wait at any server.
    calls: BTreeSet<(Instant, Ticket)>,
    turn: u64,
    rank: Option<Rank>,
    /// `None` unless it has lost a call in the current overload.
    since_loss: Option<Starts>,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) call: Call,
    pub(super) arrived_at: Instant,
    due_at: Option<Instant>,
}

/// The number of turns that a flow can save up. A quiet caller then passes the busy ones, however many they are.
const SAVED_TURNS_MAX: u64 = 32;

/// The number of idle flows that are kept.
const IDLE_FLOWS_MAX: usize = 1_024;

/// This part of the timeout is kept for the way back of a rejection.
const RETURN_DIVISOR: u32 = 100;

/// A flow starts its newest call first from this multiple of the calls that fit. A batch job that is slightly too long stays below it.
const FLOOD_RATIO: f64 = 2.0;

/// The shortest margin, in mean deviations of the duration. It covers most calls that are slower than the mean.
const MARGIN_DEVIATIONS: u32 = 2;

/// The fewest calls in the share of losses, so that one loss in a short queue does not cause the whole margin.
const LOSS_SHARE_CALLS_MIN: usize = 8;

impl Queue {
    pub(super) fn new(gate: Gate) -> Self {
        Self { cause: gate.slots().map_or(Cause::Growth, |_| Cause::Slots), ..Self::default() }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(super) fn next_priority(&self) -> Option<Priority> {
        self.order.first_key_value().map(|(_, ((priority, _), _))| *priority)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the number of calls that would start before this one, or `None` if its flow is being shed.
    pub(super) fn calls_ahead(&mut self, now: Instant, call: &Call, call_time: Duration) -> Option<usize> {
        self.review_overload(now, call_time);

        let waiter = Waiter::new(now, *call);
        (!self.is_shed(&waiter)).then(|| self.turns_ahead(call))
    }

    pub(super) fn push(&mut self, now: Instant, ticket: Ticket, call: Call, call_time: Duration) {
        self.review_overload(now, call_time);
        self.remove_idle_flows();

        let waiter = Waiter::new(now, call);
        let is_outranked = self.is_outranked(&call);
        let flow = self.flows.entry(call.flow()).or_default();
        flow.calls.insert((waiter.waits_since(), ticket));

        if flow.rank.is_none() {
            // It takes less than its share, unless a higher priority has had its turns. It can have lost a call before they showed that.
            if flow.turn + SAVED_TURNS_MAX < self.turn && !is_outranked {
                flow.since_loss = None;
            }

            flow.turn = flow.turn.max(self.turn.saturating_sub(SAVED_TURNS_MAX));
            self.order
                .insert(*flow.rank.insert((Reverse(call.precedence()), flow.turn, ticket)), call.flow());
        }
        self.waiters.insert(ticket, waiter);
        self.set_timer(ticket, call_time);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Waiter> {
        let waiter = self.waiters.remove(&ticket)?;
        if let Some(at) = waiter.due_at {
            self.timers.remove(&(at, ticket));
        }

        let flow = self.flows.get_mut(&waiter.call.flow())?;
        flow.calls.remove(&(waiter.waits_since(), ticket));
        if let Some(rank) = flow.rank.take_if(|_| flow.calls.is_empty()) {
            self.order.remove(&rank);
        }
        Some(waiter)
    }

    /// Removes the call whose turn it is. It starts, unless it can no longer finish.
    pub(super) fn pop(&mut self, now: Instant, pace: Pace) -> Option<(Ticket, Result<Waiter, Refusal>)> {
        let call_time = pace.call_time;
        self.review_overload(now, call_time);

        let id = *self.order.first_key_value()?.1;
        let flow = &self.flows[&id];
        let (&(_, oldest), &(_, newest)) = flow.calls.first().zip(flow.calls.last())?;

        let is_behind = flow.has_lost() && self.backlog_ratio(now, id, pace).is_none_or(|ratio| ratio >= 1.0);
        let next = if self.starts_newest(now, id, pace) { newest } else { oldest };

        let is_tight = |ticket| {
            let waiter = &self.waiters[&ticket];
            let margin = if is_behind { self.margin(waiter, pace) } else { Duration::ZERO };
            waiter.expires_at(call_time + margin).is_some_and(|at| at <= now)
        };

        // At the end of a burst, no call with more time could use the place.
        let (ticket, is_too_late) = if self.order.len() == 1 && is_tight(newest) && is_tight(next) {
            (newest, self.waiters[&newest].expires_at(call_time).is_some_and(|at| at <= now))
        } else {
            (next, is_tight(next))
        };
        if is_too_late {
            return Some((ticket, Err(self.refuse(now, ticket, Refusal::Expired, call_time))));
        }

        self.take_turn(now, id, call_time);
        Some((ticket, Ok(self.remove(ticket)?)))
    }

    /// Removes a call whose wait is over. If its client can search again, returns the number of calls that were ahead of it.
    pub(super) fn pop_due(
        &mut self,
        now: Instant,
        call_time: Duration,
    ) -> Option<(Ticket, Result<usize, Refusal>)> {
        self.review_overload(now, call_time);

        loop {
            let (_, ticket) = *self.timers.first().filter(|(at, _)| *at <= now)?;
            match self.due(ticket, call_time) {
                Some((at, Some(refusal))) if at <= now => {
                    return Some((ticket, Err(self.refuse(now, ticket, refusal, call_time))));
                }
                Some((at, None)) if at <= now => {
                    let waiter = self.remove(ticket)?;
                    return Some((ticket, Ok(self.turns_ahead(&waiter.call))));
                }
                _ => self.set_timer(ticket, call_time),
            }
        }
    }

    /// Returns a waiting call of a lower priority or a longer flow than `call`, with its priority and the length of its flow.
    pub(super) fn displaceable(
        &self,
        call: &Call,
        own_len: usize,
    ) -> Option<(Reverse<Priority>, usize, Ticket)> {
        /// The flows at the end of the order have had the most turns.
        const SEARCHED_FLOWS: usize = 8;

        let last = self.order.values().rev().take(SEARCHED_FLOWS).filter_map(|id| {
            let calls = &self.flows[id].calls;
            let ((priority, _), _) = *id;
            Some((Reverse(priority), calls.len(), calls.last()?.1))
        });
        last.max().filter(|(priority, len, _)| (*priority, *len) > (Reverse(call.priority), own_len + 1))
    }

    pub(super) fn flow_len(&self, call: &Call) -> usize {
        self.flows.get(&call.flow()).map_or(0, |flow| flow.calls.len())
    }

    /// Records a call for which the queue has no place.
    pub(super) fn handle_overflow(&mut self, now: Instant, call: &Call, call_time: Duration) {
        self.review_overload(now, call_time);
        self.handle_loss(now, &Waiter::new(now, *call), call_time);
    }

    /// Returns whether the newest call of a flow starts first.
    fn starts_newest(&self, now: Instant, id: FlowId, pace: Pace) -> bool {
        let flow = self.flows.get(&id).filter(|flow| flow.has_lost());
        let Some((_, ticket)) = flow.and_then(|flow| flow.calls.last()) else { return false };
        let newest = &self.waiters[ticket];

        // Without further arrivals, oldest first serves more calls: the newest ones can still start when the others have expired.
        let has_arrivals = now.saturating_duration_since(newest.arrived_at) < pace.call_time;
        self.is_shed(newest)
            || has_arrivals && self.backlog_ratio(now, id, pace).is_some_and(|ratio| ratio >= FLOOD_RATIO)
    }

    /// Estimates the number of calls that would start before a new one of this flow, if the flows take turns.
    fn turns_ahead(&self, call: &Call) -> usize {
        self.len().min((self.flow_len(call) + 1) * self.order.len())
    }

    /// Returns whether a call gets no turn, because one of a higher precedence waits.
    fn is_outranked(&self, call: &Call) -> bool {
        self.order.values().next().is_some_and(|(first, _)| *first > call.precedence())
    }

    /// Returns whether a call has the short wait now.
    fn is_shed(&self, waiter: &Waiter) -> bool {
        let Some((overload, timeout)) = self.overload.as_ref().zip(waiter.timeout()) else { return false };
        overload.sheds(waiter.waits_since(), timeout)
            && self.flows.get(&waiter.call.flow()).is_some_and(Flow::has_lost)
    }

    /// Returns the time that a flow needs at the current throughput, as a multiple of the time that its newest call can wait.
    fn backlog_ratio(&self, now: Instant, id: FlowId, pace: Pace) -> Option<f64> {
        let flow = &self.flows[&id];
        let calls_max = pace.throughput? * self.wait_left(now, flow, pace.call_time)?.as_secs_f64();

        // Lower priorities take no turns. They are at the end of the order.
        let lower_flows = self.order.values().rev().take_while(|(precedence, _)| *precedence < id.0).count();
        let flows = self.order.len() - lower_flows;

        Some(self.len().min(flow.calls.len() * flows) as f64 / calls_max)
    }

    /// Returns how much longer the newest call of a flow can wait.
    fn wait_left(&self, now: Instant, flow: &Flow, call_time: Duration) -> Option<Duration> {
        let (_, newest) = flow.calls.last()?;
        Some(self.waiters[newest].expires_at(call_time)?.saturating_duration_since(now))
    }

    /// A flow that is behind starts each call at the last moment. With only the mean time left, half of them would time out.
    ///
    /// The margin shortens the possible wait, so a batch job can lose calls because of it alone. Unless the durations vary much, it
    /// shortens the wait by half of the share of lost calls. Losses that have no other cause then halve in each timeout.
    fn margin(&self, waiter: &Waiter, pace: Pace) -> Duration {
        let wait_max = waiter.timeout().unwrap_or_default().saturating_sub(pace.call_time);
        let margin_max = half_of(wait_max).min(pace.call_time);

        half_of(wait_max).mul_f64(self.loss_share).max(MARGIN_DEVIATIONS * pace.deviation).min(margin_max)
    }

    fn update_loss_share(&mut self, is_lost: bool) {
        let calls = self.len().max(LOSS_SHARE_CALLS_MIN) as f64;
        self.loss_share += (f64::from(is_lost) - self.loss_share) / calls;
    }

    fn take_turn(&mut self, now: Instant, id: FlowId, call_time: Duration) {
        self.update_loss_share(false);

        let Some(flow) = self.flows.get_mut(&id) else { return };
        flow.turn += 1;
        self.turn = self.turn.max(flow.turn);

        if let Some(rank) = &mut flow.rank {
            self.order.remove(rank);
            rank.1 = flow.turn;
            self.order.insert(*rank, id);
        }

        let starts = flow.since_loss.as_mut();
        if self.overload.as_mut().is_some_and(|overload| overload.handle_started(now, call_time, starts)) {
            self.end_overload();
        }
    }

    /// Returns when a call leaves, and why. Without a refusal, its client tries another server.
    fn due(&self, ticket: Ticket, call_time: Duration) -> Option<(Instant, Option<Refusal>)> {
        let waiter = &self.waiters[&ticket];
        let is_shed = self.is_shed(waiter);
        let short_wait =
            self.overload.as_ref().filter(|_| is_shed).map(|overload| overload.short_wait(call_time));

        let ends = [
            (waiter.expires_at(call_time), Some(Refusal::Expired)),
            (short_wait.map(|wait| waiter.arrived_at + wait), Some(Refusal::Shed)),
            (waiter.call.wait_max.filter(|_| !is_shed).map(|wait| waiter.arrived_at + wait), None),
        ];
        ends.into_iter().filter_map(|(at, refusal)| Some((at?, refusal))).min_by_key(|(at, _)| *at)
    }

    fn set_timer(&mut self, ticket: Ticket, call_time: Duration) {
        let due_at = self.due(ticket, call_time).map(|(at, _)| at);
        let Some(waiter) = self.waiters.get_mut(&ticket) else { return };

        if let Some(before) = std::mem::replace(&mut waiter.due_at, due_at) {
            self.timers.remove(&(before, ticket));
        }
        self.timers.extend(due_at.map(|at| (at, ticket)));
    }

    fn refuse(&mut self, now: Instant, ticket: Ticket, refusal: Refusal, call_time: Duration) -> Refusal {
        let Some(waiter) = self.remove(ticket) else { return refusal };

        if refusal == Refusal::Expired {
            self.handle_loss(now, &waiter, call_time);
        } else if let Some(overload) = self.overload.as_mut().filter(|_| refusal == Refusal::Shed) {
            overload.handle_rejected_early(now, waiter.waited(now), call_time);
        }
        refusal
    }

    fn handle_loss(&mut self, now: Instant, waiter: &Waiter, call_time: Duration) {
        let Some(timeout) = waiter.timeout() else { return };
        self.update_loss_share(true);

        // The losses of an impatient caller do not count for a patient one, once that has waited longer.
        if let Some(overload) =
            self.overload.as_ref().filter(|overload| !overload.applies_to(waiter.waited(now)))
        {
            // The patient call can have expired behind a higher priority. The overload of the calls that get turns then continues.
            if self.timeout_of_next_flow().is_some_and(|next| overload.applies_to(next)) {
                return;
            }
            self.overload = None;
        }

        let overload =
            self.overload.get_or_insert_with(|| Overload::new(now, timeout, call_time, self.cause));
        overload.handle_lost(now, call_time);

        if let Some(flow) = self.flows.get_mut(&waiter.call.flow()) {
            flow.since_loss.get_or_insert_with(|| Starts::new(now));
        }
    }

    /// Returns the timeout of the newest call in the flow whose turn it is.
    fn timeout_of_next_flow(&self) -> Option<Duration> {
        let (_, newest) = self.flows[self.order.values().next()?].calls.last()?;
        self.waiters[newest].timeout()
    }

    fn end_overload(&mut self) {
        self.overload = None;
        self.flows.values_mut().for_each(|flow| flow.since_loss = None);
    }

    fn review_overload(&mut self, now: Instant, call_time: Duration) {
        if self.overload.as_ref().is_some_and(|overload| overload.is_over(now)) {
            self.end_overload();
        }

        let Some(overload) = &mut self.overload else { return };
        overload.review(now, self.waiters.len(), call_time);

        let was_shedding = std::mem::replace(&mut self.is_shedding, overload.is_shedding());
        if self.is_shedding && !was_shedding {
            let tickets: Vec<_> = self.waiters.keys().copied().collect();
            tickets.into_iter().for_each(|ticket| self.set_timer(ticket, call_time));
        }
    }

    fn remove_idle_flows(&mut self) {
        if self.flows.len() <= self.flows_max {
            return;
        }

        let (forgotten_turn, mut kept) = (self.turn.saturating_sub(SAVED_TURNS_MAX), 0);
        self.flows.retain(|_, flow| {
            let is_remembered = flow.turn > forgotten_turn || flow.has_lost();
            kept += usize::from(flow.rank.is_none() && is_remembered);
            flow.rank.is_some() || is_remembered && kept <= IDLE_FLOWS_MAX
        });
        self.flows_max = 2 * self.flows.len();
    }
}

impl Flow {
    fn has_lost(&self) -> bool {
        self.since_loss.is_some()
    }
}

impl Waiter {
    fn new(now: Instant, call: Call) -> Self {
        Self { call, arrived_at: now, due_at: None }
    }

    fn waits_since(&self) -> Instant {
        self.arrived_at.checked_sub(self.call.waited).unwrap_or(self.arrived_at)
    }

    fn waited(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.waits_since())
    }

    fn timeout(&self) -> Option<Duration> {
        self.call.timeout(self.arrived_at)
    }

    /// Returns the time from which the call is not expected to finish. Its refusal then still reaches the client.
    fn expires_at(&self, call_time: Duration) -> Option<Instant> {
        let (deadline, timeout) = self.call.deadline.zip(self.timeout())?;

        // A caller with a shorter timeout than the usual time expects a cheap call.
        let needed =
            if call_time < timeout { call_time.max(timeout / RETURN_DIVISOR) } else { half_of(timeout) };
        Some(deadline.checked_sub(needed).unwrap_or(self.arrived_at))
    }
}

impl Call {
    fn precedence(&self) -> Precedence {
        (self.priority, self.is_continuation)
    }

    fn flow(&self) -> FlowId {
        (self.precedence(), self.caller)
    }

    /// Returns the time of a [postponed](Refusal::Postponed) rejection.
    pub(crate) fn rejection_time(&self, arrived_at: Instant) -> Option<Instant> {
        self.deadline?.checked_sub(self.timeout(arrived_at)? / RETURN_DIVISOR)
    }

    /// Returns the time that the call had at the start of its first wait.
    pub(crate) fn timeout(&self, arrived_at: Instant) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(arrived_at).saturating_add(self.waited))
    }
}
