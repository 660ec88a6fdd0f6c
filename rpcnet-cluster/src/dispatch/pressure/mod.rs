//! A client's memory of the full and overloaded workers of one method. The throttle, retries, hedges and searches read it.
//!
//! The throttle and the retry budget limit an overload of all workers, and must not keep calls from a worker with room. Otherwise the
//! first worker that sheds load would reject the excess of all, and calls would wait for seconds at the others.

mod search_budget;
mod throttle;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

pub(super) use self::search_budget::{SearchBudget, TRIES_RANGE};
use self::throttle::{Flow, Throttle};
use crate::base::Instance;

/// The recent refusals and rejections of one method.
#[derive(Debug)]
pub(super) struct Pressure {
    workers: BTreeMap<Instance, Overload>,
    pub(super) throttle: Throttle,
    pub(super) searches: SearchBudget,
}

/// The overload of one worker. It counts responses, because a time would be too short for long calls.
#[derive(Debug, Default)]
struct Overload {
    /// For how many more responses it lasts.
    responses_left: u8,
    /// The last rejected calls. The worker can have room for a quiet flow beside theirs.
    rejections: VecDeque<Rejection>,
}

#[derive(Debug)]
struct Rejection {
    flow: Flow,
    /// Whether none of the rejections before it had this flow.
    is_new: bool,
}

impl Overload {
    /// A worker that rejects this many new flows has no room for a further one either. Each of them has had its retries for free.
    const NEW_FLOWS_MAX: usize = Pressure::REJECTIONS_MAX / 4;

    fn has_rejected(&self, flow: Flow) -> bool {
        self.rejections.iter().any(|rejection| rejection.flow == flow)
    }

    fn applies_to(&self, flow: Flow) -> bool {
        let new = self.rejections.iter().filter(|rejection| rejection.is_new && rejection.flow.0 >= flow.0);
        self.has_rejected(flow) || new.count() >= Self::NEW_FLOWS_MAX
    }
}

impl Pressure {
    const RESPONSES: u8 = 32;
    /// A worker that leaves never responds again.
    const WORKERS_MAX: usize = 1_024;
    const REJECTIONS_MAX: usize = 512;

    pub(super) fn new(now: Instant) -> Self {
        Self { workers: BTreeMap::new(), throttle: Throttle::new(now), searches: SearchBudget::new(now) }
    }

    /// Records that a worker has rejected a call as overloaded.
    pub(super) fn handle_rejected(&mut self, now: Instant, worker: Instance, flow: Flow) {
        self.throttle.handle_rejected(now, flow);

        if self.workers.len() >= Self::WORKERS_MAX && !self.workers.contains_key(&worker) {
            self.workers.clear();
        }

        let overload = self.workers.entry(worker).or_default();
        overload.responses_left = Self::RESPONSES;

        let is_new = !overload.has_rejected(flow);
        overload.rejections.truncate(Self::REJECTIONS_MAX - 1);
        overload.rejections.push_front(Rejection { flow, is_new });
    }

    #[inline]
    pub(super) fn handle_responded(&mut self, now: Instant, worker: Instance) {
        self.throttle.handle_ended(now, false);

        match self.workers.get_mut(&worker) {
            Some(Overload { responses_left: 1, .. }) => _ = self.workers.remove(&worker),
            Some(overload) => overload.responses_left -= 1,
            None => {}
        }
    }

    pub(super) fn is_overloaded(&self, worker: Instance, flow: Flow) -> bool {
        self.workers.get(&worker).is_some_and(|overload| overload.applies_to(flow))
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::Priority;

    use super::*;
    use crate::registry::testing::node;

    #[test]
    fn a_worker_is_overloaded_only_for_the_flows_that_it_keeps_rejecting() {
        let (mut workers, worker) = (Pressure::new(Instant::now()), Instance::from(&node(1, 1)));
        let flow = |origin| (Priority::Normal, origin);

        workers.handle_rejected(Instant::now(), worker, flow(1_000));
        (0..600).for_each(|number| workers.handle_rejected(Instant::now(), worker, flow(number % 100)));
        assert_eq!(
            [0, 99, 1_000].map(|origin| workers.is_overloaded(worker, flow(origin))),
            [true, true, false]
        );
    }

    #[test]
    fn a_worker_that_rejects_ever_new_flows_is_overloaded_for_all_up_to_their_priority() {
        let (mut workers, worker) = (Pressure::new(Instant::now()), Instance::from(&node(1, 1)));
        (1..600)
            .for_each(|origin| workers.handle_rejected(Instant::now(), worker, (Priority::Normal, origin)));

        let priorities = [Priority::Low, Priority::Normal, Priority::High];
        assert_eq!(
            priorities.map(|priority| workers.is_overloaded(worker, (priority, 0))),
            [true, true, false]
        );
    }
}
