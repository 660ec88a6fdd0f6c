//! Takes a call to a worker that has room for it.
//!
//! The counts of one client say little if there are many clients. An attempt therefore first asks not to wait. A full worker refuses
//! it at once and reports its expected wait, and the call tries others. It then waits at the first one, or where the wait is clearly
//! shorter. After a limited time, it searches again and keeps its place. It can so use a worker that has become free or has joined.
//!
//! A refusal does not use an attempt or the retry budget, and does not count for ejection or the throttle.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rpcnet::{Status, workspace::WaitLimit};

use super::route::{AvailableWorkers, Route};
use crate::{
    base::{Instance, Standing, add_clamped, is_majority},
    dispatch::{
        call::Call,
        pressure::{SearchBudget, TRIES_RANGE},
        retry::Parallel,
        verdict::{Cost, Verdict},
    },
    registry::Worker,
};

/// The shortest and the longest wait between two searches. In between, it is the expected wait, or the time waited so far if longer.
const WAIT_RANGE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(4));

/// The shortest time that a call keeps for a further search.
const SPARE_TIME_MIN: Duration = Duration::from_millis(250);

/// The wait that is expected of a worker that was not asked.
const UNKNOWN_WAIT: Duration = Duration::from_secs(1);

/// The wait at a worker that would shed the call. Such a worker has few calls, but no room.
const SHED_WAIT: Duration = Duration::MAX;

/// The expected wait at any worker but the first of a search counts as longer, by itself divided by this number.
///
/// Calls that search together get the same reports. They would all move to a queue that is only slightly shorter, and one worker alone
/// would serve them.
const MOVE_COST_DIVISOR: u32 = 5;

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
    /// The workers that a keyed call has tried. Each move of its request id needs a query to all of them, so it returns to one only to
    /// wait there.
    visited: BTreeMap<Instance, Visit>,
    /// The shortest of the waits in `full`.
    expected_wait: Duration,
    /// Whether the current search follows a wait.
    has_waited: bool,
    /// The cost of the refusals of the current search.
    debt: u32,
    /// The worker of the last attempt, if that was refused.
    last_full: Option<Instance>,
}

/// The last refusal of a worker, with its expected wait.
#[derive(Debug, Clone, Copy)]
struct Visit {
    at: Instant,
    wait: Duration,
}

impl RoomSearch {
    /// Returns the worker that has refused the last attempt. The handover of a keyed call still holds there, and nowhere else.
    pub(super) fn take_last_full(&mut self) -> Option<Instance> {
        self.refused.as_mut()?.last_full.take()
    }

    pub(super) fn last_full(&self) -> Option<Instance> {
        self.refused.as_ref()?.last_full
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
            budget.add(now, refused.has_waited, -f64::from(refused.debt));
        }
    }

    /// Returns how long an attempt waits at a full worker. `None` if it cannot go to another one.
    #[inline]
    pub(super) fn wait_limit(
        &self,
        now: Instant,
        route: &Route<'_>,
        parallel: Option<Parallel>,
    ) -> Option<WaitLimit> {
        let call = route.call;
        let waited = self.waited(now);
        let wait_min = call.resend_cost();
        let max = match parallel {
            // A hedge that has to wait only adds load.
            Some(Parallel::Hedge) => Duration::ZERO,
            Some(Parallel::Backup { .. } | Parallel::Takeover { .. }) => return None,
            None if !can_search(call) || route.is_bound() => return None,
            // Sending it again would leave too little time. After a wait, it needs a limit to keep its place.
            None if !wait_min.is_zero() && wait_min > call.time_left(now) / 2 => {
                (!waited.is_zero()).then(|| call.time_left(now))?
            }
            None if self.waits => {
                let expected = self.refused.as_ref().map_or(UNKNOWN_WAIT, |refused| refused.expected_wait);
                let wait = expected.max(waited).clamp(WAIT_RANGE.0, WAIT_RANGE.1).max(wait_min);

                // The worker can hang, so the call keeps time for another one.
                let half_left = call.time_left(now) / 2;
                if half_left < SPARE_TIME_MIN { wait } else { wait.min(half_left) }
            }
            None => wait_min,
        };
        Some(WaitLimit::new(max, waited))
    }

    /// Records that a worker has refused an attempt that started at `started_at`, because it is full.
    pub(super) fn handle_full(
        &mut self,
        now: Instant,
        call: &Call<'_>,
        started_at: Instant,
        worker: Instance,
        status: &Status,
    ) {
        let wait = status.retry_after().unwrap_or(SHED_WAIT);
        let cost = SearchBudget::cost(wait);
        self.waiting_since.get_or_insert(started_at);

        let refused = self.refused.get_or_insert_with(|| {
            Box::new(Refused {
                search_started_at: now,
                full: Vec::new(),
                visited: BTreeMap::new(),
                expected_wait: Duration::MAX,
                has_waited: false,
                debt: 0,
                last_full: None,
            })
        });
        if refused.full.is_empty() {
            (refused.search_started_at, refused.expected_wait, refused.debt) = (now, Duration::MAX, 0);
            refused.has_waited = self.waits;
        }

        refused.last_full = Some(worker);
        refused.debt += cost;
        refused.expected_wait = refused.expected_wait.min(wait);
        refused.full.push((worker, wait));
        if call.is_keyed() {
            refused.visited.insert(worker, Visit { at: now, wait });
        }

        let has_waited = refused.has_waited;
        call.with_record(now, |record| record.pressure.searches.add(now, has_waited, cost.into()));
    }

    /// Returns whether a worker has refused the call since its last wait.
    pub(super) fn has_refusals(&self) -> bool {
        self.refused.as_ref().is_some_and(|refused| !refused.full.is_empty())
    }

    /// Ends the current search. The next attempt waits in the queue of its worker.
    pub(super) fn end_search(&mut self) {
        self.waits = true;
        self.refused.iter_mut().for_each(|refused| refused.full.clear());
    }

    /// Returns the index of the full worker at which the call waits.
    pub(super) fn best_queue(
        &self,
        now: Instant,
        call: &Call<'_>,
        available: &AvailableWorkers<'_>,
    ) -> Option<usize> {
        let Refused { full, visited, search_started_at, has_waited, .. } = self.refused.as_deref()?;
        let index_of = |worker| available.statuses.iter().position(|status| status.instance == worker);

        if available.needs_handover {
            let (last, wait) = *full.last()?;
            let patience = self.waited(now).min(call.time_left(now));
            let known = || visited.iter().filter_map(|(worker, visit)| Some((index_of(*worker)?, *visit)));

            // After an old report, the calls of this client show if that queue has shrunk faster.
            let calls = |index: usize| available.workers[index].in_flight().saturating_add(1);
            let wait_per_call = index_of(last).map_or(Duration::MAX, |last| wait / calls(last));
            let starts = known().map(|(index, Visit { at, wait })| {
                let reported = add_clamped(at, wait);
                let estimated = add_clamped(now, wait_per_call.saturating_mul(calls(index)));

                let is_old = at < *search_started_at && now - at > patience / 2;
                (index, if is_old && wait != SHED_WAIT { reported.min(estimated) } else { reported })
            });
            let (best, starts_at) = starts.min_by_key(|(_, at)| *at)?;

            // A move must save much, and its handover would wait for a silent worker.
            let saved = wait.saturating_sub(starts_at.saturating_duration_since(now));
            let moves = saved > wait.max(patience) / 2
                && known().all(|(index, _)| available.workers[index].endpoint().has_connection());
            return index_of(last).filter(|_| !moves).or(Some(best));
        }

        // A new call accepts the longer queue only if that takes less than half of its time. For a call that has waited, a report can be
        // too long: a worker with a very long queue ignores that the call keeps its place.
        let (first, first_wait) = *full.first()?;
        let can_stay = *has_waited || first_wait < call.time_left(now) / 2;

        let waits = full.iter().filter_map(|(worker, wait)| {
            let move_cost =
                if can_stay && *worker != first { *wait / MOVE_COST_DIVISOR } else { Duration::ZERO };
            Some((index_of(*worker)?, wait.saturating_add(move_cost)))
        });

        // Among equal costs, the last one: the others have just refused many calls that were on their way to them.
        waits.rev().min_by_key(|(_, wait)| *wait).map(|(index, _)| index)
    }

    /// Returns the workers that the search can try next, as indexes. `best` are those with the best rank.
    pub(super) fn untried_workers(
        &self,
        now: Instant,
        route: &Route<'_>,
        available: &AvailableWorkers<'_>,
        best: &[usize],
    ) -> Vec<usize> {
        let call = route.call;
        let Some(refused) = &self.refused else { return Vec::new() };
        let visited = if available.needs_handover { &refused.visited } else { &BTreeMap::new() };
        let (full, wait) = (&refused.full, refused.expected_wait);

        // If most workers are out, the cause is often a common check, and the few others cannot serve all calls. Their refusals would
        // use up the budget before any call has reached the rest.
        let others = || (0..available.workers.len()).filter(|index| !best.contains(index));
        let are_most_out = is_majority(available.workers.len() - best.len(), available.workers.len());

        let is_worthwhile = full.len() < TRIES_RANGE.0 || now - refused.search_started_at < wait / 2;
        if !is_worthwhile
            || full.len().max(visited.len()) >= TRIES_RANGE.1
            || !(are_most_out
                || call.with_record(now, |record| {
                    record.pressure.searches.permits_try(now, refused.has_waited, full.len())
                }))
        {
            return Vec::new();
        }

        let is_untried = |index: &usize| {
            let worker = available.workers[*index];
            let has_refused = full.iter().any(|(instance, _)| *instance == worker.instance());
            !has_refused && !visited.contains_key(&worker.instance()) && worker.candidate(now).weight() > 0
        };
        // A worker that fails each call at once always has room, and long calls take long to show that the others are better.
        let is_promising = |index: &usize| {
            !available.workers[*index].endpoint().health().is_failing(now, call.health_key())
                || wait >= call.time_left(now) / 2
        };
        let untried: Vec<_> = best.iter().copied().filter(is_untried).filter(is_promising).collect();
        if !untried.is_empty() || !are_most_out {
            return untried;
        }

        others()
            .filter(is_untried)
            .filter(|index| is_last_resort(now, call, available.workers[*index], wait, self.waited(now)))
            .collect()
    }
}

#[inline]
fn can_search(call: &Call<'_>) -> bool {
    call.streaming.as_ref().is_none_or(|streams| !streams.has_request_stream) && call.affinity().is_none()
}

/// Returns whether a worker that normally gets no calls is better than a further `wait`.
fn is_last_resort(now: Instant, call: &Call<'_>, worker: &Worker, wait: Duration, waited: Duration) -> bool {
    /// A call keeps this part of its past wait for its run, whose duration the client does not know. In an overload, the queue would
    /// otherwise grow until each call starts too late.
    const RUN_TIME_DIVISOR: u32 = 10;

    let status = worker.endpoint_status(now, Some(call.health_key()));
    let time_left = call.time_left(now);

    match status.standing() {
        Standing::Ejected => wait >= time_left.saturating_sub(waited / RUN_TIME_DIVISOR),
        Standing::NotReady => wait >= (time_left / 10).min(WAIT_RANGE.1),
        _ => false,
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
}
