//! The connection to a worker process, with its load and its health.
//!
//! Each process has one connection, which the first call opens and all calls share. There is no connection pool: the
//! [`Worker`](crate::Worker) values of the registry and the running calls hold the endpoint, and the connection closes when
//! the last of them is dropped. A worker that leaves the registry therefore keeps its connection until its calls have ended.
//! In a large cluster, the registry also closes idle connections.
//!
//! | module | content |
//! |---|---|
//! | `reachability` | ejects a worker while connecting fails. `crate::health` decides about failed calls |
//! | `missing_methods` | the methods that a worker has rejected as unknown |
//! | `rank` | which workers can get a call, given their status |
//! | `node_report` | what an endpoint reports to the source of the registry |
//! | `broadcast_deadline` | the deadline that the calls of a broadcast share |

mod broadcast_deadline;
mod last_errors;
mod missing_methods;
mod node_report;
mod rank;
mod reachability;
mod starting;

use std::{
    fmt,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{
    Channel, ConnectError, Executed, Identity, MethodId, MethodName, Reason, Status,
    transport::Transport,
    workspace::{
        ClusterRequestIds, ConnectionProbe, LastingFault, ServerRecords, task, text::Printable, watch,
    },
};
use tokio::{
    runtime::{self, Handle},
    sync::mpsc,
    time::Instant,
};
use uuid::Uuid;

use self::{last_errors::LastErrors, missing_methods::MissingMethods, reachability::Reachability};
use crate::{
    balance::{Balancer, WorkerLoad, route_score},
    base::{CircuitState, Instance, Standing},
    health::{ErrorSummary, HealthChange, HealthKey, HealthTable, HealthUpdate, PeerGroups},
    metrics,
};

pub(crate) use broadcast_deadline::BroadcastDeadline;
pub(crate) use last_errors::status_text;
pub(crate) use node_report::NodeReport;
pub(crate) use rank::{
    AttemptCounts, EligibleEndpoints, EndpointStatus, eligible_after_attempts, eligible_endpoints,
};

/// The reason of an ejection, for the log and the dashboard.
const CONNECTING_FAILED: &str = "connecting failed";

/// Creates endpoints, with the transport of the registry and its channel for reports.
#[derive(Debug, Clone)]
pub(crate) struct EndpointFactory {
    transport: Arc<dyn Transport>,
    /// Shared by all channels, so that they detect a retry that goes to a worker with other records.
    pub(crate) request_ids: Arc<ClusterRequestIds<Instance>>,
    peer_groups: Arc<PeerGroups>,
    connect_timeout: Duration,
    cluster_name: Option<Arc<str>>,
    own_addr: Option<SocketAddr>,
    node_reports: mpsc::Sender<NodeReport>,
}

impl EndpointFactory {
    pub(crate) fn new(transport: Arc<dyn Transport>, node_reports: mpsc::Sender<NodeReport>) -> Self {
        let connect_timeout = Balancer::CONNECT_TIMEOUT_DEFAULT;
        Self {
            transport,
            request_ids: Arc::default(),
            peer_groups: Arc::default(),
            connect_timeout,
            cluster_name: None,
            own_addr: None,
            node_reports,
        }
    }

    pub(crate) fn with_settings(self, balancer: &Balancer) -> Self {
        let peer_groups = Arc::new(PeerGroups::new(balancer.ejection));
        let cluster_name = balancer.cluster_name.clone();
        let Balancer { connect_timeout, own_addr, .. } = *balancer;
        Self { peer_groups, connect_timeout, cluster_name, own_addr, ..self }
    }

    /// Creates the endpoint of one process. Does not connect. If `identity` is set and the transport verifies identities, it
    /// connects only to a server with this identity.
    pub(crate) fn create_endpoint(
        &self,
        instance: Instance,
        label: &Arc<str>,
        addr: SocketAddr,
        identity: Option<&str>,
    ) -> Arc<Endpoint> {
        let restricted =
            identity.and_then(|identity| self.transport.with_expected_server(Identity::new(identity)));
        let channel = Channel::builder(addr)
            .transport(restricted.unwrap_or_else(|| Arc::clone(&self.transport)))
            .connect_timeout(self.connect_timeout)
            .cluster_request_ids(Arc::clone(&self.request_ids))
            .optional_cluster_name(self.cluster_name.as_deref())
            .skip_starting_server()
            .own_server(self.own_addr == Some(addr))
            .connect_lazy();
        Arc::new(Endpoint {
            instance,
            label: Arc::clone(label),
            addr,
            identity: identity.map(Into::into),
            channel,
            connect_timeout: self.connect_timeout,
            load: WorkerLoad::new(now()),
            health: HealthTable::new(Arc::clone(&self.peer_groups)),
            is_reachable: AtomicBool::new(true),
            missing_methods: MissingMethods::default(),
            first_store: OnceLock::new(),
            state: Mutex::default(),
            node_reports: self.node_reports.clone(),
        })
    }
}

/// One process of a worker, as seen by this registry: the connection, the load, and the health.
#[derive(Debug)]
pub(crate) struct Endpoint {
    instance: Instance,
    label: Arc<str>,
    addr: SocketAddr,
    /// The identity that the worker announced for its certificate.
    identity: Option<Box<str>>,
    channel: Channel,
    connect_timeout: Duration,
    load: WorkerLoad,
    health: HealthTable,
    missing_methods: MissingMethods,
    /// The shared store that a member has first announced. Each keyed call reads it for all workers, so it has no lock.
    first_store: OnceLock<Option<Uuid>>,
    state: Mutex<EndpointState>,
    /// Whether `state.reachability` is `Reachable`. Each call checks several workers, and locking them would cost more than the
    /// selection itself.
    is_reachable: AtomicBool,
    node_reports: mpsc::Sender<NodeReport>,
}

#[derive(Debug, Default)]
struct EndpointState {
    reachability: Reachability,
    /// The results of the running connection attempts, for the calls that wait for them. Each runtime has its own, because another
    /// one can end or pause.
    connecting: Vec<(runtime::Id, watch::Receiver<Option<ConnectResult>>)>,
    last_connect_error: Option<(Instant, ConnectError)>,
    /// When connecting first failed, after the worker was last reachable.
    failed_at: Option<std::time::Instant>,
    errors: LastErrors,
    /// Whether the worker has announced that it drains or starts. Its port can then be closed.
    is_draining: bool,
    unreachable: LastingFault,
    /// When the worker was last reported to membership.
    last_reported_at: Option<Instant>,
    /// When the worker last joined a registry that had other workers, or became reachable again.
    appeared_at: Option<std::time::Instant>,
    /// When the worker last replied that request ids have passed it by.
    missed_at: Option<std::time::Instant>,
    last_records: Option<ServerRecords>,
}

/// The effect of a failed attempt on its endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    ConnectionLost,
    Draining,
    MissingMethod,
    /// An error of the worker, which only the dashboard shows.
    Error,
}

/// A running connection attempt. If its task ends without a result, dropping the guard permits the next attempt.
#[derive(Debug)]
struct ConnectGuard {
    endpoint: Arc<Endpoint>,
    runtime: runtime::Id,
    /// Whether the endpoint has the result. Another connection attempt may already be running then.
    is_finished: bool,
}

impl ConnectGuard {
    fn finish(mut self, result: &ConnectResult) {
        self.endpoint.handle_connect_result(self.runtime, result);
        self.is_finished = true;
    }
}

impl Drop for ConnectGuard {
    fn drop(&mut self) {
        if !self.is_finished {
            self.endpoint.state.lock().end_connecting(self.runtime);
        }
    }
}

type ConnectResult = Result<(), ConnectError>;

impl Endpoint {
    /// The minimum interval between reports of the same worker. Membership probes a reported worker immediately and has a
    /// result within this time.
    const REPORT_INTERVAL: Duration = Duration::from_secs(1);

    /// The time for which a connect error of an ejected worker is reused. If all workers are unreachable, calls are sent to
    /// all of them, and each call would otherwise connect.
    const CONNECT_ERROR_TTL: Duration = Duration::from_millis(100);

    pub(crate) fn instance(&self) -> Instance {
        self.instance
    }

    pub(crate) fn label(&self) -> &Arc<str> {
        &self.label
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the error of the last connection, unless the worker has been reachable since.
    pub(crate) fn last_connect_error(&self) -> Option<ConnectError> {
        let state = self.state.lock();
        let (_, error) = state.last_connect_error.as_ref()?;
        state.reachability.has_failed().then(|| error.clone())
    }

    /// Returns since when connecting fails, if the last try got no response at all.
    pub(crate) fn silent_since(&self) -> Option<std::time::Instant> {
        let is_silent = matches!(self.last_connect_error(), Some(ConnectError::TimedOut { .. }));
        self.state.lock().failed_at.filter(|_| is_silent)
    }

    pub(crate) fn identity(&self) -> Option<&str> {
        self.identity.as_deref()
    }

    pub(crate) fn channel(&self) -> &Channel {
        &self.channel
    }

    /// Counts a call as in flight until the guard is dropped.
    pub(crate) fn track_in_flight(self: &Arc<Self>) -> InFlightGuard {
        self.load.add_in_flight();
        InFlightGuard { endpoint: Arc::clone(self), has_streams: false }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.load.in_flight()
    }

    pub(crate) fn load(&self) -> &WorkerLoad {
        &self.load
    }

    pub(crate) fn health(&self) -> &HealthTable {
        &self.health
    }

    /// Returns whether the worker is healthy, reconnecting or unreachable.
    #[inline]
    pub(crate) fn connection_standing(&self, now: std::time::Instant) -> Standing {
        if self.is_reachable.load(Ordering::Relaxed) {
            return Standing::Healthy;
        }

        match self.state.lock().reachability {
            reachability if reachability.admits(now) => Standing::Healthy,
            reachability if reachability.has_failed() => Standing::Unreachable,
            _ => Standing::Reconnecting,
        }
    }

    /// Returns why the worker is ejected, or `None` if it is not. This does not change while the worker waits for its next probe.
    pub(crate) fn ejection_reason(&self) -> Option<&'static str> {
        if self.state.lock().reachability.has_failed() {
            return Some(CONNECTING_FAILED);
        }
        self.health.ejected_methods(now()).first().map(|(ejected, _)| ejected.reason())
    }

    /// Returns the state of the connection, or else the worst state of a method.
    pub(crate) fn circuit_state(&self) -> CircuitState {
        let of_connection = self.state.lock().reachability.circuit_state();
        let ejected = self.health.ejected_methods(now());

        if of_connection != CircuitState::Closed || ejected.is_empty() {
            of_connection
        } else if ejected.iter().all(|(_, is_probing)| *is_probing) {
            CircuitState::HalfOpen
        } else {
            CircuitState::Open
        }
    }

    /// Returns whether connecting has failed, and the next try is not due.
    pub(crate) fn is_unreachable(&self, now: std::time::Instant) -> bool {
        self.connection_standing(now) == Standing::Unreachable
    }

    /// Like [`is_unreachable`](Self::is_unreachable), but false during the next try.
    pub(crate) fn is_backing_off(&self, now: std::time::Instant) -> bool {
        self.is_unreachable(now) && self.state.lock().reachability.is_waiting(now)
    }

    /// Returns the position of the worker for the key of a routed call; the lowest is the first. After a restart, two processes can
    /// have one address.
    pub(crate) fn route_order(&self, key: u64) -> std::cmp::Reverse<(u64, crate::base::Generation)> {
        std::cmp::Reverse((route_score(key, self.addr), self.instance.generation))
    }

    /// Ends the backoff after a failed connection.
    pub(crate) fn permit_reconnect(&self) {
        self.update_reachability(&mut self.state.lock(), |reachability| reachability.end_wait(now()));
    }

    /// Records that the worker can get calls that have gone to other workers until now.
    pub(crate) fn handle_appeared(&self, now: std::time::Instant) {
        self.state.lock().appeared_at = Some(now);
    }

    pub(crate) fn appeared_at(&self) -> Option<std::time::Instant> {
        self.state.lock().appeared_at
    }

    pub(crate) fn handle_missed(&self, now: std::time::Instant) {
        self.state.lock().missed_at = Some(now);
    }

    pub(crate) fn missed_at(&self) -> Option<std::time::Instant> {
        self.state.lock().missed_at
    }

    /// Returns the records of a worker that is reachable and connected.
    pub(crate) fn open_records(&self) -> Option<ServerRecords> {
        self.is_reachable.load(Ordering::Relaxed).then(|| self.channel.server_records())?
    }

    /// Returns what the worker has last announced about its records, also while it is silent.
    pub(crate) fn last_records(&self) -> Option<ServerRecords> {
        self.channel.server_records().or_else(|| self.state.lock().last_records)
    }

    /// Returns the id of the worker's records if they are known to be in a shared store.
    pub(crate) fn shared_store(&self) -> Option<Uuid> {
        let store = || self.channel.server_records().map(|records| records.is_shared.then_some(records.id));

        // A restarted member gets a new endpoint. In a list, only an open connection rules out a restart with other records.
        if self.instance.generation == Instance::UNKNOWN_GENERATION {
            return store()?;
        }
        *self.first_store.get().or_else(|| store().map(|store| self.first_store.get_or_init(|| store)))?
    }

    /// Returns the last failure of the worker.
    pub(crate) fn last_error(&self) -> Option<Arc<str>> {
        self.state.lock().errors.of_worker()
    }

    /// Returns the last error of any call, including those that methods return.
    pub(crate) fn last_call_error(&self) -> Option<Arc<str>> {
        self.state.lock().errors.of_any_call()
    }

    /// Keeps a sample of the errors of calls. `describe` can run code of the user.
    pub(crate) fn sample_call_error(&self, describe: impl FnOnce() -> String) {
        if self.state.lock().errors.start_sample(now()) {
            let text = describe();
            self.state.lock().errors.set_sample(text);
        }
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.state.lock().is_draining = is_draining;
    }

    /// Records that an attempt starts. If connecting has failed before, other calls avoid the worker while this one connects.
    pub(crate) fn handle_picked(&self, now: Instant) {
        if !self.is_reachable.load(Ordering::Relaxed) {
            let now = now.into_std();
            let pick = |reachability: &mut Reachability| {
                reachability.handle_picked(now, now + self.connect_timeout);
            };
            self.update_reachability(&mut self.state.lock(), pick);
        }
    }

    /// Records events of an attempt in the health of its method. See [`HealthTable::update`].
    #[inline]
    pub(crate) fn update_health<T>(
        &self,
        now: std::time::Instant,
        method: (HealthKey, &MethodName),
        error: impl FnOnce() -> ErrorSummary,
        record: impl FnOnce(&mut HealthUpdate<'_>) -> T,
    ) -> T {
        let (result, change) = self.health.update((now, fastrand::f64), method, error, record);
        if let Some(change) = change {
            self.report_health_change(change);
        }
        result
    }

    #[cold]
    fn report_health_change(&self, change: HealthChange) {
        if let HealthChange::Ejected(ejected) | HealthChange::ProbeFailed(ejected) = &change {
            self.state.lock().errors.set(ejected);
        }

        let circuit = match change {
            HealthChange::Ejected(ejected) => {
                let (method, error) = (&*ejected.method, &*ejected.error);
                tracing::warn!(worker = %self, reason = ejected.reason(), method, error, "worker ejected");
                metrics::record_circuit_opened();
                CircuitState::Open
            }
            HealthChange::ProbeStarted => CircuitState::HalfOpen,
            HealthChange::ProbeFailed(_) => CircuitState::Open,
            HealthChange::Recovered { method } => {
                tracing::info!(worker = %self, method = &*method, "worker recovered");
                self.load.handle_recovered();
                CircuitState::Closed
            }
        };
        metrics::record_circuit_change(&self.label, self.addr, circuit);
    }

    /// Returns whether the current process of the worker has rejected the method as unknown.
    pub(crate) fn lacks_method(&self, method: MethodId) -> bool {
        self.missing_methods.rejected_by(method).is_some_and(|rejected_by| {
            match self.channel.connection_probe() {
                Some(connection) => connection.process_id() == rejected_by,
                // A restarted member gets a new endpoint. For a static list, only a new connection shows a restart.
                None => self.instance.generation != Instance::UNKNOWN_GENERATION,
            }
        })
    }

    /// Records the fault that a failed attempt has shown. `process_id` is that of the server when the attempt started.
    pub(crate) fn handle_fault(
        &self,
        fault: Fault,
        method: MethodId,
        process_id: Option<Uuid>,
        error: &Status,
    ) {
        match (fault, process_id) {
            (Fault::ConnectionLost, _) => self.handle_connection_lost(error),
            // The DNS name of a static list may already lead to its successor.
            (Fault::Draining, _) => self.report_failure(&mut self.state.lock()),
            (Fault::MissingMethod, Some(id)) => self.missing_methods.insert(method, id),
            (Fault::MissingMethod, None) => {}
            (Fault::Error, _) => self.state.lock().errors.set(status_text(error)),
        }
    }

    /// Records that the connection was lost during a call. One call then reconnects, and the others are sent to other
    /// workers.
    fn handle_connection_lost(&self, error: &Status) {
        let mut state = self.state.lock();
        state.errors.set(status_text(error));
        // Another call may already have reconnected, or this call is one of many that used the lost connection.
        if !self.has_connection() {
            self.update_reachability(&mut state, |reachability| reachability.handle_connection_lost(now()));
        }
        self.report_failure(&mut state);
    }

    /// Returns whether the current task has an open connection. That of an idle runtime still looks open after the worker has closed it.
    pub(crate) fn has_connection(&self) -> bool {
        self.channel.connection_probe().is_some()
    }

    /// Returns the id of the server process if the connection is open.
    pub(crate) fn connected_process(&self) -> Option<Uuid> {
        Some(self.connection()?.process_id())
    }

    /// Returns the connection if it is open.
    pub(crate) fn connection(&self) -> Option<ConnectionProbe> {
        let connection = self.channel.connection_probe();
        if connection.is_some() && !self.is_reachable.load(Ordering::Relaxed) {
            // The channel has reconnected by itself.
            self.update_reachability(&mut self.state.lock(), Reachability::handle_connected);
        }
        connection
    }

    /// Waits until the connection is open, at most until `deadline`.
    ///
    /// All waiting calls of a runtime share one connection attempt, which continues when a call is cancelled.
    pub(crate) async fn ready(self: &Arc<Self>, deadline: Instant) -> Result<(), Status> {
        if self.connected_process().is_some() {
            return Ok(());
        }
        let mut result = self.connect_or_join()?;
        match tokio::time::timeout_at(deadline, result.wait_for(Option::is_some)).await {
            Ok(Ok(connected)) => connected.unwrap_or(Ok(())).map_err(Status::from),
            Ok(Err(_)) => Err(self.connect_error("the connecting task ended without a result")),
            Err(_) => Err(self.connect_error("the connection was not established in time")),
        }
    }

    /// Starts to open the connection, unless it is open or connecting has failed.
    pub(crate) fn connect_in_background(self: &Arc<Self>) {
        if self.is_reachable.load(Ordering::Relaxed) && !self.has_connection() {
            drop(self.connect_or_join());
        }
    }

    /// Returns false if connecting has failed. Then it starts the next try in the background, if that is due.
    pub(crate) fn probe_if_failed(self: &Arc<Self>) -> bool {
        let has_failed = self.state.lock().reachability.has_failed();
        // A stream can be read outside of a runtime.
        if has_failed && !self.is_backing_off(now()) && Handle::try_current().is_ok() {
            drop(self.connect_or_join());
        }
        !has_failed
    }

    fn connect_error(&self, cause: &str) -> Status {
        Status::new(Reason::ConnectFailed, Executed::No, format!("cannot connect to {}: {cause}", self.addr))
    }

    /// Returns the running connection attempt or starts one. Returns the last error instead if it is recent.
    fn connect_or_join(self: &Arc<Self>) -> Result<watch::Receiver<Option<ConnectResult>>, ConnectError> {
        let runtime = Handle::current().id();
        let mut state = self.state.lock();
        if let Some((_, result)) = state.connecting.iter().find(|(id, _)| *id == runtime) {
            return Ok(result.clone());
        }
        if let Some(error) = state.recent_connect_error() {
            return Err(error);
        }
        let (sender, result) = watch::channel(None);
        state.connecting.push((runtime, result.clone()));
        drop(state);
        let guard = ConnectGuard { endpoint: Arc::clone(self), runtime, is_finished: false };
        task::spawn(async move {
            let connected = guard.endpoint.channel.ready().await;
            guard.finish(&connected);
            sender.send_replace(Some(connected));
        });
        Ok(result)
    }

    fn handle_connect_result(&self, runtime: runtime::Id, result: &ConnectResult) {
        let mut state = self.state.lock();
        state.end_connecting(runtime);
        match result {
            Ok(()) => {
                state.last_records = self.channel.server_records();
                self.update_reachability(&mut state, Reachability::handle_connected);
                if let Some(connection) = self.channel.connection_probe() {
                    let process_id = connection.process_id();
                    let _ = self.node_reports.try_send(NodeReport::Connected(self.instance.id, process_id));
                }
            }
            Err(error) => {
                tracing::debug!(worker = %self, error = %Printable(&error), "cannot connect to a worker");
                state.errors.set(error);
                if !state.is_draining && state.unreachable.handle_failure(now()).is_some() {
                    tracing::warn!(worker = %self, reason = CONNECTING_FAILED, error = error.to_string(), "worker ejected");
                }

                self.update_reachability(&mut state, |reachability| {
                    reachability.handle_connect_failed(
                        now(),
                        starting::may_be_starting(error),
                        fastrand::f64(),
                    );
                });
                state.last_connect_error = Some((Instant::now(), error.clone()));
                self.report_failure(&mut state);
            }
        }
    }

    /// Changes the reachability, and records a change in the metrics.
    fn update_reachability(&self, state: &mut EndpointState, change: impl FnOnce(&mut Reachability)) {
        let before = state.reachability;
        change(&mut state.reachability);
        let after = state.reachability;
        self.is_reachable.store(matches!(after, Reachability::Reachable), Ordering::Relaxed);

        if before.circuit_state() != after.circuit_state() {
            metrics::record_circuit_change(&self.label, self.addr, after.circuit_state());
        }
        if before.has_failed() && !after.has_failed() {
            state.appeared_at = Some(now());
            self.load.handle_reachable(now());

            if let Some(seconds) = state.unreachable.handle_success(now()) {
                tracing::info!(worker = %self, seconds, "worker is reachable again");
            }
        }
        if after.has_failed() && !before.has_failed() {
            state.failed_at = Some(now());
            metrics::record_circuit_opened();
        }
    }

    fn report_failure(&self, state: &mut EndpointState) {
        let now = Instant::now();
        if state.last_reported_at.is_some_and(|reported| now < reported + Self::REPORT_INTERVAL) {
            return;
        }
        state.last_reported_at = Some(now);
        // The channel is full if the registry is busy, and closed if it has ended. Membership then detects the failure by
        // its own probes.
        let _ = self.node_reports.try_send(NodeReport::Unreachable(self.instance.id));
    }
}

impl EndpointState {
    fn end_connecting(&mut self, runtime: runtime::Id) {
        self.connecting.retain(|(id, _)| *id != runtime);
    }

    /// Returns the last connect error if another attempt is not worthwhile yet. A probe always connects.
    fn recent_connect_error(&self) -> Option<ConnectError> {
        let (failed_at, error) = self.last_connect_error.as_ref()?;
        let is_recent =
            failed_at.elapsed() < Endpoint::CONNECT_ERROR_TTL && self.reachability.is_waiting(now());
        is_recent.then(|| error.clone())
    }
}

fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// Counts a call as in flight until it is dropped. Keeps the endpoint, and with it the connection, open.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    endpoint: Arc<Endpoint>,
    has_streams: bool,
}

impl InFlightGuard {
    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// Also counts the call as one with streams.
    pub(crate) fn with_streams(mut self) -> Self {
        self.endpoint.load.add_stream();
        self.has_streams = true;
        self
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.has_streams {
            self.endpoint.load.remove_stream();
        }
        self.endpoint.load.remove_in_flight();
    }
}

/// The name of a worker in errors and logs: label and address.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.label.is_empty() {
            write!(f, "{:?} at {}", self.instance.id, self.addr)
        } else {
            write!(f, "{} at {}", Printable(&self.label), self.addr)
        }
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::{Server, transport::memory::MemoryNetwork};
    use tokio::runtime::{Builder, Runtime};

    use super::*;
    use crate::{
        WorkerRegistry,
        registry::testing::{endpoint_factory, instance},
    };

    fn test_endpoint() -> Arc<Endpoint> {
        let addr = SocketAddr::from(([10, 0, 0, 1], 80));
        endpoint_factory().create_endpoint(instance(1, 1), &"".into(), addr, None)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_attempt_without_a_result_permits_another() {
        let endpoint = test_endpoint();
        let (sender, result) = watch::channel(None);
        let runtime = Handle::current().id();
        endpoint.state.lock().connecting.push((runtime, result));
        drop((ConnectGuard { endpoint: Arc::clone(&endpoint), runtime, is_finished: false }, sender));
        let error =
            endpoint.ready(Instant::now() + Duration::from_secs(1)).await.expect_err("no server is running");
        assert!(error.message().contains("no server is listening"), "{error}");
    }

    fn paused_runtime() -> Runtime {
        Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
    }

    /// Returns the endpoint of a worker in a static list, with a connection of the current runtime.
    async fn connected_endpoint() -> Arc<Endpoint> {
        let network = MemoryNetwork::new(1);
        let server = Server::builder().transport(network.host([10, 0, 0, 1]));
        let server = server.register("echo", |bytes: bytes::Bytes| async move { Ok(bytes) });
        tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());

        let registry = WorkerRegistry::static_list(["10.0.0.1:80"]).transport(network.host([10, 0, 0, 2]));
        let endpoint = Arc::clone(registry.build().snapshot().workers[0].endpoint());
        endpoint.ready(Instant::now() + Duration::from_secs(1)).await.unwrap();
        endpoint
    }

    #[test]
    fn the_connection_of_an_idle_runtime_does_not_prove_that_a_method_is_still_missing() {
        let (idle, method) = (paused_runtime(), MethodId::from_name("resize"));
        let endpoint = idle.block_on(connected_endpoint());
        endpoint.missing_methods.insert(method, endpoint.connected_process().unwrap());

        assert!(idle.block_on(async { endpoint.lacks_method(method) }));
        assert!(!paused_runtime().block_on(async { endpoint.lacks_method(method) }));
    }

    #[test]
    fn the_connection_of_an_idle_runtime_does_not_hide_a_lost_connection() {
        let idle = paused_runtime();
        let endpoint = idle.block_on(connected_endpoint());

        let error = Status::new(Reason::ConnectionLost, Executed::Unknown, "the connection was reset");
        paused_runtime().block_on(async { endpoint.handle_connection_lost(&error) });
        assert!(!endpoint.is_reachable.load(Ordering::Relaxed));
    }
}
