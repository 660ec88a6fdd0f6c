//! Selects the worker for an attempt.
//!
//! 1. `selection` keeps the workers that match the client's selector.
//! 2. This file finds the [`Standing`] of each, and removes those that lack the method or that `load_shedding` finds full.
//!    After a refusal, it also removes those that lack a field of the call. A routed call keeps only the first remaining worker of its key.
//! 3. The retry schedule keeps the workers with the best rank: see `crate::endpoint::rank`.
//! 4. `crate::balance` applies the zone, the subset, slow start and the strategy.
//!
//! A healthy and untried worker always has the best rank. A first attempt therefore only samples a few such workers, and a client
//! of a large cluster only lists its subset of them. `errors` explains why no worker remains.

use std::{sync::Arc, time::Instant};

use rpcnet::{Reason, Status};

use super::load_shedding::is_below_max_load;
use crate::{
    balance::PickScope,
    base::Standing,
    dispatch::{
        attempts::AttemptLog, call::Call, placement::Placement, retry::RetrySchedule,
        unknown_fields::FieldSearch,
    },
    endpoint::{Endpoint, EndpointStatus},
    registry::{Snapshot, Worker},
};

/// The workers as one call sees them after its attempts so far.
pub(crate) struct Route<'a> {
    pub(super) call: &'a Call<'a>,
    pub(super) schedule: &'a RetrySchedule,
    pub(super) log: &'a AttemptLog,
    /// Whether a full worker has refused the current attempt.
    pub(super) is_searching: bool,
    /// `Some` for a retry.
    pub(super) last_failure: Option<&'a Status>,
}

/// The workers that can get the next attempt of a call.
#[derive(Default)]
pub(super) struct AvailableWorkers<'a> {
    pub(super) workers: Vec<&'a Worker>,
    pub(super) statuses: Vec<EndpointStatus>,
    is_subset: bool,
    /// Whether the call is keyed, and its workers are not known to share a store. Otherwise it is balanced like any other.
    pub(super) needs_handover: bool,
}

impl AvailableWorkers<'_> {
    fn retain(&mut self, keeps: impl Fn(&EndpointStatus) -> bool) {
        let mut statuses = self.statuses.iter();
        self.workers.retain(|_| statuses.next().is_some_and(&keeps));
        self.statuses.retain(keeps);
    }
}

/// Why none of the matching workers can get a call.
pub(super) enum Unavailable {
    /// All workers that are not ejected have reached `load_max`.
    Busy { worker_count: usize, ejected_count: usize },
    /// All workers have rejected the method as unknown.
    MissingMethod,
    /// Each worker lacks a field of the call, or cannot be reached. Contains the last refusal.
    UnknownField(Status),
}

impl Route<'_> {
    /// Selects a healthy worker in constant time for a call that starts now. Returns `None` if the call needs a list of workers.
    pub(super) fn pick_first_worker<'w>(
        &self,
        now: Instant,
        snapshot: &'w Arc<Snapshot>,
        burst_length: u32,
    ) -> Option<&'w Worker> {
        if !self.schedule.can_start_first_attempt(now) || !self.can_sample(now, snapshot) {
            return None;
        }
        let is_suitable = |worker: &Worker| self.is_suitable(now, worker);
        self.call.shared.selection.pick_by_sampling(
            now,
            snapshot,
            self.call.request,
            burst_length,
            is_suitable,
        )
    }

    /// Returns until when the call waits for a list of workers that is loading, or `None` if the known workers are sufficient.
    ///
    /// A key must select the same worker as in other clients, and a method that all known workers lack may exist on others.
    #[cold]
    pub(super) fn wait_for_loading(
        &self,
        now: Instant,
        snapshot: &Arc<Snapshot>,
        is_new: bool,
    ) -> Option<Instant> {
        let selects_by_key = is_new && self.call.affinity_key().is_some();
        let lacks_method =
            || matches!(self.available_workers(now, snapshot), Err(Unavailable::MissingMethod));

        // A lookup that hangs must leave time for the call.
        let until = self.call.started_at + (self.call.timeout() / 2).min(self.call.policy.ready_timeout);

        // Without any worker, the schedule waits.
        let must_wait = now < until && !snapshot.workers.is_empty() && (selects_by_key || lacks_method());
        must_wait.then_some(until)
    }

    /// Returns the owner of a new request id if it is healthy and has its own records. The list of workers would have the same result.
    pub(super) fn pick_healthy_owner<'w>(
        &self,
        now: Instant,
        snapshot: &'w Arc<Snapshot>,
    ) -> Option<&'w Worker> {
        let call = self.call;
        let is_new = self.schedule.can_start_first_attempt(now) && self.schedule.pinned_to().is_none();
        if !is_new || !matches!(call.placement(), Placement::ById(_)) || call.policy.affinity.is_some() {
            return None;
        }

        call.shared.selection.follow(now, snapshot);
        call.owner(snapshot).filter(|owner| {
            !owner.is_draining()
                && owner.endpoint().shared_store().is_none()
                && !owner.endpoint().health().is_failing(now, call.health_key())
                && self.is_suitable(now, owner)
        })
    }

    fn can_sample(&self, now: Instant, snapshot: &Arc<Snapshot>) -> bool {
        let Call { shared, request, .. } = self.call;
        match self.call.placement() {
            Placement::Balanced => self.scope() == PickScope::Sample,
            Placement::ByRoute(_) => false,
            Placement::ById(_) => {
                shared.registry.balancer().scope(true) == PickScope::Sample
                    && !self.is_bound()
                    && shared.selection.common_store(now, snapshot, request).is_some()
            }
        }
    }

    fn scope(&self) -> PickScope {
        match self.call.placement() {
            Placement::Balanced => {
                self.call.shared.registry.balancer().scope(self.call.policy.affinity.is_some())
            }
            // All clients must select the same worker for a request id or a route.
            Placement::ById(_) | Placement::ByRoute(_) => PickScope::All,
        }
    }

    /// Returns the status of a worker for this call.
    #[inline]
    fn status(&self, now: Instant, worker: &Worker) -> EndpointStatus {
        let (call, endpoint) = (self.call, worker.endpoint());
        let is_routed = call.placement().is_routed();
        let status = if is_routed {
            self.route_status(now, worker)
        } else {
            worker.endpoint_status(now, Some(call.health_key()))
        };
        let is_keyed = call.is_keyed();
        let diverts = || endpoint.health().diverts((now, call.random), call.health_key(), || call.affinity());

        let service = match status.service {
            _ if !worker.may_serve(&call.request.name) => Standing::LacksService,
            _ if endpoint.lacks_method(call.request.method) => Standing::LacksMethod,
            standing if is_routed => standing,
            _ if is_keyed && !call.can_move_keyed_call() => Standing::Healthy,
            // A keyed call would ignore anything less.
            Standing::NotReady if is_keyed => Standing::Ejected,
            // A worker in slow start is better than a queue.
            Standing::Healthy if diverts() && !self.is_searching => Standing::Diverted,
            standing => standing,
        };
        EndpointStatus { service, ..status }
    }

    /// Adds the findings of this call to the status. A list does not show a drain, and a backoff can end before the next attempt.
    fn route_status(&self, now: Instant, worker: &Worker) -> EndpointStatus {
        let is_gone = |status: &Status| {
            status.reason() == Reason::Draining || worker.endpoint().last_connect_error().is_some()
        };

        let mut status = worker.route_status(now);
        if self.log.failures().any(|(id, failure)| id == worker.id && is_gone(failure)) {
            status.connection = Standing::Unreachable;
        }

        // A worker that has just become silent can be paused, and connected clients wait for it. The call keeps time for another one.
        if status.is_disconnected()
            && worker
                .endpoint()
                .silent_since()
                .is_some_and(|since| now - since < self.call.policy.ready_timeout)
            && now - self.call.started_at < self.call.time_left(now)
        {
            status.connection = Standing::Healthy;
        }
        status
    }

    /// Keeps the first worker of the key among those with the best standing, and the one that may have run a keyed call. If no worker
    /// is reachable, the call tries them all.
    fn keep_worker_of_key(&self, key: u64, available: &mut AvailableWorkers<'_>) {
        let reachable =
            available.workers.iter().zip(&available.statuses).filter(|(_, status)| !status.is_disconnected());
        let owner =
            reachable.min_by_key(|(worker, status)| (status.service, worker.endpoint().route_order(key)));

        if let Some((_, &owner)) = owner {
            available.retain(|status| *status == owner || Some(status.instance) == self.schedule.pinned_to());
        }
    }

    /// Returns whether the worker passes all filters and has the best possible rank.
    fn is_suitable(&self, now: Instant, worker: &Worker) -> bool {
        self.has_room(worker)
            && !self.schedule.has_tried(worker.instance())
            && self.status(now, worker).is_healthy()
    }

    fn has_room(&self, worker: &Worker) -> bool {
        self.call
            .policy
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
        let (selection, worker_at) = (&self.call.shared.selection, |index: &usize| &snapshot.workers[*index]);
        let is_suitable = |worker: &Worker| self.is_suitable(now, worker);
        let with_statuses = |workers: Vec<&'w Worker>, is_subset| {
            let statuses: Vec<_> = workers.iter().map(|worker| self.status(now, worker)).collect();
            let needs_handover = self.call.is_keyed() && !share_store(&workers, &statuses);
            AvailableWorkers { workers, statuses, is_subset, needs_handover }
        };

        if let Some(worker) = self.worker_of_port(snapshot) {
            return self.remove_refusing(now, with_statuses(vec![worker], false));
        }
        if self.scope() != PickScope::All
            && self.log.field_search.is_none()
            && let Some(subset) =
                selection.subset_indexes(now, snapshot, self.call.request.method, is_suitable)
        {
            return Ok(with_statuses(subset.iter().map(worker_at).collect(), true));
        }

        let matching = selection.matching_indexes(now, snapshot);
        let workers = matching.iter().map(worker_at).chain(self.draining_owner(snapshot));
        let mut available = with_statuses(workers.collect(), false);

        // The call waits for a worker with its service, as for one that matches the selector.
        if available.statuses.iter().map(|status| status.service).min() == Some(Standing::LacksMethod) {
            return Err(Unavailable::MissingMethod);
        }
        available.retain(|status| status.service < Standing::LacksMethod);
        let mut available = self.remove_refusing(now, available)?;

        match self.call.placement() {
            Placement::Balanced => {}
            Placement::ByRoute(key) => self.keep_worker_of_key(key, &mut available),
            Placement::ById(_) => self.ignore_suspicion(now, &mut available),
        }
        self.apply_load_max(available)
    }

    /// Removes the workers that lack a field of the call. Returns an error if the call has tried all others in vain: a wait for their
    /// connections would only delay the error of a wrong call.
    fn remove_refusing<'w>(
        &self,
        now: Instant,
        mut available: AvailableWorkers<'w>,
    ) -> Result<AvailableWorkers<'w>, Unavailable> {
        let Some(search) = &self.log.field_search else { return Ok(available) };
        let method = &self.call.request.name;
        let processes = self
            .call
            .with_record(now, |record| record.unknown_fields.refusing_processes(method, &search.error));
        if processes.is_none() && search.refusing.len() >= FieldSearch::UNREMEMBERED_REFUSALS_MAX {
            return Err(Unavailable::UnknownField(search.error.clone()));
        }

        let processes = processes.unwrap_or_default();
        let is_pinned = |instance| self.schedule.pinned_to() == Some(instance);

        let mut refusing = search.refusing.clone();
        for worker in &available.workers {
            if worker.endpoint().connected_process().is_some_and(|process| processes.contains(&process)) {
                refusing.insert(worker.instance());
            }
        }
        available.retain(|status| is_pinned(status.instance) || !refusing.contains(&status.instance));

        let is_exhausted = |status: &EndpointStatus| {
            !is_pinned(status.instance) && self.schedule.is_unreachable(status.instance)
        };
        if available.statuses.iter().all(is_exhausted) {
            return Err(Unavailable::UnknownField(search.error.clone()));
        }
        Ok(available)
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
        if self.call.policy.load_max.is_none() {
            return Ok(available);
        }
        let AvailableWorkers { workers, statuses, .. } = &available;
        let (with_room, their_statuses): (Vec<&Worker>, Vec<EndpointStatus>) =
            workers.iter().zip(statuses).filter(|(worker, _)| self.has_room(worker)).unzip();
        let ejected_count = statuses.iter().filter(|status| !status.is_available()).count();
        if ejected_count < workers.len() && !their_statuses.iter().any(|status| status.is_available()) {
            return Err(Unavailable::Busy { worker_count: workers.len(), ejected_count });
        }
        if !self.call.is_keyed() {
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
        if let Some(owner) = self.pick_owner(available, indexes) {
            if self.call.policy.affinity.is_some() {
                self.call
                    .shared
                    .methods
                    .warn_of_ignored_affinity("the request id or the route selects the worker");
            }
            return Arc::clone(available.workers[owner].endpoint());
        }

        let candidates: Vec<_> = indexes
            .iter()
            .map(|index| available.workers[*index].candidate(now).for_call(self.call.request))
            .collect();

        let picker = &mut self.call.shared.selection.lock().picker;
        let picked = if available.is_subset {
            picker.pick_in_subset(&candidates)
        } else {
            picker.pick(&candidates, self.call.affinity_key())
        };
        Arc::clone(available.workers[indexes[picked]].endpoint())
    }

    /// Returns whether the call is keyed and must stay with one worker.
    #[inline]
    pub(super) fn is_bound(&self) -> bool {
        self.call.is_keyed() && (self.schedule.pinned_to().is_some() || !self.call.can_move_keyed_call())
    }

    /// Keeps a keyed call with a worker that is suspected or paused, unless it is new and all workers are known to share a store.
    ///
    /// A new call also leaves such a worker if its calls fail. Unlike a silent one, it replies to the query of the handover.
    fn ignore_suspicion(&self, now: Instant, available: &mut AvailableWorkers<'_>) {
        let applies = available.statuses.iter().any(|status| *status != status.for_keyed_call());

        if applies && (self.is_bound() || available.needs_handover) {
            for (status, worker) in available.statuses.iter_mut().zip(&available.workers) {
                let leaves =
                    !self.is_bound() && worker.endpoint().health().is_failing(now, self.call.health_key());
                let keyed = status.for_keyed_call();
                *status = if leaves { EndpointStatus { service: status.service, ..keyed } } else { keyed };
            }
        }
    }

    /// Returns the process that may have run the call, if it is draining. It gets no new calls, but returns its earlier results.
    fn draining_owner<'w>(&self, snapshot: &'w Snapshot) -> Option<&'w Worker> {
        let pinned = self.schedule.pinned_to()?;
        snapshot.workers.iter().find(|worker| worker.instance() == pinned && worker.is_draining())
    }

    /// Returns the worker of this process if another one has left the call to it. It accepts calls in the notice of its drain too.
    fn worker_of_port<'w>(&self, snapshot: &'w Snapshot) -> Option<&'w Worker> {
        self.call.request.request_id.filter(|_| self.log.runs_at_port)?;

        let own_id = self.call.shared.registry.balancer().own_node?;
        snapshot.workers.iter().find(|worker| worker.id == own_id)
    }

    /// Returns the one of these indexes that the request id or the route selects, or `None` if the strategy decides.
    fn pick_owner(&self, available: &AvailableWorkers<'_>, indexes: &[usize]) -> Option<usize> {
        let placement = Some(self.call.placement())
            .filter(|placement| placement.is_routed() || available.needs_handover)?;
        indexes.iter().copied().min_by_key(|index| placement.rank(available.workers[*index].endpoint()))
    }

    /// Returns whether the call can go to a healthy and untried worker that is not overloaded.
    pub(super) fn can_avoid_overload(&self, now: Instant) -> bool {
        if self.is_bound() {
            return false;
        }

        let snapshot = self.call.shared.registry.snapshot();
        let Ok(available) = self.available_workers(now, &snapshot) else { return false };

        let is_next = |index: &usize| {
            let status = available.statuses[*index];
            status.is_healthy() && !self.schedule.has_tried(status.instance)
        };
        let mut indexes: Vec<_> = (0..available.workers.len()).filter(is_next).collect();

        // A retry goes to the next worker of its request id. A new call can still reach each of them.
        if self.last_failure.is_some() && available.needs_handover {
            indexes = Vec::from_iter(self.pick_owner(&available, &indexes));
        }
        !self.without_overloaded(now, &available, &indexes).is_empty()
    }

    /// Removes the overloaded workers from the candidates of a retry, unless none would remain.
    pub(super) fn avoid_overload(
        &self,
        now: Instant,
        available: &AvailableWorkers<'_>,
        indexes: Vec<usize>,
    ) -> Vec<usize> {
        if self.last_failure.is_none() || available.needs_handover {
            return indexes;
        }

        let remaining = self.without_overloaded(now, available, &indexes);
        if remaining.is_empty() { indexes } else { remaining }
    }

    /// Returns those of these workers that get calls and are not overloaded.
    fn without_overloaded(
        &self,
        now: Instant,
        available: &AvailableWorkers<'_>,
        indexes: &[usize],
    ) -> Vec<usize> {
        let mut indexes = indexes.to_vec();
        indexes.retain(|index| available.workers[*index].candidate(now).weight() > 0);

        let flow = self.call.request.flow();
        self.call.with_record(now, |record| {
            indexes.retain(|index| !record.pressure.is_overloaded(available.statuses[*index].instance, flow));
        });
        indexes
    }
}

/// Returns whether the reachable workers with the method are known to share a store.
///
/// A call to another worker than the owner would wait for each worker before it whose store is unknown.
fn share_store(workers: &[&Worker], statuses: &[EndpointStatus]) -> bool {
    let reachable =
        workers.iter().zip(statuses).filter(|(_, status)| status.standing() < Standing::Unreachable);
    let mut stores = reachable.map(|(worker, _)| worker.endpoint().shared_store());
    stores.next().flatten().is_some_and(|first| stores.all(|other| other == Some(first)))
}
