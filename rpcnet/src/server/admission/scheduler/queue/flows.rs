//! The turns of the waiting calls.
//!
//! The calls of one caller and priority form a *flow*. Higher priorities go first, and the flows of one priority take turns. The
//! continuations of streams form their own flows, which go before the other ones of their priority.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{
    super::{Call, Ticket, overload::Starts},
    waiter::Waiter,
};
use crate::base::Priority;

#[derive(Debug, Default)]
pub(super) struct Flows {
    /// Includes idle flows that have had their turn recently, or have lost a call.
    all: BTreeMap<FlowId, Flow>,
    /// The flows with waiting calls, the next one first.
    order: BTreeMap<Rank, FlowId>,
    /// The highest turn that any flow has had.
    turn: u64,
    /// The number of flows at which the idle ones are removed.
    count_max: usize,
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

/// The number of turns that a flow can save up. A quiet caller then passes the busy ones, however many they are.
const SAVED_TURNS_MAX: u64 = 32;

/// The number of idle flows that are kept.
const IDLE_FLOWS_MAX: usize = 1_024;

/// The flows at the end of the order that are searched for a call to displace. They have had the most turns.
const SEARCHED_FLOWS: usize = 8;

/// Bounds the time under the lock. A call behind this many counts as the last one, until it has advanced.
const COUNTED_CALLS_MAX: usize = 256;

impl Flows {
    pub(super) fn insert(&mut self, ticket: Ticket, waiter: &Waiter) {
        self.remove_idle();

        let id @ (precedence, _) = flow_id(&waiter.call);
        let is_outranked = self.is_outranked(&waiter.call);

        let flow = self.all.entry(id).or_default();
        flow.calls.insert((waiter.waits_since(), ticket));
        if flow.rank.is_some() {
            return;
        }

        // It takes less than its share, unless a higher priority has had its turns. It can have lost a call before they showed that.
        if flow.turn + SAVED_TURNS_MAX < self.turn && !is_outranked {
            flow.since_loss = None;
        }

        flow.turn = flow.turn.max(self.turn.saturating_sub(SAVED_TURNS_MAX));
        self.order.insert(*flow.rank.insert((Reverse(precedence), flow.turn, ticket)), id);
    }

    pub(super) fn remove(&mut self, ticket: Ticket, waiter: &Waiter) {
        let Some(flow) = self.all.get_mut(&flow_id(&waiter.call)) else { return };

        flow.calls.remove(&(waiter.waits_since(), ticket));
        if let Some(rank) = flow.rank.take_if(|_| flow.calls.is_empty()) {
            self.order.remove(&rank);
        }
    }

    /// Returns the oldest and the newest call of the flow whose turn it is.
    pub(super) fn next_calls(&self) -> Option<(Ticket, Ticket)> {
        let calls = &self.all[self.order.values().next()?].calls;
        Some((calls.first()?.1, calls.last()?.1))
    }

    pub(super) fn next_priority(&self) -> Option<Priority> {
        self.order.values().next().map(|((priority, _), _)| *priority)
    }

    /// Counts a turn of the call's flow. Returns the starts of that flow if it has lost a call.
    pub(super) fn take_turn(&mut self, call: &Call) -> Option<&mut Starts> {
        let id = flow_id(call);
        let flow = self.all.get_mut(&id)?;
        flow.turn += 1;
        self.turn = self.turn.max(flow.turn);

        if let Some(rank) = &mut flow.rank {
            self.order.remove(rank);
            rank.1 = flow.turn;
            self.order.insert(*rank, id);
        }
        flow.since_loss.as_mut()
    }

    /// Returns whether a call gets no turn, because one of a higher precedence waits.
    pub(super) fn is_outranked(&self, call: &Call) -> bool {
        self.order.values().next().is_some_and(|(first, _)| *first > flow_id(call).0)
    }

    /// Returns the number of flows with waiting calls.
    pub(super) fn waiting_count(&self) -> usize {
        self.order.len()
    }

    /// Returns the number of those that take turns with the call's flow, or go before it.
    pub(super) fn competing_count(&self, call: &Call) -> usize {
        let (own, _) = flow_id(call);
        let lower_flows = self.order.values().rev().take_while(|(precedence, _)| *precedence < own);
        self.order.len() - lower_flows.count()
    }

    /// Returns the number of waiting calls in the call's flow.
    pub(super) fn len_of(&self, call: &Call) -> usize {
        self.all.get(&flow_id(call)).map_or(0, |flow| flow.calls.len())
    }

    /// Returns the newest call in the call's flow.
    pub(super) fn newest_of(&self, call: &Call) -> Option<Ticket> {
        self.all.get(&flow_id(call))?.calls.last().map(|(_, ticket)| *ticket)
    }

    /// Returns the number of calls in the flow of `waiter` that have waited longer, or `None` if they are too many to count.
    pub(super) fn count_older(&self, waiter: &Waiter) -> Option<usize> {
        let Some(flow) = self.all.get(&flow_id(&waiter.call)) else { return Some(0) };

        let older = flow.calls.range(..=(waiter.waits_since(), Ticket::MAX));
        Some(older.take(COUNTED_CALLS_MAX).count()).filter(|count| *count < COUNTED_CALLS_MAX)
    }

    /// Returns a waiting call of a lower priority or a longer flow than `call`, with its priority and the length of its flow.
    pub(super) fn displaceable(
        &self,
        call: &Call,
        own_len: usize,
    ) -> Option<(Reverse<Priority>, usize, Ticket)> {
        let last = self.order.values().rev().take(SEARCHED_FLOWS).filter_map(|id| {
            let calls = &self.all[id].calls;
            let ((priority, _), _) = *id;
            Some((Reverse(priority), calls.len(), calls.last()?.1))
        });
        last.max().filter(|(priority, len, _)| (*priority, *len) > (Reverse(call.priority), own_len + 1))
    }

    pub(super) fn has_lost(&self, call: &Call) -> bool {
        self.all.get(&flow_id(call)).is_some_and(|flow| flow.since_loss.is_some())
    }

    /// Returns the time that the call's flow needs, at the rate of its starts since its first loss.
    pub(super) fn drain_time(&self, now: Instant, call: &Call) -> Option<Duration> {
        let flow = self.all.get(&flow_id(call))?;
        flow.since_loss.as_ref()?.drain_time(now, flow.calls.len())
    }

    pub(super) fn handle_lost(&mut self, now: Instant, call: &Call) {
        if let Some(flow) = self.all.get_mut(&flow_id(call)) {
            flow.since_loss.get_or_insert_with(|| Starts::new(now));
        }
    }

    pub(super) fn forget_losses(&mut self) {
        self.all.values_mut().for_each(|flow| flow.since_loss = None);
    }

    fn remove_idle(&mut self) {
        if self.all.len() <= self.count_max {
            return;
        }

        let (forgotten_turn, mut kept) = (self.turn.saturating_sub(SAVED_TURNS_MAX), 0);
        self.all.retain(|_, flow| {
            let is_remembered = flow.turn > forgotten_turn || flow.since_loss.is_some();
            kept += usize::from(flow.rank.is_none() && is_remembered);
            flow.rank.is_some() || is_remembered && kept <= IDLE_FLOWS_MAX
        });
        self.count_max = 2 * self.all.len();
    }
}

fn flow_id(call: &Call) -> FlowId {
    ((call.priority, call.is_continuation), call.caller)
}
