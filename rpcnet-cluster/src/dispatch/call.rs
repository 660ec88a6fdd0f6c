//! A call with the settings and the state of its client, and what its method permits.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{
    Idempotency, Request,
    workspace::{ClusterRequestIds, ReplayableBody},
};

use super::{
    hedge::Hedge,
    methods::{MethodRecord, Methods},
    placement::Placement,
    selection::WorkerSelection,
    settings::CallPolicy,
};
use crate::{
    balance::hash_key,
    base::Instance,
    health::HealthKey,
    registry::{Selector, Snapshot, Worker, WorkerRegistry},
};

/// Arguments up to this size cost about as much as their refusal.
const FREE_BYTES: usize = 16 << 10;

/// The further bytes that a call sends again per second of its wait. It is a small share of a link, because many calls can wait.
const RESENT_BYTES_PER_SECOND: f64 = 262_144.0;

/// The state that clones of a client share.
#[derive(Debug)]
pub(super) struct ClientShared {
    pub(super) registry: WorkerRegistry,
    pub(super) selection: WorkerSelection,
    pub(super) methods: Arc<Methods>,
    /// The request ids of keyed calls with the process that each was sent to. Shared by all clients of the registry.
    pub(super) request_ids: Arc<ClusterRequestIds<Instance>>,
}

impl ClientShared {
    pub(super) fn new(registry: WorkerRegistry, selector: Option<Selector>, methods: Arc<Methods>) -> Self {
        let selection = WorkerSelection::new(registry.clone(), selector, Arc::clone(&methods));
        Self { request_ids: Arc::clone(registry.request_ids()), registry, selection, methods }
    }
}

/// The inputs of one call.
pub(super) struct Call<'a> {
    pub(super) shared: &'a ClientShared,
    pub(super) policy: &'a CallPolicy,
    pub(super) request: &'a mut Request,
    pub(super) streaming: Option<StreamingParts>,
    pub(super) started_at: Instant,
    pub(super) deadline: Instant,
    /// Returns a number in `0.0..1.0`.
    pub(super) random: fn() -> f64,
}

/// The additional state of a call with streams.
#[derive(Clone)]
pub(super) struct StreamingParts {
    pub(super) request_body: ReplayableBody,
    pub(super) has_request_stream: bool,
    /// When the streams must end. `None` means no deadline.
    pub(super) deadline: Option<Instant>,
}

impl Call<'_> {
    pub(super) fn timeout(&self) -> Duration {
        self.time_left(self.started_at)
    }

    pub(super) fn time_left(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// Returns the wait that costs as much as sending the arguments again.
    #[inline]
    pub(super) fn resend_cost(&self) -> Duration {
        let bytes = self.request.arguments_len().checked_sub(FREE_BYTES);
        bytes.map_or(Duration::ZERO, |bytes| Duration::from_secs_f64(bytes as f64 / RESENT_BYTES_PER_SECOND))
    }

    /// It is not a field, because that would enlarge the future of each call.
    #[inline]
    pub(super) fn placement(&self) -> Placement {
        Placement::of(self.request)
    }

    #[inline]
    pub(super) fn is_keyed(&self) -> bool {
        self.request.request_id.is_some()
    }

    /// Returns the key of a method with `#[rpc(route)]`.
    #[inline]
    pub(super) fn route_key(&self) -> Option<u64> {
        self.request.options.get_route_key()
    }

    /// Returns the key of the route, or the affinity key if the strategy uses it.
    pub(super) fn affinity(&self) -> Option<u64> {
        self.route_key().or(self.policy.affinity.filter(|_| self.shared.registry.balancer().uses_keys()))
    }

    /// Returns the process that got the first call with this request id. `None` for a new request id, and for a call without one.
    pub(super) fn first_target(&self) -> Option<Instance> {
        self.shared.request_ids.first_target(self.request.tracking_id()?)
    }

    /// Returns the first worker in the ranking of a keyed call, whatever its state.
    pub(super) fn owner<'w>(&self, snapshot: &'w Snapshot) -> Option<&'w Worker> {
        let mut owner = None;
        for worker in &snapshot.workers {
            let rank = self.placement().rank(worker.endpoint());

            // The rank costs less than the check of the selector and the service.
            if owner.as_ref().is_none_or(|(best, _)| rank < *best)
                && self.shared.selection.serves(worker, self.request)
            {
                owner = Some((rank, worker));
            }
        }
        owner.map(|(_, worker)| worker)
    }

    /// Returns the key for load balancing: that of the route or the client, or the hash of the request id.
    pub(super) fn affinity_key(&self) -> Option<u64> {
        self.route_key()
            .or(self.policy.affinity)
            .or_else(|| Some(hash_key(self.request.request_id?.as_bytes())))
    }

    /// Runs `update` on the record of the call's method.
    #[inline]
    pub(super) fn with_record<T>(&self, now: Instant, update: impl FnOnce(&mut MethodRecord) -> T) -> T {
        self.shared.methods.update(now, self.shared.selection.method_key(self.request.method), update)
    }

    pub(super) fn health_key(&self) -> HealthKey {
        HealthKey { method: self.request.method, selection: self.shared.selection.id() }
    }

    /// Returns whether a call without a deadline has waited too long for capacity. The limit is the same as in a
    /// [`rpcnet::Channel`].
    pub(super) fn has_capacity_wait_expired(&self, now: Instant) -> bool {
        self.request.wait_for_capacity
            && self.streaming.as_ref().is_some_and(|streams| streams.deadline.is_none())
            && now - self.started_at >= rpcnet::CallOptions::TIMEOUT_DEFAULT
    }

    /// Returns whether a keyed call may go to another worker than the owner of its request id.
    pub(super) fn can_move_keyed_call(&self) -> bool {
        // Only the owner of a request id can have the record of an attempt from another process.
        self.request.options.get_first_sent_at().is_none()
            && self.shared.registry.balancer().ejection.moves_keyed_calls
    }

    /// Returns whether an attempt may start while another one is at work. A write that cannot be cancelled would otherwise
    /// continue after its call has returned, and overwrite a later one.
    pub(super) fn permits_overlap(&self) -> bool {
        match self.request.idempotency {
            Idempotency::Read => true,
            Idempotency::Idempotent => self.request.can_be_cancelled(),
            _ => false,
        }
    }

    pub(super) fn permits_backups(&self) -> bool {
        // Only one attempt at a time can read a request stream.
        let is_replayable =
            |streams: &StreamingParts| !streams.has_request_stream && streams.deadline.is_some();
        self.permits_overlap()
            && !self.request.forbids_backup()
            && self.streaming.as_ref().is_none_or(is_replayable)
    }

    /// Returns when the call is hedged, or `None` for routed calls, calls with streams and calls whose attempts must not overlap.
    pub(super) fn hedge_policy(&self) -> Option<Hedge> {
        let hedge = self
            .policy
            .hedge
            .or(self.request.hedge.then_some(Hedge::AtP95))
            .filter(|hedge| *hedge != Hedge::Never)?;
        (self.streaming.is_none() && !self.placement().is_routed() && self.permits_overlap()).then_some(hedge)
    }
}
