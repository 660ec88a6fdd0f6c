//! Takes a call to a worker that has room for it.
//!
//! The counts of one client say little if there are many clients. An attempt therefore first asks not to wait. A full worker refuses
//! it at once and reports its expected wait, and the call tries others. It then waits at the best one, for a limited time, after which
//! it searches again and keeps its place. It can so use a worker that has become free or has joined.
//!
//! A refusal does not use an attempt or the retry budget, and does not count for ejection or the throttle.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{Status, private::WaitLimit};

use super::{
    resilient_call::ResilientCall,
    retry::{Parallel, RetryDecision},
    select::AvailableWorkers,
    verdict::{Cost, Verdict},
};
use crate::{
    base::{Instance, is_majority},
    endpoint::Endpoint,
    registry::{Snapshot, Worker},
};

/// The largest arguments that are sent more than once to find room.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The number of workers that one search tries at least and at most. In between, it ends when it has taken half of the expected wait.
const TRIES_RANGE: (usize, usize) = (2, 16);

/// The shortest and the longest wait between two searches. In between, it is the expected wait, or the time waited so far if longer.
const WAIT_RANGE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(4));

/// The shortest time that a call keeps for a further search.
const SPARE_TIME_MIN: Duration = Duration::from_millis(250);

/// The wait that is expected of a worker that was not asked.
const UNKNOWN_WAIT: Duration = Duration::from_secs(1);

/// The search of one call.
#[derive(Debug, Default)]
pub(super) struct RoomSearch {
    /// Whether the next attempt waits in the queue of its worker.
    pub(super) waits: bool,
    /// Since when the call has found only full or overloaded workers, and full connections.
    waiting_since: Option<Instant>,
    /// `None` before the first refusal, so that most calls need no memory for it.
    refused: Option<Box<Refused>>,
}

#[derive(Debug)]
struct Refused {
    search_started_at: Instant,
    /// The full workers of the current search, with their expected waits.
    full: Vec<(Instance, Duration)>,
    /// The workers that a keyed call has tried. Each move of its request id needs a handover, so it tries none twice.
    visited: Vec<Instance>,
    /// The shortest of the waits in `full`.
    expected_wait: Duration,
    /// Whether the current search follows a wait.
    has_waited: bool,
    /// The cost of the refusals of the current search.
    debt: u32,
    /// The worker of the last attempt, if that was refused.
    last_full: Option<Instance>,
}

/// Limits the searches of a method that find no room. During an overload of all workers, they would only multiply the messages.
#[derive(Debug)]
pub(super) struct SearchBudget {
    first: Debt,
    /// The searches after a wait. Thousands of waiting calls must not take the first search from a new one.
    repeated: Debt,
}

/// The recent refusals of searches that have found no room.
#[derive(Debug, Clone, Copy)]
struct Debt {
    refusals: f64,
    updated_at: Instant,
}

impl SearchBudget {
    /// Returns the number of refusals that one counts as. After a long wait at one worker, room at another is unlikely.
    fn cost(expected_wait: Duration) -> u32 {
        if expected_wait < Duration::from_millis(250) { 1 } else { 10 }
    }

    pub(super) fn new(now: Instant) -> Self {
        let debt = Debt { refusals: 0.0, updated_at: now };
        Self { first: debt, repeated: debt }
    }

    /// Returns whether a new call can search.
    #[inline]
    pub(super) fn permits_search(&mut self, now: Instant) -> bool {
        self.first.is_within_budget(now)
    }

    /// Returns whether a search can go on after this number of tries. A waiting call can always find a worker that has joined.
    fn permits_try(&mut self, now: Instant, has_waited: bool, tries: usize) -> bool {
        has_waited && tries < TRIES_RANGE.0 || self.debt(has_waited).is_within_budget(now)
    }

    fn debt(&mut self, has_waited: bool) -> &mut Debt {
        if has_waited { &mut self.repeated } else { &mut self.first }
    }
}

impl Debt {
    /// The useless refusals per second, and in one burst.
    const REFUSALS_MAX: f64 = 1_000.0;

    #[inline]
    fn is_within_budget(&mut self, now: Instant) -> bool {
        self.refusals < Self::REFUSALS_MAX || self.add(now, 0.0) < Self::REFUSALS_MAX
    }

    fn add(&mut self, now: Instant, refusals: f64) -> f64 {
        let forgiven = now.saturating_duration_since(self.updated_at).as_secs_f64() * Self::REFUSALS_MAX;

        self.refusals = ((self.refusals - forgiven).max(0.0) + refusals).clamp(0.0, 2.0 * Self::REFUSALS_MAX);
        self.updated_at = self.updated_at.max(now);
        self.refusals
    }
}

impl RoomSearch {
    /// Returns the worker that has refused the last attempt. The handover of a keyed call still holds there, and nowhere else.
    pub(super) fn take_last_full(&mut self) -> Option<Instance> {
        self.refused.as_mut()?.last_full.take()
    }

    pub(super) fn is_searching(&self) -> bool {
        self.refused.is_some()
    }

    /// Forgets the refusals after an attempt has failed. Its retry starts at the end of the queue, unless the attempt has only waited.
    ///
    /// A server adds the wait to the timeout of a call. If a late retry expired with its whole timeout, calls with more time would be
    /// shed. If a call that has expired in one queue looked new in the next one, it would start there, too late to finish.
    pub(super) fn handle_failure(&mut self, started_at: Instant, verdict: Verdict) {
        self.refused = None;

        if verdict.cost == Cost::AtCapacity || verdict.is_overload {
            self.waiting_since.get_or_insert(started_at);
        } else if verdict.cost != Cost::Unsent {
            self.waiting_since = None;
        }
    }

    #[inline]
    fn waited(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Returns whether the call has waited for less than half of its time, including the attempt from `started_at`.
    pub(super) fn is_early(&self, now: Instant, started_at: Instant, deadline: Instant) -> bool {
        now - self.waiting_since.unwrap_or(started_at) < deadline.saturating_duration_since(now)
    }

    /// Returns the budget of a search that has found room.
    #[inline]
    pub(super) fn handle_responded(&self, now: Instant, budget: &mut SearchBudget) {
        if let Some(refused) = self.refused.as_ref().filter(|_| !self.waits) {
            budget.debt(refused.has_waited).add(now, -f64::from(refused.debt));
        }
    }
}

impl ResilientCall<'_> {
    /// Returns how long an attempt waits at a full worker. `None` if it cannot go to another one.
    #[inline]
    pub(super) fn wait_limit(&self, now: Instant, parallel: Option<Parallel>) -> Option<WaitLimit> {
        let waited = self.room.waited(now);
        let max = match parallel {
            // A hedge that has to wait only adds load.
            Some(Parallel::Hedge) => Duration::ZERO,
            Some(Parallel::Backup { .. }) => return None,
            None if !self.can_search() => return None,
            None if self.room.waits => {
                let expected =
                    self.room.refused.as_ref().map_or(UNKNOWN_WAIT, |refused| refused.expected_wait);
                let wait = expected.max(waited).clamp(WAIT_RANGE.0, WAIT_RANGE.1);

                // The worker can hang, so the call keeps time for another one.
                let half_left = self.schedule.deadline().saturating_duration_since(now) / 2;
                if half_left < SPARE_TIME_MIN { wait } else { wait.min(half_left) }
            }
            None => Duration::ZERO,
        };
        Some(WaitLimit::new(max, waited))
    }

    #[inline]
    fn can_search(&self) -> bool {
        let has_affinity = self.policy.affinity.is_some() && self.shared.registry.balancer().uses_keys();

        self.request.arguments_len() <= PAYLOAD_BYTES_MAX
            && self.streaming.as_ref().is_none_or(|streams| !streams.has_request_stream)
            && !has_affinity
            && !self.is_bound()
    }

    /// Records that a worker has refused an attempt that started at `started_at`, because it is full.
    pub(super) fn handle_full(
        &mut self,
        now: Instant,
        started_at: Instant,
        worker: Instance,
        status: &Status,
    ) {
        let wait = status.retry_after().unwrap_or(Duration::MAX);
        let cost = SearchBudget::cost(wait);
        self.log.add_wait(now - started_at);
        self.room.waiting_since.get_or_insert(started_at);

        let refused = self.room.refused.get_or_insert_with(|| {
            let (full, visited) = (Vec::new(), Vec::new());
            Box::new(Refused {
                search_started_at: now,
                full,
                visited,
                expected_wait: Duration::MAX,
                has_waited: false,
                debt: 0,
                last_full: None,
            })
        });
        if refused.full.is_empty() {
            (refused.search_started_at, refused.expected_wait, refused.debt) = (now, Duration::MAX, 0);
            refused.has_waited = self.room.waits;
        }

        refused.last_full = Some(worker);
        refused.debt += cost;
        refused.expected_wait = refused.expected_wait.min(wait);
        refused.full.push((worker, wait));
        if self.request.request_id.is_some() && !refused.visited.contains(&worker) {
            refused.visited.push(worker);
        }

        let has_waited = refused.has_waited;
        self.with_record(now, |record| record.searches.debt(has_waited).add(now, cost.into()));
    }

    /// Selects the next worker of a running search. Returns `None` if there is none, or if the call must first wait for a worker.
    #[inline]
    pub(super) fn continue_search(
        &mut self,
        now: Instant,
        snapshot: &Arc<Snapshot>,
    ) -> Option<Arc<Endpoint>> {
        let full = std::mem::take(&mut self.room.refused.as_mut()?.full);
        if full.is_empty() {
            return None;
        }

        // A call for which the schedule selects the worker waits there.
        self.room.waits = true;
        let available = self.available_workers(now, snapshot).ok()?;
        let RetryDecision::Attempt { indexes } = self.schedule.next_decision(now, &available.statuses) else {
            return None;
        };

        let untried = self.untried_workers(now, &available, &indexes, &full);
        if !untried.is_empty() {
            self.room.waits = false;
            self.room.refused.as_mut()?.full = full;
            return Some(self.pick_endpoint(now, &available, &untried));
        }

        let index_of = |worker| available.statuses.iter().position(|status| status.instance == worker);
        let index = if self.needs_handover(&available) {
            index_of(full.last()?.0)?
        } else {
            // Among equals, the last one: the others have just refused many calls that were on their way to them.
            full.iter()
                .rev()
                .filter_map(|(worker, wait)| Some((index_of(*worker)?, *wait)))
                .min_by_key(|(_, wait)| *wait)?
                .0
        };
        Some(Arc::clone(available.workers[index].endpoint()))
    }

    /// Returns the workers that the search can try next, as indexes. `best` are those with the best rank.
    fn untried_workers(
        &self,
        now: Instant,
        available: &AvailableWorkers<'_>,
        best: &[usize],
        full: &[(Instance, Duration)],
    ) -> Vec<usize> {
        let Some(refused) = &self.room.refused else { return Vec::new() };
        let visited = if self.needs_handover(available) { &refused.visited[..] } else { &[] };
        let wait = refused.expected_wait;

        // If most workers are out, the cause is often a common check, and the few others cannot serve all calls. Their refusals would
        // use up the budget before any call has reached the rest.
        let others = || (0..available.workers.len()).filter(|index| !best.contains(index));
        let are_most_out = is_majority(available.workers.len() - best.len(), available.workers.len());

        let is_worthwhile = full.len() < TRIES_RANGE.0 || now - refused.search_started_at < wait / 2;
        if !is_worthwhile
            || full.len().max(visited.len()) >= TRIES_RANGE.1
            || !(are_most_out
                || self.with_record(now, |record| {
                    record.searches.permits_try(now, refused.has_waited, full.len())
                }))
        {
            return Vec::new();
        }

        let is_untried = |index: &usize| {
            let worker = available.workers[*index];
            let has_refused = full.iter().any(|(instance, _)| *instance == worker.instance());
            !has_refused && !visited.contains(&worker.instance()) && worker.candidate(now).weight() > 0
        };
        // A worker that fails each call at once always has room, and long calls take long to show that the others are better.
        let is_promising = |index: &usize| {
            !available.workers[*index].endpoint().health().is_failing(now, self.health_key())
                || wait >= self.schedule.deadline().saturating_duration_since(now) / 2
        };
        let untried: Vec<_> = best.iter().copied().filter(is_untried).filter(is_promising).collect();
        if !untried.is_empty() || !are_most_out {
            return untried;
        }

        others()
            .filter(is_untried)
            .filter(|index| self.is_last_resort(now, available.workers[*index], wait))
            .collect()
    }

    /// Returns whether a worker that normally gets no calls is better than this wait.
    fn is_last_resort(&self, now: Instant, worker: &Worker, wait: Duration) -> bool {
        let status = worker.endpoint_status(now, Some(self.health_key()));
        let time_left = self.schedule.deadline().saturating_duration_since(now);

        match (status.disconnected, status.ejected) {
            (true, _) => false,
            (false, true) => wait >= time_left,
            (false, false) => !worker.is_ready() && wait >= (time_left / 10).min(WAIT_RANGE.1),
        }
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::{Executed, Reason};

    use super::*;

    #[test]
    fn only_the_time_at_full_connections_and_in_queues_outlasts_a_failed_attempt() {
        let (mut search, start) = (RoomSearch::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let rejected = |reason| Verdict::of(&Status::new(reason, Executed::No, ""));
        assert_eq!(search.waited(at(1)), Duration::ZERO);

        search.handle_failure(at(1), rejected(Reason::TooManyCalls));
        search.handle_failure(at(2), rejected(Reason::Overloaded));
        search.handle_failure(at(2), rejected(Reason::Draining));
        assert_eq!(search.waited(at(3)), Duration::from_secs(2));

        search
            .handle_failure(at(3), Verdict::of(&Status::new(Reason::ConnectionLost, Executed::Unknown, "")));
        assert_eq!(search.waited(at(56)), Duration::ZERO);

        search.handle_failure(at(57), rejected(Reason::TooManyCalls));
        assert_eq!(search.waited(at(58)), Duration::from_secs(1));
    }

    #[test]
    fn waiting_calls_try_two_workers_when_their_budget_is_spent_and_leave_that_of_new_calls() {
        let now = Instant::now();
        let mut budget = SearchBudget::new(now);
        budget.debt(true).add(now, 20_000.0);

        assert_eq!([1, 2].map(|tries| budget.permits_try(now, true, tries)), [true, false]);
        assert!(budget.permits_search(now) && budget.permits_try(now, false, 15));
        assert!(budget.permits_try(now + Duration::from_secs(2), true, 15));
    }
}
