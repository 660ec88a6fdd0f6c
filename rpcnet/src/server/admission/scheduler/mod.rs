//! Decides when each call of a server starts, and which calls are refused. Contains no I/O.
//!
//! **Starts**
//!
//! 1. A call starts at once if the server is below `concurrent_calls_max`, and its method has a free slot or is below its automatic limit,
//!    which ignores calls without a deadline.
//! 2. A method *hangs*, and refuses new calls, while it runs half of the permitted calls and 64 of them have lost their caller.
//! 3. A cluster client can ask that its call does not wait, because another worker can have room (`waiting`).
//!    - If the call would enter the queue, it goes back with the wait that it would have had at its position.
//!    - It also goes back instead of joining a line (rule 4) if it is keyed or has waited elsewhere, because load balancing by latency has
//!      not selected this worker for it.
//!    - A call that has a longer `wait_max` goes back after that time, so that its client can search again.
//!
//! **The automatic limit**
//!
//! 4. Handlers have a `line` if their calls get slower and more numerous together, return in order, and do not wait for nested calls.
//! 5. A method gets a `limit` when its line blocks the runtime, or outgrows the timeout of most calls without a burst as the cause.
//! 6. As many calls then run as return within a target time, but at least as many as the line has served at once.
//! 7. The target is 2.5 times the usual duration, or more for handlers that compute, within bounds that the timeout sets; it rises to that
//!    of other limited methods, which can share a pool, and if calls are late even at the lowest limit.
//! 8. The limit ends if its target or its calls take more than half of the timeout, if no call returns for too long, because handlers
//!    can wait for further calls, or when no call has reached it for two timeouts.
//!
//! **The `queue`**
//!
//! 9. When a call ends, its capacity goes to the highest waiting priority.
//!    - Within a priority, methods take turns, and so do the callers of a method: one call passes the 1000 of another caller.
//!    - Continued streams go before the other calls of their method and priority, and each caller's oldest call starts first.
//!    - A shared slot goes to the method that holds the fewest, because with turns one with long calls would take almost all.
//!    - A call that has ended an unread stream gets its slot ahead of any priority, if the server is below `concurrent_calls_max` and the
//!      method does not hang.
//! 10. A call waits while it can still finish, at slots also beyond the default `queued_calls_max`, and in a full queue it displaces one of
//!     a lower priority or of a busier caller.
//! 11. If a caller queues more calls than can finish, each starts at its last moment, and half of them time out while they run. So once it
//!     has lost a call, and until its calls fit the throughput of an automatic limit again:
//!     - Its calls start only if they have time for their usual duration plus a *margin* of up to one further duration. If no other caller
//!       waits and even its newest call lacks that margin, that call starts if it can still finish, because no other could use the place.
//!     - Its newest call starts first if it has twice as many calls as fit that throughput, and further ones still arrive.
//! 12. Under the limit of handlers that do not compute, the rejection of an expired call waits until just before its deadline, as do early
//!     rejections until some calls have returned.
//!
//! **A lasting `overload`**
//!
//! 13. When calls have expired for a timeout, or for up to eight if a batch job is likely, and still do not fit, their callers get newest
//!     first and early rejections.
//! 14. Losses count for calls with up to twice their timeout, and those of the calls that get turns take precedence.
//! 15. Early rejections end when they multiply the calls, the queue does not grow in a pause, the starts of the method or of its main
//!     caller rise, or no call is lost any more, and after 32 timeouts in any case.
//!
//! **Writes that outlive their client**
//!
//! 16. Such a write keeps its place, but its timeout counts at once for rule 5. Its duration does not count for rule 8.
//! 17. A line of reads cannot outgrow their timeout, but a line of writes can, and then serves only calls without a client. If a write
//!     returns from a line after its deadline, the server is therefore *wasting* for two timeouts. All its methods can share that line:
//!     - A line gets a limit when it reaches half of the timeout, or at its first timeout.
//!     - A limit ends only if no call reaches it.

mod call;
mod limit;
mod line;
mod method;
mod overload;
mod queue;
#[cfg(test)]
mod tests;
mod waiting;

use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

pub(super) use self::call::{Call, Ending, Refusal, Run, Ticket, half_of};
use self::{
    call::EndedCall,
    limit::Limit,
    method::{Counts, Method},
};

/// The limit that applies to a method, besides that of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gate {
    Automatic,
    /// The group of slots with this index.
    Slots(usize),
    None,
}

impl Gate {
    pub(super) fn slots(self) -> Option<usize> {
        if let Self::Slots(slots) = self { Some(slots) } else { None }
    }

    /// A call without a deadline, such as a subscription, cannot be too late. An automatic limit could only harm it.
    #[inline]
    fn applies_to(self, deadline: Option<Instant>) -> bool {
        match self {
            Self::Automatic => deadline.is_some(),
            Self::Slots(_) => true,
            Self::None => false,
        }
    }
}

/// The limits of the whole server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ceilings {
    pub(super) running_max: usize,
    pub(super) queued_max: usize,
    /// Whether `queued_max` is the default. More calls can then wait for slots, if they fit their deadline.
    pub(super) is_queue_elastic: bool,
    /// The number of handlers from which a method counts as hanging, if many of them have no caller.
    pub(super) hanging_max: usize,
}

/// The running and waiting calls of a server.
#[derive(Debug)]
pub(super) struct Scheduler {
    pub(super) ceilings: Ceilings,
    methods: Vec<Method>,
    slots: Vec<Slots>,
    pub(super) running: usize,
    pub(super) queued: usize,
    /// The methods with waiting calls.
    waiting: BTreeSet<usize>,
    next_ticket: Ticket,
    outputs: VecDeque<(Ticket, Result<Run, Refusal>)>,
    /// The time with waiting calls, before the current period of it.
    waiting_time: Duration,
    waiting_since: Option<Instant>,
    /// See rule 17.
    wasting_until: Option<Instant>,
}

#[derive(Debug)]
struct Slots {
    max: usize,
    used: usize,
}

/// The number of handlers without a caller that a hanging method has at least.
const ABANDONED_MIN: usize = 64;

/// The timeouts for which a late write shows that the server is wasting. Those of a rare method are that far apart.
const WASTING_TIMEOUTS: u32 = 2;

impl Scheduler {
    pub(super) fn new(ceilings: Ceilings) -> Self {
        Self {
            ceilings,
            methods: Vec::new(),
            slots: Vec::new(),
            running: 0,
            queued: 0,
            waiting: BTreeSet::new(),
            next_ticket: 0,
            outputs: VecDeque::new(),
            waiting_time: Duration::ZERO,
            waiting_since: None,
            wasting_until: None,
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

    /// Returns how long a call would wait inside the handlers of a method, if they have a line that no limit keeps short.
    #[inline]
    pub(super) fn wait_in_line(&self, now: Instant, method: usize) -> Option<Duration> {
        let Method { line, places, .. } = &self.methods[method];
        line.expected_delay(now, *places)
    }

    /// Starts a call if it need not wait. `waited` is its wait before its arrival.
    #[inline]
    pub(super) fn try_start(
        &mut self,
        now: Instant,
        method: usize,
        deadline: Option<Instant>,
        waited: Duration,
    ) -> Option<Run> {
        if self.methods[method].limit_at(now).is_none() {
            self.methods[method].limit = None;
        }

        // Waiting calls start as soon as there is room, so a call cannot pass them here.
        let needs_place = self.methods[method].gate.applies_to(deadline);
        if !self.can_run(method) || needs_place && !self.has_place(method) {
            return None;
        }

        if let Some(limit) = self.methods[method].limit.as_mut().filter(|_| needs_place) {
            limit.handle_started(now);
        }
        Some(self.handle_started(Run::new(now, method, self.methods[method].gate, deadline, waited)))
    }

    /// Records that a handler has ended. Its call keeps its place until [`handle_released`](Self::handle_released).
    #[inline]
    pub(super) fn handle_ended(&mut self, now: Instant, run: Run) {
        self.methods[run.method].counts.running -= 1;
        self.running -= 1;
        self.start_waiting(now);
    }

    /// Frees the place of a call whose handler and response stream have ended.
    #[inline]
    pub(super) fn handle_released(&mut self, now: Instant, run: Run, ending: Ending) {
        if let Some(deadline) = run.missed_deadline(now)
            && ending != Ending::Dropped
            && self.methods[run.method].has_long_line()
        {
            let until = now + WASTING_TIMEOUTS * deadline.saturating_duration_since(run.started_at);
            self.wasting_until = self.wasting_until.max(Some(until));
        }

        let is_wasting = self.is_wasting(now);
        let method = &mut self.methods[run.method];
        method.places -= usize::from(run.has_place);
        if let Gate::Slots(slots) = method.gate {
            self.slots[slots].used -= 1;
        }

        if ending != Ending::Unused {
            method.measure(now, run, ending, is_wasting);
        }
        if method.limit.is_some() {
            self.aim_limit(now, run.method);
        }
        self.start_waiting(now);
    }

    /// Records that the client of a write has given up. The write continues, and would show its timeout only when it returns.
    pub(super) fn handle_given_up(&mut self, now: Instant, run: Run) {
        let is_wasting = self.is_wasting(now);
        let method = &mut self.methods[run.method];

        if method.gate == Gate::Automatic && method.limit.is_none() {
            method.measure(now, run, Ending::Dropped, is_wasting);
            self.aim_limit(now, run.method);
        }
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
    pub(super) fn method_load(&self, now: Instant, method: usize) -> (Counts, usize, Option<usize>) {
        let method = &self.methods[method];
        let limit = match method.gate {
            Gate::Slots(slots) => Some(self.slots[slots].max),
            _ => method.limit_at(now).map(Limit::value),
        };
        let running = method.counts.running.max(limit.map_or(0, |_| method.places));
        (Counts { running, ..method.counts }, method.queue.len(), limit)
    }

    /// Returns the time in which any call was waiting.
    pub(super) fn waiting_time(&self, now: Instant) -> Duration {
        self.waiting_time
            + self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Returns the usual duration of a call, or zero before the first one has ended.
    pub(super) fn call_time(&self, method: usize) -> Duration {
        self.methods[method].call_time()
    }

    /// Estimates how long a call waits behind this number of calls.
    pub(super) fn expected_wait(&self, method: usize, calls_ahead: usize) -> Duration {
        /// The duration that is assumed before the first call has ended.
        const UNKNOWN_CALL_TIME: Duration = Duration::from_secs(1);

        let method = &self.methods[method];
        let at_once = match method.gate {
            Gate::Slots(slots) => self.slots[slots].max,
            _ => method.limit.as_ref().map_or(method.counts.running, Limit::value),
        };

        let is_known = method.measured_calls > 0 || method.limit.is_some();
        let call_time = if is_known { method.call_time() } else { UNKNOWN_CALL_TIME };

        // The line from before a limit has to drain first.
        let beyond_limit = method.limit.as_ref().map_or(0, |_| method.places.saturating_sub(at_once));
        call_time.mul_f64((beyond_limit + calls_ahead + 1) as f64 / at_once.max(1) as f64)
    }

    /// Returns whether the server as a whole runs as many calls as it may.
    #[inline]
    pub(super) fn is_at_ceiling(&self) -> bool {
        self.running >= self.ceilings.running_max
    }

    #[inline]
    fn is_wasting(&self, now: Instant) -> bool {
        self.wasting_until.is_some_and(|until| now < until)
    }

    /// Returns when the limit of a method ends, unless a call postpones that.
    fn stalls_at(&self, method: &Method) -> Option<Instant> {
        Some(method.stalls_at()?).max(self.wasting_until)
    }

    /// Gives a limit the target of the others. On a shared pool, a method with a higher target would displace them.
    fn aim_limit(&mut self, now: Instant, index: usize) {
        let limits = || self.methods.iter().filter_map(|method| method.limit_at(now));
        let highest_target = limits().map(|limit| limit.target).max().unwrap_or_default();
        let is_crowded = limits().any(Limit::keeps_throughput);

        if let Some(limit) = &mut self.methods[index].limit {
            limit.aim(highest_target, is_crowded);
        }
    }

    /// Returns whether the limits of the whole server permit a further call of a method.
    #[inline]
    fn can_run(&self, index: usize) -> bool {
        !self.is_at_ceiling() && !self.is_hanging(&self.methods[index])
    }

    #[inline]
    pub(super) fn has_place(&self, index: usize) -> bool {
        let method = &self.methods[index];
        match method.gate {
            Gate::Slots(slots) => self.slots[slots].used < self.slots[slots].max,
            _ => method.limit.as_ref().is_none_or(|limit| method.places < limit.value()),
        }
    }

    #[inline]
    fn is_hanging(&self, method: &Method) -> bool {
        method.abandoned >= ABANDONED_MIN && method.counts.running >= self.ceilings.hanging_max
    }

    /// Counts a call that has started, and returns it with the counts of its method.
    #[inline]
    fn handle_started(&mut self, run: Run) -> Run {
        let method = &mut self.methods[run.method];
        if let Some(deadline) = run.deadline {
            method.line.handle_started(run.started_at, run.waited, deadline, method.places);
        }

        method.places += usize::from(run.has_place);
        method.counts.running += 1;

        self.running += 1;
        if let Gate::Slots(slots) = method.gate {
            self.slots[slots].used += 1;
        }
        Run { concurrency: method.places as u32, returned_before: method.returned, ..run }
    }
}
