//! Lets the components of an app call each other while their worker starts and stops.
//!
//! The worker then gets no calls from the cluster. But a component that is ready would get them if it had a process of its own.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rpcnet::{
    CallOptions, Code, ConnectError, Context, Executed, Reason, Request, Status,
    workspace::{OwnCalls, service_of, watch},
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    attempt::{connect_deadline, may_be_draining},
    call::ClientShared,
};
use crate::{
    base::{Instance, Node},
    reason::NO_WORKERS,
    registry::Worker,
};

/// The number of other workers to which a call connects at once, to find a reachable one.
const CONCURRENT_CONNECTS_MAX: usize = 4;

/// The interval at which a waiting call looks for other workers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time in which the other workers must show that they have stopped, after a keyed call has failed there.
const TAKEOVER_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The services of this process, and which of them it may call without its port. For `rpcnet-app`.
#[derive(Debug)]
pub struct OwnComponents {
    pub(super) calls: OwnCalls,
    /// This node at its start. The registry lacks it without gossip, and after it has left.
    node: Node,
    /// Whether the store of the server is one for several workers.
    shares_records: bool,
    /// False while the worker serves. Each call reads it.
    is_used: AtomicBool,
    is_starting: AtomicBool,
    services: watch::Sender<BTreeMap<String, ServiceState>>,
    pub(super) last_call_end: Mutex<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServiceState {
    Starting,
    Ready,
    /// It gets only the nested calls of running handlers.
    Stopping,
    Stopped,
}

/// The receiver of a call.
pub(super) enum Target {
    Cluster,
    /// Another worker, or this process if that one stops before it accepts the call.
    ClusterBefore(Instance),
    /// This process, with the name that it has in the registry.
    Own(Instance),
}

impl OwnComponents {
    /// Creates the state of a worker that is starting.
    pub fn new(
        calls: OwnCalls,
        node: Node,
        shares_records: bool,
        services: impl IntoIterator<Item = String>,
    ) -> Self {
        let services = services.into_iter().map(|name| (name, ServiceState::Starting));
        Self {
            calls,
            node,
            shares_records,
            is_used: AtomicBool::new(true),
            is_starting: AtomicBool::new(true),
            services: watch::Sender::new(services.collect()),
            last_call_end: Mutex::new(Instant::now()),
        }
    }

    /// Allows calls to the services that `is_ready` selects.
    pub fn handle_ready(&self, is_ready: impl Fn(&str) -> bool) {
        self.set_state(ServiceState::Ready, is_ready);
    }

    /// Leaves all calls to the cluster, because the worker serves or its services have ended.
    pub fn leave_to_cluster(&self) {
        self.is_starting.store(false, Ordering::Relaxed);
        self.is_used.store(false, Ordering::Relaxed);
    }

    /// Lets the own services get calls again, because the cluster sends none to a worker that shuts down.
    pub fn handle_shutdown(&self) {
        self.is_starting.store(false, Ordering::Relaxed);
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Rejects new calls to the services that `is_stopping` selects, except those that a running handler needs.
    pub fn handle_stopping(&self, is_stopping: impl Fn(&str) -> bool) {
        self.services.send_modify(|services| {
            for (name, state) in services {
                if *state == ServiceState::Ready && is_stopping(name) {
                    *state = ServiceState::Stopping;
                }
            }
        });
    }

    /// Rejects further calls to the services that `has_stopped` selects.
    pub fn handle_stopped(&self, has_stopped: impl Fn(&str) -> bool) {
        self.set_state(ServiceState::Stopped, has_stopped);
    }

    /// Returns the time at which the last call to an own service has ended.
    pub fn last_call_end(&self) -> Instant {
        *self.last_call_end.lock()
    }

    fn set_state(&self, new: ServiceState, applies: impl Fn(&str) -> bool) {
        self.services.send_modify(|services| {
            for (_, state) in services.iter_mut().filter(|(name, _)| applies(name)) {
                *state = new;
            }
        });
    }

    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Relaxed)
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// Waits until another worker or an own component can take the call, and prefers the former. The wait counts toward the timeout of
    /// the call.
    pub(super) async fn wait_for_target(
        &self,
        shared: &ClientShared,
        request: &mut Request,
        ready_timeout: Duration,
    ) -> Result<Target, Status> {
        let started_at = Instant::now();
        let deadline = request.deadline_with_origin(started_at.into_std()).0.map(Instant::from_std);
        let timeout = deadline.map_or(CallOptions::TIMEOUT_DEFAULT, |deadline| deadline - started_at);
        let until = started_at + timeout.min(ready_timeout);

        let mut changes = self.services.subscribe();
        let target = loop {
            changes.borrow_and_update();
            match self.find_target(shared, request, until).await {
                Ok(target) => break target,
                Err(cause) if Instant::now() >= until => {
                    return Err(no_worker_error(request, until - started_at, cause));
                }
                Err(_) => {}
            }

            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = sleep_until(until.min(Instant::now() + POLL_INTERVAL)) => {}
            }
        };

        // The error of a call that has not waited must still name its own timeout.
        if let Some(deadline) = deadline
            && started_at.elapsed() >= Duration::from_millis(1)
        {
            request.options = std::mem::take(&mut request.options).timeout(deadline - Instant::now());
        }
        Ok(target)
    }

    /// The error is the reason why this process cannot take the call now.
    async fn find_target(
        &self,
        shared: &ClientShared,
        request: &Request,
        until: Instant,
    ) -> Result<Target, &'static str> {
        if !self.is_used() || self.state_of(request).is_none() || is_untraceable(shared, request) {
            return Ok(Target::Cluster);
        }

        let _ = timeout_at(connect_deadline(until), shared.registry.wait_until_loaded()).await;
        let snapshot = shared.registry.snapshot();
        let (own, mut others): (Vec<_>, Vec<_>) =
            snapshot.workers.iter().partition(|worker| self.is_own(worker));

        // A predecessor can have had the same address.
        let own = own.iter().max_by_key(|worker| worker.id == self.node.id);
        let instance = Instance { id: self.node.id, generation: self.node.generation };
        let instance = own.map_or(instance, |worker| worker.instance());
        let tags = own.map_or(&self.node.tags, |worker| &worker.tags);
        if shared.selection.selector().is_some_and(|selector| !selector.matches(tags)) {
            return Ok(Target::Cluster);
        }

        // Only a connection shows the services of a listed worker. A ready component needs that wait only for a call with a key.
        let needs_handover = request.request_id.is_some() && !self.shares_records;
        let has_key = needs_handover || request.options.get_route_key().is_some();
        let tries_listed = has_key || self.state_of(request) != Some(ServiceState::Ready);
        others.retain(|other| {
            let has_services = other.services().next().is_some();
            !other.is_starting() && shared.selection.serves(other, request) && (tries_listed || has_services)
        });

        let (draining, serving): (Vec<_>, Vec<_>) = others.into_iter().partition(|other| other.is_draining());
        let can_serve = |worker: &Worker, connected: Result<(), Status>| {
            connected.is_ok() && has_service(worker, request)
        };
        if connect_until_found(&serving, connect_deadline(until), can_serve).await {
            return Ok(Target::ClusterBefore(instance));
        }

        // The registry of a node that has left still lists the workers that have stopped since. Only its address proves that.
        let has_records =
            |_: &Worker, connected: Result<(), Status>| !connected.is_err_and(|status| is_gone(&status));
        if needs_handover && connect_until_found(&draining, connect_deadline(until), has_records).await {
            return Err("another worker is draining, and can have the record of the request id");
        }

        match self.state_of(request) {
            Some(ServiceState::Ready) => Ok(Target::Own(instance)),
            Some(ServiceState::Stopping | ServiceState::Stopped) => Err(
                "its component in this process has stopped; add it before the components that call it while they stop",
            ),
            _ => Err("its component in this process has not passed its checks"),
        }
    }

    /// Returns whether the own component can take a call that has failed because the other workers have stopped.
    pub(super) async fn can_take_over(
        &self,
        shared: &ClientShared,
        request: &Request,
        failure: &Status,
    ) -> bool {
        let found_no_worker =
            matches!(failure.reason(), Reason::Draining | Reason::ConnectFailed | NO_WORKERS);
        if !found_no_worker || failure.executed() != Executed::No || is_untraceable(shared, request) {
            return false;
        }

        // A worker that still serves, or is only silent, can have a record that the handover has not reached.
        if request.request_id.is_some() && !self.shares_records {
            let snapshot = shared.registry.snapshot();
            let others = snapshot
                .workers
                .iter()
                .filter(|worker| !self.is_own(worker) && shared.selection.serves(worker, request));

            // A list shows no drain, so the call has already asked such a worker. It has skipped a draining member.
            let is_running = |worker: &Worker, connected: Result<(), Status>| match connected {
                Ok(()) => has_service(worker, request),
                Err(status) if may_be_draining(&status) => worker.is_draining(),
                Err(status) => !is_gone(&status),
            };
            if connect_until_found(
                &Vec::from_iter(others),
                Instant::now() + TAKEOVER_CONNECT_TIMEOUT,
                is_running,
            )
            .await
            {
                return false;
            }
        }
        self.is_used() && self.state_of(request) == Some(ServiceState::Ready)
    }

    fn is_own(&self, worker: &Worker) -> bool {
        worker.id == self.node.id || Some(worker.addr) == self.node.rpc_addr
    }

    fn state_of(&self, request: &Request) -> Option<ServiceState> {
        match self.services.borrow().get(service_of(&request.name)?)? {
            ServiceState::Stopping if Context::current().is_some() => Some(ServiceState::Ready),
            state => Some(*state),
        }
    }
}

/// Returns whether a connected worker has the service of a call.
fn has_service(worker: &Worker, request: &Request) -> bool {
    let Some(announced) = worker.endpoint().channel().announced_services() else { return true };

    // A hello has room for 1000 entries. A server with more methods announces only their versions.
    announced.serves(service_of(&request.name).unwrap_or_default()).unwrap_or_else(|| {
        let is_member = worker.services().next().is_some();
        is_member || request.fingerprint == 0 || announced.has_version(request.method, request.fingerprint)
    })
}

/// Only a channel marks an attempt as older than the records.
fn is_untraceable(shared: &ClientShared, request: &Request) -> bool {
    request.tracking_id().is_some_and(|id| shared.request_ids.is_untraceable(id))
}

/// Returns whether no worker of this cluster runs at the address: its port is closed, or belongs to another cluster.
fn is_gone(connect_failure: &Status) -> bool {
    let error = connect_failure.cause().and_then(|cause| cause.downcast_ref::<ConnectError>());
    error.is_some_and(|error| error.is_refused() || error.is_other_cluster())
}

/// Returns whether `is_wanted` holds for a worker and the result of connecting to it. The registry still lists a worker that has just
/// crashed, such as the predecessor of this process.
async fn connect_until_found(
    workers: &[&Worker],
    deadline: Instant,
    is_wanted: impl Fn(&Worker, Result<(), Status>) -> bool,
) -> bool {
    let is_connected = |worker: &Worker| worker.endpoint().connected_process().is_some();
    if workers.iter().any(|worker| is_connected(worker) && is_wanted(worker, Ok(()))) {
        return true;
    }

    let connect = |worker: Worker| async move { (worker.endpoint().ready(deadline).await, worker) };
    let connects = Vec::from_iter(workers.iter().map(|worker| connect(Worker::clone(worker))));

    let mut connects = stream::iter(connects).buffer_unordered(CONCURRENT_CONNECTS_MAX);
    while let Some((connected, worker)) = connects.next().await {
        if is_wanted(&worker, connected) {
            return true;
        }
    }
    false
}

fn no_worker_error(request: &Request, waited: Duration, cause: &str) -> Status {
    let message = format!("{}: no worker is available, after waiting for {waited:?}: {cause}", request.name);
    Status::with_code(Code::Unavailable, NO_WORKERS, Executed::No, message)
}
