//! Selects the worker for an attempt.
//!
//! 1. `selection` keeps the workers that match the client's selector.
//! 2. This file removes those that lack the method, and those that `load_shedding` finds full.
//! 3. The retry schedule keeps the workers with the best rank: see `crate::endpoint::rank`.
//! 4. `crate::balance` applies the zone, the subset, slow start and the strategy.
//!
//! A healthy and untried worker always has the best rank. A first attempt therefore only samples a few such workers, and a client
//! of a large cluster only lists its subset of them. `errors` explains why no worker remains.

mod errors;
mod load_shedding;
mod selection;

use std::{sync::Arc, time::Instant};

use rpcnet::Idempotency;

use self::load_shedding::is_below_max_load;
use super::resilient_call::ResilientCall;
use crate::{
    balance::{PickScope, hash_key},
    endpoint::{Endpoint, EndpointStatus},
    registry::{Snapshot, Worker},
};

pub(super) use selection::WorkerSelection;

/// The workers that can get the next attempt of a call.
#[derive(Default)]
pub(super) struct AvailableWorkers<'a> {
    pub(super) workers: Vec<&'a Worker>,
    pub(super) statuses: Vec<EndpointStatus>,
    is_subset: bool,
}

/// Why none of the matching workers can get a call.
pub(super) enum Unavailable {
    /// All workers that are not ejected have reached `load_max`.
    Busy { worker_count: usize, ejected_count: usize },
    /// All workers have rejected the method as unknown.
    MissingMethod,
}

impl ResilientCall<'_> {
    /// Selects a healthy worker in constant time for a call that starts now. Returns `None` if the call needs a list of workers.
    pub(super) fn pick_first_worker<'w>(
        &self,
        now: Instant,
        snapshot: &'w Arc<Snapshot>,
    ) -> Option<&'w Worker> {
        if !self.schedule.can_start_first_attempt(now) || self.scope() != PickScope::Sample {
            return None;
        }
        let is_suitable = |worker: &Worker| self.is_suitable(now, worker);
        self.shared.selection.pick_by_sampling(
            now,
            snapshot,
            self.request.streaming,
            self.burst_length,
            is_suitable,
        )
    }

    fn scope(&self) -> PickScope {
        match self.request.request_id {
            // All clients must select the same worker for a request id.
            Some(_) => PickScope::All,
            None => self.shared.registry.balancer().scope(self.policy.affinity.is_some()),
        }
    }

    /// Returns the status of a worker for this call.
    #[inline]
    fn status(&self, now: Instant, worker: &Worker) -> EndpointStatus {
        let mut status = worker.endpoint_status(now, Some(self.health_key()));

        // A worker in slow start is better than a queue.
        let affinity = || self.policy.affinity.filter(|_| self.shared.registry.balancer().uses_keys());
        status.suspected |=
            worker.endpoint().health().diverts((now, fastrand::f64), self.health_key(), affinity)
                && !self.room.is_searching();

        if self.request.idempotency == Idempotency::Keyed {
            self.keyed_status(worker, status)
        } else {
            status
        }
    }

    /// Returns whether the worker passes all filters and has the best possible rank.
    fn is_suitable(&self, now: Instant, worker: &Worker) -> bool {
        worker.may_serve(&self.request.name)
            && self.may_have_method(worker)
            && self.has_room(worker)
            && !self.schedule.has_tried(worker.instance())
            && self.status(now, worker).is_healthy()
    }

    fn may_have_method(&self, worker: &Worker) -> bool {
        !worker.endpoint().lacks_method(self.request.method)
    }

    fn has_room(&self, worker: &Worker) -> bool {
        self.policy
            .load_max
            .is_none_or(|load_max| is_below_max_load(worker.in_flight(), worker.capacity, load_max))
    }

    /// Returns the workers that may have the method and are below `load_max`. In a large cluster, returns a subset of those that
    /// are healthy and untried, if there are any.
    pub(super) fn available_workers<'w>(
        &self,
        now: Instant,
        snapshot: &'w Arc<Snapshot>,
    ) -> Result<AvailableWorkers<'w>, Unavailable> {
        let (selection, worker_at) = (&self.shared.selection, |index: &usize| &snapshot.workers[*index]);
        let is_suitable = |worker: &Worker| self.is_suitable(now, worker);
        let with_statuses = |workers: Vec<&'w Worker>, is_subset| {
            let statuses = workers.iter().map(|worker| self.status(now, worker)).collect();
            AvailableWorkers { workers, statuses, is_subset }
        };

        if let Some(worker) = self.worker_of_port(snapshot) {
            return Ok(with_statuses(vec![worker], false));
        }
        if self.scope() != PickScope::All
            && let Some(subset) = selection.subset_indexes(now, snapshot, is_suitable)
        {
            return Ok(with_statuses(subset.iter().map(worker_at).collect(), true));
        }

        let matching = selection.matching_indexes(now, snapshot);
        let mut workers: Vec<_> = matching.iter().map(worker_at).collect();
        // The call waits for a worker with its service, as for one that matches the selector.
        workers.retain(|worker| worker.may_serve(&self.request.name));
        let has_service = !workers.is_empty();
        workers.retain(|worker| self.may_have_method(worker));
        if workers.is_empty() && has_service {
            return Err(Unavailable::MissingMethod);
        }

        workers.extend(self.draining_owner(snapshot));
        let mut available = with_statuses(workers, false);
        self.ignore_suspicion_if_keyed(&mut available);
        self.apply_load_max(available)
    }

    /// Removes the workers that have reached `load_max`. Returns an error if at least one worker is not ejected and all such
    /// workers have reached it.
    ///
    /// A keyed call keeps all workers if any of them is below `load_max`, because only one worker may know the result of its
    /// earlier attempt.
    fn apply_load_max<'w>(
        &self,
        mut available: AvailableWorkers<'w>,
    ) -> Result<AvailableWorkers<'w>, Unavailable> {
        if self.policy.load_max.is_none() {
            return Ok(available);
        }
        let AvailableWorkers { workers, statuses, .. } = &available;
        let (with_room, their_statuses): (Vec<&Worker>, Vec<EndpointStatus>) =
            workers.iter().zip(statuses).filter(|(worker, _)| self.has_room(worker)).unzip();
        let ejected_count = statuses.iter().filter(|status| !status.is_available()).count();
        if ejected_count < workers.len() && !their_statuses.iter().any(|status| status.is_available()) {
            return Err(Unavailable::Busy { worker_count: workers.len(), ejected_count });
        }
        if self.request.idempotency != Idempotency::Keyed {
            (available.workers, available.statuses) = (with_room, their_statuses);
        }
        Ok(available)
    }

    /// Selects one of the available workers with these indexes.
    pub(super) fn pick_endpoint(
        &self,
        now: Instant,
        available: &AvailableWorkers<'_>,
        indexes: &[usize],
    ) -> Arc<Endpoint> {
        let candidates: Vec<_> = indexes
            .iter()
            .map(|index| available.workers[*index].candidate(now).for_call(self.request.streaming))
            .collect();

        let owner = self.needs_handover(available).then(|| self.pick_owner(&candidates)).flatten();
        let picked = owner.unwrap_or_else(|| {
            let picker = &mut self.shared.selection.lock().picker;
            if available.is_subset {
                picker.pick_in_subset(&candidates)
            } else {
                picker.pick(&candidates, self.affinity_key())
            }
        });
        Arc::clone(available.workers[indexes[picked]].endpoint())
    }

    /// Returns the key for load balancing: that of the client, or the hash of the request id.
    pub(super) fn affinity_key(&self) -> Option<u64> {
        match (self.policy.affinity, self.request.request_id) {
            (Some(key), _) => Some(key),
            (None, Some(id)) => Some(hash_key(id.as_bytes())),
            (None, None) => None,
        }
    }
}
