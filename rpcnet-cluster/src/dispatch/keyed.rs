//! The rules that select the worker of a keyed call, and the record of where its request id was sent.

use std::time::Instant;

use rpcnet::{Executed, Idempotency, PriorAttempt, Request, private::runs_at_port};

use super::{resilient_call::ResilientCall, resilient_client::ClientShared, select::AvailableWorkers};
use crate::{
    balance::{Candidate, pick_by_request_id},
    base::Instance,
    endpoint::EndpointStatus,
    registry::{Snapshot, Worker},
};

/// Returns the process that got the first call with this request id. `None` for a new request id, and for a call without one.
#[inline]
pub(super) fn first_target(shared: &ClientShared, request: &Request) -> Option<Instance> {
    shared.request_ids.first_target(request.tracking_id()?)
}

impl ResilientCall<'_> {
    /// Returns whether a keyed call may go to another worker than the owner of its request id.
    pub(super) fn can_move_keyed_call(&self) -> bool {
        // Only the owner of a request id can have the record of an attempt from another process.
        self.request.options.get_first_sent_at().is_none()
            && self.shared.registry.balancer().ejection.moves_keyed_calls
    }

    /// Returns whether the call is keyed and must stay with one worker.
    #[inline]
    pub(super) fn is_bound(&self) -> bool {
        self.request.request_id.is_some()
            && (self.schedule.pinned_to().is_some() || !self.can_move_keyed_call())
    }

    /// Returns the status of a worker for a keyed call, given its status for other calls.
    pub(super) fn keyed_status(&self, worker: &Worker, status: EndpointStatus) -> EndpointStatus {
        let ejected = self.can_move_keyed_call() && (status.ejected || !worker.is_ready());
        EndpointStatus { ejected, ..status }
    }

    /// Keeps a keyed call with a worker that is suspected or paused, unless it is new and all workers are known to share a store.
    pub(super) fn ignore_suspicion_if_keyed(&self, available: &mut AvailableWorkers<'_>) {
        let applies = self.request.idempotency == Idempotency::Keyed
            && available.statuses.iter().any(|status| *status != status.for_keyed_call());

        if applies && (self.is_bound() || self.needs_handover(available)) {
            available.statuses.iter_mut().for_each(|status| *status = status.for_keyed_call());
        }
    }

    /// Returns the process that may have run the call, if it is draining. It gets no new calls, but returns its earlier results.
    pub(super) fn draining_owner<'w>(&self, snapshot: &'w Snapshot) -> Option<&'w Worker> {
        let pinned = self.schedule.pinned_to()?;
        snapshot.workers.iter().find(|worker| worker.instance() == pinned && worker.is_draining())
    }

    /// Returns the worker of this process if another one has left the call to it. It accepts calls in the notice of its drain too.
    pub(super) fn worker_of_port<'w>(&self, snapshot: &'w Snapshot) -> Option<&'w Worker> {
        self.request.request_id?;
        self.log.failures().find(|(_, status)| runs_at_port(status))?;

        let own_id = self.shared.registry.balancer().own_node?;
        snapshot.workers.iter().find(|worker| worker.id == own_id)
    }

    /// Returns whether the call is keyed, and its workers are not known to share a store. Otherwise it is balanced like any other.
    ///
    /// A call to another worker than the owner would wait for each worker before it that has no connection.
    pub(super) fn needs_handover(&self, available: &AvailableWorkers<'_>) -> bool {
        if self.request.request_id.is_none() {
            return false;
        }

        let reachable =
            available.workers.iter().zip(&available.statuses).filter(|(_, status)| !status.unreachable);
        let mut stores = reachable.map(|(worker, _)| {
            worker
                .endpoint()
                .channel()
                .server_records()
                .filter(|records| records.is_shared)
                .map(|records| records.id)
        });
        stores.next().flatten().is_none_or(|first| stores.any(|other| other != Some(first)))
    }

    /// Returns the index of the candidate that owns the request id, or `None` if the call is not keyed.
    pub(super) fn pick_owner(&self, candidates: &[Candidate<'_>]) -> Option<usize> {
        let id = self.request.request_id.filter(|_| self.request.idempotency == Idempotency::Keyed)?;
        Some(pick_by_request_id(id, candidates))
    }

    /// Records that a keyed call is sent to this worker. Returns the earlier attempts with the same request id.
    pub(super) fn record_keyed_attempt(&self, now: Instant, instance: Instance) -> Option<PriorAttempt> {
        let id = self.request.tracking_id()?;
        self.shared.request_ids.record_attempt(now, id, instance, self.request.options.get_first_sent_at())
    }

    /// Records whether a keyed call may have run after a failed attempt. `prior` is the result of
    /// [`record_keyed_attempt`](Self::record_keyed_attempt).
    pub(super) fn record_keyed_failure(
        &mut self,
        started_at: Instant,
        prior: Option<PriorAttempt>,
        executed: Executed,
    ) {
        let Some(id) = self.request.tracking_id() else { return };
        let first_sent_at = match prior {
            None if executed == Executed::No => return self.shared.request_ids.forget(id),
            None => started_at,
            Some(prior) => prior.first_sent_at,
        };

        // The tracker of a busy client can drop the id before the next attempt.
        self.request.options = std::mem::take(&mut self.request.options).first_sent_at(first_sent_at);
    }
}
