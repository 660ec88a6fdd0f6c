//! Decides when each call of a server starts, and which calls are refused. Contains no I/O.
//!
//! A call starts if its method is below its automatic `limit` or has a free slot, and the server is below `concurrent_calls_max`.
//! Otherwise `waiting` puts it into the `queue` of its method. `curve` and `collapse` recognize an overload, and `control` adjusts the limit
//! during one. Methods that are overloaded together also get a common limit, in `common`.

mod baseline;
mod call;
mod collapse;
mod common;
mod control;
mod curve;
mod limit;
mod method;
mod overload;
mod queue;
#[cfg(test)]
mod tests;
mod times;
mod trend;
mod waiting;

use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

pub(super) use self::call::{Call, Ending, Refusal, Run, Ticket};
use self::{
    common::CommonLimit,
    method::{Counts, Method},
};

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

impl Ceilings {
    /// Returns whether these calls nearly fill one connection. Its limit is twice `hanging_max`, and some calls are still in transit.
    fn fills_connection(self, calls: usize) -> bool {
        calls + self.hanging_max / 32 >= 2 * self.hanging_max
    }
}

/// The running and waiting calls of a server.
#[derive(Debug)]
pub(super) struct Scheduler {
    pub(super) ceilings: Ceilings,
    methods: Vec<Method>,
    slots: Vec<Slots>,
    commons: [Option<CommonLimit>; CommonLimit::COUNT_MAX],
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
            commons: Default::default(),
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

    /// Records that a handler has ended. With slots, call [`handle_released`](Self::handle_released) as well.
    #[inline]
    pub(super) fn handle_ended(&mut self, now: Instant, run: Run, ending: Ending) {
        let method = &mut self.methods[run.method];
        method.limit.count(now, method.counts.running);
        method.counts.running -= 1;
        self.running -= 1;

        let has_run = ending != Ending::Unused;
        method.ended = method.ended.wrapping_add(has_run.into());
        if method.member.is_some() {
            self.handle_common_ended(now, run.method, has_run.then_some(run.started_at));
        }

        let method = &mut self.methods[run.method];
        if has_run
            && !matches!(method.gate, Gate::Slots(_))
            && method.measure(now, run, ending == Ending::TimedOut)
        {
            self.start_common_limit(now);
        }
        self.start_waiting(now);
    }

    /// Frees the slot of a call whose handler and stream have ended.
    pub(super) fn handle_released(&mut self, now: Instant, run: Run, ending: Ending) {
        let method = &mut self.methods[run.method];
        let Gate::Slots(slots) = method.gate else { return };

        self.slots[slots].used -= 1;
        method.held_slots -= 1;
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
                let common = self.common_limit(method).map(|common| common.limit);
                [method.limit.found(), common].into_iter().flatten().min()
            }
        };
        let running = method.counts.running.max(method.held_slots);
        (Counts { running, ..method.counts }, method.queue.len(), limit)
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
            _ => method.counts.running.min(method.limit.found().unwrap_or(usize::MAX)),
        };

        let call_time = if method.recent.count > 0.0 { method.call_time() } else { UNKNOWN_CALL_TIME };
        call_time.mul_f64((calls_ahead + 1) as f64 / at_once.max(1) as f64)
    }

    /// Returns whether the server as a whole runs as many calls as it may.
    #[inline]
    pub(super) fn is_at_ceiling(&self) -> bool {
        self.running >= self.ceilings.running_max
    }

    #[inline]
    fn has_room(&self, index: usize) -> bool {
        let method = &self.methods[index];
        let is_open = match method.gate {
            Gate::Automatic => {
                // Each method can run one call, because the handlers of the others may wait for it.
                let is_common_full =
                    self.common_limit(method).is_some_and(CommonLimit::is_full) && method.counts.running > 0;
                method.counts.running < method.limit.value() && !is_common_full
            }
            Gate::Slots(slots) => self.slots[slots].used < self.slots[slots].max,
            Gate::None => true,
        };
        is_open && !self.is_at_ceiling() && !self.is_hanging(method)
    }

    #[inline]
    fn common_limit(&self, method: &Method) -> Option<&CommonLimit> {
        self.commons[method.member.as_ref()?.group].as_ref()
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
            method.held_slots += 1;
        }
        if let Some(common) = method.member.as_ref().and_then(|member| self.commons[member.group].as_mut()) {
            common.running += 1;
        }
        Run { method: index, started_at: now, concurrency: method.counts.running, ended_before: method.ended }
    }
}
