//! The waiting calls of one method: their order, and when each of them leaves.
//!
//! The calls of one caller and priority form a *flow*. Higher priorities go first, and the flows of one priority take turns.
//!
//! | state | order in a flow | longest wait |
//! |---|---|---|
//! | the queue is new, steady or shrinking | oldest first | until the call can no longer finish |
//! | the queue keeps growing | newest first | the same |
//! | the flow has lost a call | newest first | about one call time |
//!
//! A burst that fits its deadline therefore loses nothing, and a lasting overload fails quickly, but only for the flows that get less
//! than they ask for. Newest first is from Ben Maurer, "Fail at Scale", ACM Queue 13 (2015).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{
    Call, Refusal, Ticket,
    overload::{Overload, Review},
    trend::Trend,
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
    trend: Trend,
    overload: Option<Overload>,
}

type FlowId = (Priority, u64);

/// The priority and the turn of a flow, and the call with which it has entered the order.
type Rank = (Reverse<Priority>, u64, Ticket);

#[derive(Debug, Default)]
struct Flow {
    /// The calls, by the start of their wait at any server.
    calls: BTreeSet<(Instant, Ticket)>,
    turn: u64,
    rank: Option<Rank>,
    /// The longest timeout of the calls that the flow has lost in this overload. A call with far more time can still be served.
    lost_timeout: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Waiter {
    call: Call,
    pub(super) arrived_at: Instant,
    due_at: Option<Instant>,
}

/// The number of turns that a flow can save up. A quiet caller then passes the busy ones, however many they are.
const SAVED_TURNS_MAX: u64 = 32;

/// The number of idle flows that are kept.
const IDLE_FLOWS_MAX: usize = 1_024;

impl Queue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Returns the longest timeout of the lost calls, while calls are being lost.
    pub(super) fn shed_timeout(&self) -> Option<Duration> {
        Some(self.overload.as_ref()?.timeout)
    }

    pub(super) fn next_priority(&self) -> Option<Priority> {
        self.order.first_key_value().map(|(_, (priority, _))| *priority)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns the time until the deadline of the call that has arrived first.
    pub(super) fn time_left(&self, now: Instant) -> Option<Duration> {
        Some(self.waiters.first_key_value()?.1.call.deadline?.saturating_duration_since(now))
    }

    /// Returns the number of calls that would start before this one, or `None` if its flow is being shed.
    pub(super) fn calls_ahead(&mut self, now: Instant, call: &Call, call_time: Duration) -> Option<usize> {
        self.review_overload(now, call_time);

        let is_shed = self.is_shed(call.flow(), call.timeout(now));
        (!is_shed).then(|| self.len().min((self.flow_len(call) + 1) * self.order.len()))
    }

    pub(super) fn push(&mut self, now: Instant, ticket: Ticket, call: Call, call_time: Duration) {
        self.review_overload(now, call_time);
        self.remove_idle_flows();

        let waiter = Waiter { call, arrived_at: now, due_at: None };
        self.trend.handle_queued(waiter.timeout());

        let is_outranked = self.next_priority() > Some(call.priority);
        let flow = self.flows.entry(call.flow()).or_default();
        flow.calls.insert((waiter.waits_since(), ticket));

        if flow.rank.is_none() {
            // It takes less than its share, unless a higher priority has had its turns. It can have lost a call before they showed that.
            if flow.turn + SAVED_TURNS_MAX < self.turn && !is_outranked {
                flow.lost_timeout = None;
            }

            flow.turn = flow.turn.max(self.turn.saturating_sub(SAVED_TURNS_MAX));
            self.order.insert(*flow.rank.insert((Reverse(call.priority), flow.turn, ticket)), call.flow());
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

        if self.waiters.is_empty() {
            self.trend = Trend::default();
        }
        Some(waiter)
    }

    /// Removes the call whose turn it is. It starts, unless it can no longer finish.
    pub(super) fn pop(
        &mut self,
        now: Instant,
        call_time: Duration,
    ) -> Option<(Ticket, Result<Waiter, Refusal>)> {
        let ticket = self.next_ticket()?;
        if self.waiters[&ticket].expires_at(call_time).is_some_and(|at| at <= now) {
            return Some((ticket, Err(self.refuse(now, ticket, Refusal::Expired, call_time))));
        }

        self.take_turn(self.waiters[&ticket].call.flow());
        self.trend.handle_started(now, self.waiters.len());
        self.handle_started();
        Some((ticket, Ok(self.remove(ticket)?)))
    }

    /// Records a start, with or without a wait.
    #[inline]
    pub(super) fn handle_started(&mut self) {
        if let Some(overload) = &mut self.overload {
            overload.handle_started();
        }
    }

    /// Removes a call whose wait is over. `full` is the refusal for a call that moves on.
    pub(super) fn pop_due(
        &mut self,
        now: Instant,
        call_time: Duration,
        full: Refusal,
    ) -> Option<(Ticket, Refusal)> {
        self.review_overload(now, call_time);

        loop {
            let (_, ticket) = *self.timers.first().filter(|(at, _)| *at <= now)?;
            match self.due(ticket, call_time) {
                Some((at, refusal)) if at <= now => {
                    return Some((ticket, self.refuse(now, ticket, refusal.unwrap_or(full), call_time)));
                }
                _ => self.set_timer(ticket, call_time),
            }
        }
    }

    /// Returns a waiting call that has less right to its place than `call`, with its priority and the length of its flow.
    pub(super) fn displaceable(
        &self,
        call: &Call,
        own_len: usize,
    ) -> Option<(Reverse<Priority>, usize, Ticket)> {
        /// The flows at the end of the order have had the most turns.
        const SEARCHED_FLOWS: usize = 8;

        let last = self.order.values().rev().take(SEARCHED_FLOWS).filter_map(|id| {
            let calls = &self.flows[id].calls;
            Some((Reverse(id.0), calls.len(), calls.last()?.1))
        });
        last.max().filter(|(priority, len, _)| (*priority, *len) > (Reverse(call.priority), own_len + 1))
    }

    pub(super) fn flow_len(&self, call: &Call) -> usize {
        self.flows.get(&call.flow()).map_or(0, |flow| flow.calls.len())
    }

    /// Records a call for which the queue has no place. One burst that is slightly too large does not count as an overload.
    pub(super) fn handle_overflow(&mut self, now: Instant, call: &Call, call_time: Duration) {
        if !self.waiters.is_empty() {
            self.trend.handle_overflow();
        }
        if self.trend.is_growing() {
            self.handle_loss(now, call.flow(), call.timeout(now), call_time);
        }
    }

    /// Records that one flow has as many calls as a connection permits.
    pub(super) fn handle_connection_full(&mut self) {
        self.trend.handle_connection_full();
    }

    fn is_shedding(&self) -> bool {
        self.overload.as_ref().is_some_and(|overload| !overload.is_paused())
    }

    /// Returns whether the calls of a flow with this timeout have the short wait now.
    fn is_shed(&self, id: FlowId, timeout: Option<Duration>) -> bool {
        let lost = self.flows.get(&id).and_then(|flow| flow.lost_timeout);
        self.is_shedding()
            && lost.zip(timeout).is_some_and(|(lost, timeout)| timeout <= lost.saturating_mul(2))
    }

    fn next_ticket(&self) -> Option<Ticket> {
        /// The flows that are this many turns ahead of the next one can go first.
        const TURNS_AHEAD_MAX: u64 = 8;
        const SEARCHED_FLOWS: usize = 64;

        // With many busy flows, strict turns would start only calls that have waited for a whole round.
        let (&(priority, turn, _), mut id) = self.order.first_key_value()?;
        if self.trend.is_growing() || self.is_shedding() {
            let is_backlogged = self.flows[id].calls.len() > 2;
            let last_turn = if is_backlogged { turn + TURNS_AHEAD_MAX } else { turn };

            let flows = self.order.range(..=(priority, last_turn, Ticket::MAX)).rev().take(SEARCHED_FLOWS);
            id = flows.map(|(_, id)| id).max_by_key(|id| self.flows[id].calls.last())?;
        }

        let flow = &self.flows[id];
        let (oldest, newest) = (flow.calls.first()?.1, flow.calls.last()?.1);
        let is_shed = self.is_shed(*id, self.waiters[&oldest].timeout());
        Some(if is_shed || self.trend.is_growing() { newest } else { oldest })
    }

    fn take_turn(&mut self, id: FlowId) {
        let Some(flow) = self.flows.get_mut(&id) else { return };
        flow.turn += 1;
        self.turn = self.turn.max(flow.turn);

        if let Some(rank) = &mut flow.rank {
            self.order.remove(rank);
            rank.1 = flow.turn;
            self.order.insert(*rank, id);
        }
    }

    /// Returns when a call leaves, and why. Without a refusal, its client tries another server.
    fn due(&self, ticket: Ticket, call_time: Duration) -> Option<(Instant, Option<Refusal>)> {
        let waiter = &self.waiters[&ticket];
        let is_shed = self.is_shed(waiter.call.flow(), waiter.timeout());
        let short_wait = self.short_wait(call_time).filter(|_| is_shed);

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
        if let Some(waiter) = self.remove(ticket) {
            match refusal {
                Refusal::Expired => self.handle_loss(now, waiter.call.flow(), waiter.timeout(), call_time),
                Refusal::Shed => self.add_pressure(now, waiter.timeout(), call_time),
                _ => {}
            }
        }
        refusal
    }

    fn handle_loss(&mut self, now: Instant, id: FlowId, timeout: Option<Duration>, call_time: Duration) {
        self.add_pressure(now, timeout, call_time);

        // Small steps are ignored, so that the timers of a flow are set again only a few times.
        let Some((flow, timeout)) = self.flows.get_mut(&id).zip(timeout) else { return };
        if flow.lost_timeout.is_none_or(|lost| timeout > lost.saturating_add(lost / 2)) {
            flow.lost_timeout = Some(timeout);

            let tickets: Vec<_> = flow.calls.iter().map(|(_, ticket)| *ticket).collect();
            tickets.into_iter().for_each(|ticket| self.set_timer(ticket, call_time));
        }
    }

    fn add_pressure(&mut self, now: Instant, timeout: Option<Duration>, call_time: Duration) {
        self.overload.get_or_insert_with(|| Overload::new(now, call_time)).handle_loss(now, timeout);
    }

    fn review_overload(&mut self, now: Instant, call_time: Duration) {
        let Some(overload) = &mut self.overload else { return };

        match overload.review(now, self.waiters.len(), call_time) {
            Review::Unchanged => return,
            Review::WaitChanged => {}
            Review::Over => {
                self.overload = None;
                self.flows.values_mut().for_each(|flow| flow.lost_timeout = None);
            }
        }

        let tickets: Vec<_> = self.waiters.keys().copied().collect();
        tickets.into_iter().for_each(|ticket| self.set_timer(ticket, call_time));
    }

    /// Returns how long the calls of a flow that has lost a call wait at most.
    fn short_wait(&self, call_time: Duration) -> Option<Duration> {
        self.overload.as_ref()?.short_wait(call_time)
    }

    fn remove_idle_flows(&mut self) {
        if self.flows.len() <= self.flows_max {
            return;
        }

        let (forgotten_turn, mut kept) = (self.turn.saturating_sub(SAVED_TURNS_MAX), 0);
        self.flows.retain(|_, flow| {
            let is_remembered = flow.turn > forgotten_turn || flow.lost_timeout.is_some();
            kept += usize::from(flow.rank.is_none() && is_remembered);
            flow.rank.is_some() || is_remembered && kept <= IDLE_FLOWS_MAX
        });
        self.flows_max = 2 * self.flows.len() + 16;
    }
}

impl Waiter {
    fn waits_since(&self) -> Instant {
        self.arrived_at.checked_sub(self.call.waited).unwrap_or(self.arrived_at)
    }

    fn timeout(&self) -> Option<Duration> {
        self.call.timeout(self.arrived_at)
    }

    /// Returns the time from which the call is not expected to finish. Its refusal then still reaches the client.
    fn expires_at(&self, call_time: Duration) -> Option<Instant> {
        let (deadline, timeout) = self.call.deadline.zip(self.timeout())?;

        // A caller with a shorter timeout than the usual time expects a cheap call.
        let needed = if call_time < timeout { call_time.max(timeout / 100) } else { timeout / 2 };
        Some(deadline.checked_sub(needed).unwrap_or(self.arrived_at))
    }
}

impl Call {
    fn flow(&self) -> FlowId {
        (self.priority, self.caller)
    }

    /// Returns the time that the call had at the start of its first wait.
    fn timeout(&self, arrived_at: Instant) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(arrived_at).saturating_add(self.waited))
    }
}
