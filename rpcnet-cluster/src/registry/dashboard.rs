//! The health of all workers, for operators: as values and as a text table.

use std::{collections::BTreeMap, fmt, net::SocketAddr, sync::Arc, time::Duration};

use super::{
    WorkerRegistry,
    failed_workers::FailedWorker,
    worker::{Worker, utilization},
};
use crate::{
    base::{CircuitState, NodeId},
    health::EjectedMethod,
};

/// The maximum number of characters of a label in the table.
const LABEL_MAX: usize = 32;

/// The health of a worker, as seen by this process.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, Health, LoadBalancing, WorkerRegistry, health_dashboard};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
/// let dashboard = health_dashboard(&registry);
/// assert_eq!(dashboard.count(Health::Failed), 0);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Health {
    /// The worker gets calls.
    Healthy,
    /// The worker is suspected, reports itself as degraded, or is ejected because connecting or calls failed. Clients prefer
    /// other workers, and send it single calls that test whether it has recovered. See [`WorkerHealth::reason`].
    Degraded,
    /// The worker is shutting down. It finishes its running calls and gets no new ones.
    Draining,
    /// The worker failed within the last ten minutes and has not returned.
    Failed,
}

impl Health {
    const ALL: [Health; 4] = [Health::Healthy, Health::Degraded, Health::Draining, Health::Failed];
}

/// The health and load of one worker: a row of the [`HealthDashboard`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, LoadBalancing, WorkerRegistry, health_dashboard};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
/// for worker in health_dashboard(&registry).workers() {
///     println!("{} at {}: {} {:?}", worker.label, worker.addr, worker.health, worker.reason);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct WorkerHealth {
    /// The node id.
    pub id: NodeId,
    /// The label of the node; may be empty.
    pub label: Arc<str>,
    /// The address at which the worker serves calls, or did before it failed.
    pub addr: SocketAddr,
    /// The tags. A worker whose tags do not match the selector of a client gets no calls from it.
    pub tags: Arc<BTreeMap<String, String>>,
    /// The health of the worker.
    pub health: Health,
    /// The reason why the worker is [`Health::Degraded`], for example `connecting failed`.
    pub reason: Option<&'static str>,
    /// The error of the last failed connection or call through this registry, even if the worker has recovered since. While
    /// the worker is not ready, its own reason.
    pub last_error: Option<Arc<str>>,
    /// The last error of any call, which can be a normal result of its method. For `rpcnet-http`.
    #[doc(hidden)]
    pub last_call_error: Option<Arc<str>>,
    /// The methods whose calls the worker has lost in this registry. It still gets the calls of its other methods.
    pub ejected_methods: Vec<EjectedMethod>,
    /// The state of the worker's circuit breaker in this registry: not closed if the worker is ejected for any method.
    /// `None` for a failed worker.
    pub circuit: Option<CircuitState>,
    /// Whether this registry has an open connection to the worker.
    pub is_connected: bool,
    /// The number of calls in flight through this registry.
    pub in_flight: u32,
    /// The number of attempts that this registry has sent to the worker's process. 0 for a failed worker.
    pub attempts: u64,
    /// The number of these attempts that have failed, including those in which the method returned an error.
    pub failed_attempts: u64,
    /// The number of concurrent calls that the worker can handle. `None` if it advertises no capacity.
    pub capacity: Option<u32>,
    /// The estimated response time; see [`Worker::latency`].
    pub latency: Option<Duration>,
}

impl WorkerHealth {
    fn from_worker(worker: &Worker) -> Self {
        let ejected = worker.endpoint().health().ejected_methods(tokio::time::Instant::now().into_std());
        let (attempts, failed_attempts) = worker.endpoint().load().attempt_counts();
        let reason = worker.degraded_reason();
        let health = match reason {
            _ if worker.is_draining() => Health::Draining,
            Some(_) => Health::Degraded,
            None => Health::Healthy,
        };
        Self {
            id: worker.id,
            label: Arc::clone(&worker.label),
            addr: worker.addr,
            tags: Arc::clone(&worker.tags),
            health,
            reason,
            last_error: worker.not_ready_reason().map(Arc::from).or_else(|| worker.endpoint().last_error()),
            last_call_error: worker.endpoint().last_call_error(),
            ejected_methods: ejected.into_iter().map(|(method, _)| method).collect(),
            circuit: Some(worker.endpoint().circuit_state()),
            is_connected: worker.endpoint().channel().is_connected(),
            in_flight: worker.in_flight(),
            attempts,
            failed_attempts,
            capacity: worker.capacity,
            latency: worker.latency(),
        }
    }

    /// Returns `None` for a node that did not serve calls.
    fn from_failed_worker(worker: &FailedWorker) -> Option<Self> {
        Some(Self {
            id: worker.node.id,
            label: Arc::clone(&worker.node.label),
            addr: worker.node.rpc_addr?,
            tags: Arc::clone(&worker.node.tags),
            health: Health::Failed,
            reason: None,
            last_error: None,
            last_call_error: None,
            ejected_methods: Vec::new(),
            circuit: None,
            is_connected: false,
            in_flight: 0,
            attempts: 0,
            failed_attempts: 0,
            capacity: worker.node.capacity,
            latency: None,
        })
    }

    /// Returns the calls in flight through this registry as a share of the capacity, or `None` if the worker advertises no
    /// capacity.
    pub fn utilization(&self) -> Option<f64> {
        utilization(self.in_flight, self.capacity)
    }
}

/// The health of all workers at one moment, from [`health_dashboard`].
///
/// Its text form is a table for a terminal, about 100 columns wide before the tags:
///
/// ```text
/// workers         4
///   healthy       2   50.0 %
///   degraded      1   25.0 %
///   draining      0    0.0 %
///   failed        1   25.0 %
///
/// worker                            address                state     calls  capacity    load    latency  tags
/// worker-1                          127.0.0.1:40001        healthy       3        16    19 %     2.1 ms  role=worker
/// worker-2                          127.0.0.1:40002        degraded      0         -       -          -  role=worker
///     connecting failed: cannot connect to 127.0.0.1:40002: no server is listening there
/// ```
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, LoadBalancing, WorkerRegistry, health_dashboard};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let dashboard = health_dashboard(&WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma));
/// assert!(dashboard.workers().is_empty());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct HealthDashboard {
    workers: Vec<WorkerHealth>,
}

/// Returns the current health of the workers in a registry, including those that failed within the last ten minutes and have
/// not returned.
///
/// Takes a few hundred nanoseconds per worker and does not block calls.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, LoadBalancing, WorkerRegistry, health_dashboard};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
/// let dashboard = health_dashboard(&registry);
/// println!("{dashboard}");
/// assert_eq!(dashboard.total(), 0);
/// # Ok(()) }
/// ```
pub fn health_dashboard(registry: &WorkerRegistry) -> HealthDashboard {
    let (snapshot, now) = (registry.snapshot(), tokio::time::Instant::now().into_std());
    let is_still_failed = |worker: &&FailedWorker| {
        worker.is_recent(now) && snapshot.nodes.binary_search_by_key(&worker.node.id, |node| node.id).is_err()
    };
    let failed =
        snapshot.failed_workers.iter().filter(is_still_failed).filter_map(WorkerHealth::from_failed_worker);
    HealthDashboard {
        workers: snapshot.workers.iter().map(WorkerHealth::from_worker).chain(failed).collect(),
    }
}

impl HealthDashboard {
    /// Returns all workers. Failed ones are at the end.
    pub fn workers(&self) -> &[WorkerHealth] {
        &self.workers
    }

    /// Returns the number of workers, including failed ones.
    pub fn total(&self) -> usize {
        self.workers.len()
    }

    /// Returns the number of workers with this health.
    pub fn count(&self, health: Health) -> usize {
        self.workers.iter().filter(|worker| worker.health == health).count()
    }

    /// Returns the percentage of workers with this health, or 0 if there are no workers.
    pub fn percent(&self, health: Health) -> f64 {
        if self.workers.is_empty() { 0.0 } else { self.count(health) as f64 * 100.0 / self.total() as f64 }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Draining => "draining",
            Health::Failed => "failed",
        })
    }
}

impl fmt::Display for HealthDashboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<12} {:>4}", "workers", self.total())?;
        for health in Health::ALL {
            writeln!(f, "  {health:<10} {:>4}  {:>5.1} %", self.count(health), self.percent(health))?;
        }
        if !self.workers.is_empty() {
            writeln!(f)?;
            write!(f, "{:<LABEL_MAX$}  {:<21}  {:<8}", "worker", "address", "state")?;
            writeln!(f, "  {:>5}  {:>8}  {:>6}  {:>9}  tags", "calls", "capacity", "load", "latency")?;
        }
        self.workers.iter().try_for_each(|worker| writeln!(f, "{worker}"))
    }
}

impl fmt::Display for WorkerHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addr, health, in_flight, .. } = self;
        let unknown = || "-".to_owned();
        let capacity = self.capacity.map_or_else(unknown, |capacity| capacity.to_string());
        let load = self.utilization().map_or_else(unknown, |load| format!("{:.0} %", load * 100.0));
        let latency =
            self.latency.map_or_else(unknown, |latency| format!("{:.1} ms", latency.as_secs_f64() * 1e3));
        write!(f, "{:<LABEL_MAX$}  {:<21}  {health:<8}", self.display_name(), addr.to_string())?;
        write!(f, "  {in_flight:>5}  {capacity:>8}  {load:>6}  {latency:>9}")?;
        let tags: Vec<_> = self.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
        if !tags.is_empty() {
            write!(f, "  {}", printable(&tags.join(",")))?;
        }
        for ejected in &self.ejected_methods {
            write!(f, "\n    ejected for {}", printable(&ejected.to_string()))?;
        }
        match (self.reason, &self.last_error) {
            (Some(reason), _) if self.ejected_methods.iter().any(|ejected| ejected.reason() == reason) => {
                Ok(())
            }
            (Some(reason), Some(error)) => write!(f, "\n    {reason}: {}", printable(error)),
            (Some(reason), None) => write!(f, "\n    {reason}"),
            (None, _) => Ok(()),
        }
    }
}

impl WorkerHealth {
    /// Returns the label, or the id if there is no label.
    fn display_name(&self) -> String {
        let label = if self.label.is_empty() { self.id.to_string() } else { self.label.to_string() };
        printable(&label).chars().take(LABEL_MAX).collect()
    }
}

/// Replaces control characters. The text comes from another process and could manipulate the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}
