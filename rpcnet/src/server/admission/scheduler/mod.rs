//! Decides when each call of a server starts, and which calls are refused. Contains no I/O.
//!
//! A call starts if its method is below its automatic `limit` or has a free slot, and the server is below `concurrent_calls_max`.
//! Otherwise it waits in the `queue` of its method. `curve` and `collapse` recognize an overload, and `control` adjusts the limit during one.
//! Methods that are overloaded together also get a common limit, in `shared`.

mod collapse;
mod control;
mod curve;
mod limit;
mod method;
mod queue;
mod shared;
#[cfg(test)]
mod tests;
mod times;

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use self::{
    method::{Counts, Method},
    shared::SharedLimit,
};
use crate::base::Priority;

/// Identifies a waiting call.
pub(super) type Ticket = u64;

/// A call that has to wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) priority: Priority,
    pub(super) caller: u64,
    pub(super) deadline: Option<Instant>,
    /// The time after which the client would rather try another server.
    pub(super) wait_max: Option<Duration>,
    /// The time that the call has waited before, at any server.
    pub(super) waited: Duration,
}

/// A call that has started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) method: usize,
    pub(super) started_at: Instant,
    concurrency: usize,
    /// The number of calls of the method that had ended before its start.
    ended_before: usize,
}

/// How a handler has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// It has not started, for example because the call had a recorded response.
    Unused,
    /// It was dropped at its deadline, and had most of the time of its call.
    TimedOut,
    /// It has returned, or its caller has cancelled it.
    Finished,
}

/// Why a call does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The call has reached its `wait_max`. `None` means that it would probably be shed.
    Full {
        expected_wait: Option<Duration>,
    },
    QueueFull,
    /// The call can no longer finish before its deadline.
    Expired,
    /// Other calls of its flow have expired.
    Shed,
    /// Too many handlers of the method continue without a caller.
    Hanging,
}

/// The limit that applies to a method, besides that of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate {
    Automatic,
    /// The group of slots with this index.
    Slots(usize),
    None,
}

/// The limits of the whole server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ceilings {
    pub(super) running_max: usize,
    pub(super) queued_max: usize,
    /// The number of handlers from which a method counts as hanging, if many of them have no caller.
    pub(super) hanging_max: usize,
}

/// The running and waiting calls of a server.
#[derive(Debug)]
pub(super) struct Scheduler {
    pub(super) ceilings: Ceilings,
    methods: Vec<Method>,
    slots: Vec<Slots>,
    shared: Option<SharedLimit>,
    pub(super) running: usize,
    pub(super) queued: usize,
    /// The methods with waiting calls.
    waiting: BTreeSet<usize>,
    next_ticket: Ticket,
    outputs: VecDeque<(Ticket, Result<Run, Refusal>)>,
    /// The time with waiting calls, before the current period of it.
    waiting_time: Duration,
    waiting_since: Option<Instant>,
}

#[derive(Debug)]
struct Slots {
    max: usize,
    used: usize,
}

/// The number of handlers without a caller that a hanging method has at least.
const ABANDONED_MIN: usize = 64;

const RECENT_CALLS: f64 = 32.0;

impl Scheduler {
    pub(super) fn new(ceilings: Ceilings) -> Self {
        Self {
            ceilings,
            methods: Vec::new(),
            slots: Vec::new(),
            shared: None,
            running: 0,
            queued: 0,
            waiting: BTreeSet::new(),
            next_ticket: 0,
            outputs: VecDeque::new(),
            waiting_time: Duration::ZERO,
            waiting_since: None,
        }
    }

    /// Adds a group of slots, and returns its index.
    pub(super) fn add_slots(&mut self, max: usize) -> usize {
        self.slots.push(Slots { max, used: 0 });
        self.slots.len() - 1
    }

    /// Adds a method, and returns its index.
    pub(super) fn add_method(&mut self, gate: Gate) -> usize {
        self.methods.push(Method::new(gate));
        self.methods.len() - 1
    }

    /// Starts a call if it need not wait.
    #[inline]
    pub(super) fn try_start(&mut self, now: Instant, method: usize) -> Option<Run> {
        // Waiting calls start as soon as there is room, so a call cannot pass them here.
        if !self.has_room(method) {
            return None;
        }

        self.methods[method].queue.handle_started();
        Some(self.start(now, method))
    }

    /// Adds a call that has not started at once. [`poll_output`](Self::poll_output) returns its ticket with the decision.
    pub(super) fn enqueue(&mut self, now: Instant, method: usize, call: Call) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;

        if let Some(run) = self.try_start(now, method) {
            self.outputs.push_back((ticket, Ok(run)));
        } else if let Some(refusal) = self.refusal_at_arrival(now, method, &call) {
            self.refuse(method, ticket, refusal);
        } else {
            let (call_time, state) = (self.time_needed(method), &mut self.methods[method]);
            state
                .limit
                .handle_held(now, call.deadline.map(|deadline| deadline.saturating_duration_since(now)));
            state.queue.push(now, ticket, call, call_time);

            self.queued += 1;
            self.waiting.insert(method);
            self.waiting_since.get_or_insert(now);
            self.handle_timeout(now);
        }
        ticket
    }

    /// Removes a waiting call whose client has given up.
    pub(super) fn handle_cancelled(&mut self, now: Instant, method: usize, ticket: Ticket) {
        if self.methods[method].queue.remove(ticket).is_some() {
            self.handle_dequeued(now, method);
        }
    }

    /// Records that a handler has ended. With slots, call [`handle_released`](Self::handle_released) as well.
    #[inline]
    pub(super) fn handle_ended(&mut self, now: Instant, run: Run, ending: Ending) {
        let method = &mut self.methods[run.method];
        method.limit.count(now, method.counts.running);
        method.counts.running -= 1;
        method.ended = method.ended.wrapping_add(1);
        self.running -= 1;

        let has_run = ending != Ending::Unused;
        if method.member.is_some() {
            self.handle_shared_ended(now, run.method, has_run.then_some(run.started_at));
        }

        let method = &mut self.methods[run.method];
        if has_run
            && !matches!(method.gate, Gate::Slots(_))
            && method.measure(now, run, ending == Ending::TimedOut)
        {
            self.share_limit(now);
        }
        self.start_waiting(now);
    }

    /// Frees the slot of a call whose handler and stream have ended.
    pub(super) fn handle_released(&mut self, now: Instant, run: Run, ending: Ending) {
        let method = &mut self.methods[run.method];
        let Gate::Slots(slots) = method.gate else { return };

        self.slots[slots].used -= 1;
        if ending != Ending::Unused {
            method.recent.add(now.saturating_duration_since(run.started_at).as_secs_f64(), RECENT_CALLS);
        }
        self.start_waiting(now);
    }

    /// Records that a handler continues without its caller (+1), or that such a handler has ended (-1).
    pub(super) fn handle_abandoned(&mut self, now: Instant, method: usize, change: isize) {
        self.methods[method].abandoned = self.methods[method].abandoned.saturating_add_signed(change);
        self.start_waiting(now);
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let methods = self.waiting.iter().map(|method| &self.methods[*method]);
        let timeouts = methods.flat_map(|method| [method.queue.next_timeout(), method.limit_timeout()]);
        timeouts.chain([self.shared_timeout()]).flatten().min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.shared_timeout().is_some_and(|at| at <= now) {
            self.end_sharing();
        }

        let mut next = self.waiting.first().copied();
        while let Some(index) = next {
            let method = &mut self.methods[index];
            while method.limit_timeout().is_some_and(|at| at <= now) {
                method.limit.handle_timeout(now, method.counts.running, method.queue.len());
            }

            self.start_waiting(now);
            self.refuse_due(now, index);
            next = self.waiting.range(index + 1..).next().copied();
        }
    }

    /// Returns the decision about a waiting call.
    #[inline]
    pub(super) fn poll_output(&mut self) -> Option<(Ticket, Result<Run, Refusal>)> {
        self.outputs.pop_front()
    }

    /// Returns the numbers of a method, its waiting calls, and its slots or the limit that it has found.
    pub(super) fn method_load(&self, method: usize) -> (Counts, usize, Option<usize>) {
        let method = &self.methods[method];
        let limit = match method.gate {
            Gate::Slots(slots) => Some(self.slots[slots].max),
            _ => {
                let common = self.shared_limit(method).map(|shared| shared.limit);
                [method.limit.found(), common].into_iter().flatten().min()
            }
        };
        (method.counts, method.queue.len(), limit)
    }

    /// Returns the time in which any call was waiting.
    pub(super) fn waiting_time(&self, now: Instant) -> Duration {
        self.waiting_time
            + self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Estimates how long a call waits behind this number of calls.
    pub(super) fn expected_wait(&self, method: usize, calls_ahead: usize) -> Duration {
        /// The duration that is assumed before the first call has ended.
        const UNKNOWN_CALL_TIME: Duration = Duration::from_secs(1);

        let method = &self.methods[method];
        let at_once = match method.gate {
            Gate::Slots(slots) => self.slots[slots].max,
            _ => method.counts.running.min(method.limit.value()),
        };

        let call_time = if method.recent.count > 0.0 { method.call_time() } else { UNKNOWN_CALL_TIME };
        call_time.mul_f64((calls_ahead + 1) as f64 / at_once.max(1) as f64)
    }

    /// Returns whether the server as a whole runs as many calls as it may.
    #[inline]
    pub(super) fn is_at_ceiling(&self) -> bool {
        self.running >= self.ceilings.running_max
    }

    /// Returns the time that a waiting call needs to be worth starting. A surge that is only held back loses no call to an estimate.
    fn time_needed(&self, index: usize) -> Duration {
        let method = &self.methods[index];
        let is_limited = matches!(method.gate, Gate::Slots(_))
            || method.limit.found().is_some()
            || method.member.is_some()
            || self.running + 1 >= self.ceilings.running_max;
        if is_limited { method.call_time() } else { Duration::ZERO }
    }

    #[inline]
    fn has_room(&self, index: usize) -> bool {
        let method = &self.methods[index];
        let is_open = match method.gate {
            Gate::Automatic => {
                // Each method can run one call, because the handlers of the others may wait for it.
                let is_shared_full =
                    self.shared_limit(method).is_some_and(SharedLimit::is_full) && method.counts.running > 0;
                method.counts.running < method.limit.value() && !is_shared_full
            }
            Gate::Slots(slots) => self.slots[slots].used < self.slots[slots].max,
            Gate::None => true,
        };
        is_open && !self.is_at_ceiling() && !self.is_hanging(method)
    }

    #[inline]
    fn shared_limit(&self, method: &Method) -> Option<&SharedLimit> {
        self.shared.as_ref().filter(|_| method.member.is_some())
    }

    #[inline]
    fn is_hanging(&self, method: &Method) -> bool {
        method.abandoned >= ABANDONED_MIN && method.counts.running >= self.ceilings.hanging_max
    }

    #[inline]
    fn start(&mut self, now: Instant, index: usize) -> Run {
        let method = &mut self.methods[index];
        method.limit.handle_started(now, method.counts.running);
        method.counts.running += 1;

        self.running += 1;
        if let Gate::Slots(slots) = method.gate {
            self.slots[slots].used += 1;
        }
        if let Some(shared) = self.shared.as_mut().filter(|_| method.member.is_some()) {
            shared.running += 1;
        }
        Run { method: index, started_at: now, concurrency: method.counts.running, ended_before: method.ended }
    }

    fn refusal_at_arrival(&mut self, now: Instant, index: usize, call: &Call) -> Option<Refusal> {
        if self.is_hanging(&self.methods[index]) {
            return Some(Refusal::Hanging);
        }

        // A call that an automatic limit holds back takes the place that it would have had among the running ones.
        let Ceilings { running_max, queued_max, .. } = self.ceilings;
        let (call_time, method) = (self.time_needed(index), &self.methods[index]);
        let are_slots_full = matches!(method.gate, Gate::Slots(_)) && method.queue.len() >= queued_max;
        let is_queue_full =
            are_slots_full || self.running + self.queued >= running_max.saturating_add(queued_max);

        let displaced = is_queue_full.then(|| self.find_displaceable(index, call, are_slots_full));
        let queue = &mut self.methods[index].queue;
        if displaced == Some(None) {
            queue.handle_overflow(now, call, call_time);
            return Some(Refusal::QueueFull);
        }

        if call.wait_max == Some(Duration::ZERO) {
            let calls_ahead = queue.calls_ahead(now, call, call_time);
            return Some(Refusal::Full {
                expected_wait: calls_ahead.map(|calls| self.expected_wait(index, calls)),
            });
        }
        if let Some((method, ticket)) = displaced.flatten() {
            self.handle_cancelled(now, method, ticket);
            self.refuse(method, ticket, Refusal::QueueFull);
        }
        None
    }

    /// Returns a waiting call of a lower priority or of a busier flow than `call`, with its method.
    fn find_displaceable(
        &self,
        index: usize,
        call: &Call,
        is_within_method: bool,
    ) -> Option<(usize, Ticket)> {
        let own_len = self.methods[index].queue.flow_len(call);
        let methods = self.waiting.iter().filter(|other| !is_within_method || **other == index);
        let found = methods
            .filter_map(|other| Some((self.methods[*other].queue.displaceable(call, own_len)?, *other)));

        found.max().map(|((_, _, ticket), method)| (method, ticket))
    }

    /// Starts waiting calls while there is room. Methods take turns within each priority.
    #[inline]
    fn start_waiting(&mut self, now: Instant) {
        while self.queued > 0 && self.start_next(now) {}
    }

    fn start_next(&mut self, now: Instant) -> bool {
        let rank = |index: &usize| {
            let method = &self.methods[*index];
            // Under the common limit, turns would let a method with long calls take almost all places.
            let places = if method.member.is_some() { method.counts.running } else { 0 };
            (method.queue.next_priority(), Reverse(places), Reverse(method.served_at))
        };
        let Some(index) = self.waiting.iter().copied().filter(|index| self.has_room(*index)).max_by_key(rank)
        else {
            return false;
        };

        let (call_time, method) = (self.time_needed(index), &mut self.methods[index]);
        let Some((ticket, result)) = method.queue.pop(now, call_time) else { return false };
        match result {
            Ok(waiter) => {
                method.served_at = Some(now);
                method.counts.waits += 1;
                method.counts.wait_time += now.saturating_duration_since(waiter.arrived_at);

                let run = self.start(now, index);
                self.outputs.push_back((ticket, Ok(run)));
            }
            Err(refusal) => self.refuse(index, ticket, refusal),
        }

        self.handle_dequeued(now, index);
        true
    }

    fn refuse_due(&mut self, now: Instant, index: usize) {
        loop {
            let full = Refusal::Full {
                expected_wait: Some(self.expected_wait(index, self.methods[index].queue.len())),
            };
            let call_time = self.time_needed(index);
            let Some((ticket, refusal)) = self.methods[index].queue.pop_due(now, call_time, full) else {
                return;
            };

            self.refuse(index, ticket, refusal);
            self.handle_dequeued(now, index);
        }
    }

    fn refuse(&mut self, method: usize, ticket: Ticket, refusal: Refusal) {
        self.methods[method].counts.shed += u64::from(!matches!(refusal, Refusal::Full { .. }));
        self.outputs.push_back((ticket, Err(refusal)));
    }

    fn handle_dequeued(&mut self, now: Instant, index: usize) {
        let method = &mut self.methods[index];
        method.limit.set_shedding(method.queue.shed_timeout().is_some());
        self.queued -= 1;

        if method.queue.len() == 0 {
            method.limit.handle_queue_empty();
            self.waiting.remove(&index);
        }
        if self.queued == 0 {
            (self.waiting_time, self.waiting_since) = (self.waiting_time(now), None);
        }
    }
}
