//! The process that forwards calls to the workers. It is stateless, so a cluster can have several gateways.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet_app::{http::HttpServer, prelude::*};
use rpcnet_cluster::{
    ClusterEvent, ClusterMembership, LoadBalancing, MemberView, WorkerRegistry, health_dashboard,
    membership::DRAINING_TAG,
};

use crate::{
    child::ReadyMessage,
    children::kill_process,
    compression::{CompressError, CompressResponse, Compression, CompressionClient, CompressionServer},
    monitor::{ClusterReport, EventKind, KillReport, Monitor, MonitorServer, WorkerEvent, WorkerStatus},
};

/// Joins the cluster, and serves [`Compression`] and [`Monitor`] until the process exits.
pub(crate) async fn run() -> Result<(), Box<dyn Error>> {
    let app = App::from_vars([("RPCNET_LABEL", "gateway")])?
        .tag("role", "gateway")
        .balancing(LoadBalancing::LeastConnections)
        .with_http(|http| http.allow_calls([])) // only the live page and the metrics, because `Monitor` can kill processes
        .bind()
        .await?;
    ReadyMessage::of(&app).print()?;

    // The gateway serves `Compression` too, and must not select itself.
    let workers = CompressionClient::new(app.client().select("role=worker")?);
    let monitor = MonitorService {
        http: app.http().clone(),
        cluster: app.node().clone(),
        registry: app.client().registry().clone(),
        event_log: Arc::new(EventLog::new()),
    };

    app.task(record_events(Arc::clone(&monitor.event_log), monitor.registry.clone()))
        .service(CompressionServer::new(GatewayService { workers }))
        .service(MonitorServer::new(monitor))
        .run_until(std::future::pending()) // the parent process handles Ctrl-C
        .await?;
    Ok(())
}

struct GatewayService {
    workers: CompressionClient<ResilientClient>,
}

impl Compression for GatewayService {
    /// The resilient client retries on other workers if one fails. The call inherits the deadline of the gateway's caller, and
    /// is cancelled with it.
    async fn compress(&self, chunk: Bytes) -> Result<CompressResponse, CompressError> {
        Ok(self.workers.compress(chunk).await?)
    }
}

struct MonitorService {
    http: HttpServer,
    cluster: ClusterMembership,
    registry: WorkerRegistry,
    event_log: Arc<EventLog>,
}

impl Monitor for MonitorService {
    async fn page_url(&self) -> rpcnet::Result<String> {
        Ok(format!("http://{}/", self.http.local_addr()))
    }

    async fn report(&self, from_event: u32) -> rpcnet::Result<ClusterReport> {
        let mut rows = BTreeMap::new();
        // A restarted worker can appear twice. The last insertion, with the highest generation, remains.
        let mut members = self.cluster.members().await;
        members.retain(|member| member.node.tag(DRAINING_TAG).is_none()); // a starting worker gets no calls yet
        members.sort_by_key(|member| member.node.generation);
        for member in members.iter().filter(|member| member.node.tag("role") == Some("worker")) {
            rows.insert(member.node.label.to_string(), self.worker_status(member));
        }
        let events = self.event_log.events_from(from_event);
        Ok(ClusterReport { at: self.event_log.elapsed(), workers: rows.into_values().collect(), events })
    }

    async fn kill(&self, label: String, pid: i32) -> rpcnet::Result<KillReport> {
        let worker = self.registry.workers().into_iter().find(|worker| *worker.label == *label);
        let worker = worker.ok_or_else(|| AppError::msg(format_args!("unknown worker: {label}")))?;
        let start = Instant::now();
        // Prefers two calls in flight, because one can finish between this check and the signal.
        while worker.in_flight() < if start.elapsed() < Self::PREFER_BUSIER_FOR { 2 } else { 1 } {
            if start.elapsed() > Self::BUSY_TIMEOUT {
                return Err(AppError::msg(format_args!(
                    "{label} had no call in flight for {:?}",
                    Self::BUSY_TIMEOUT
                )));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // Read before the signal: microseconds later, the calls are already retried on other workers.
        let in_flight = worker.in_flight();
        kill_process(pid)?;
        Ok(KillReport { at: self.event_log.elapsed(), in_flight })
    }
}

impl MonitorService {
    /// The time to wait for two calls in flight. After this, one is enough.
    const PREFER_BUSIER_FOR: Duration = Duration::from_millis(200);
    /// The maximum time to wait for a call in flight. At half load, there is one every few milliseconds.
    const BUSY_TIMEOUT: Duration = Duration::from_secs(2);

    fn worker_status(&self, member: &MemberView) -> WorkerStatus {
        let dashboard = health_dashboard(&self.registry);
        let worker = dashboard.workers().iter().find(|worker| worker.id == member.node.id);
        WorkerStatus {
            label: member.node.label.to_string(),
            state: format!("{:?}", member.state).to_lowercase(),
            phi: member.phi,
            in_flight: worker.map_or(0, |worker| worker.in_flight),
            ejected_for: worker.and_then(|worker| worker.ejected_methods.first()).map(ToString::to_string),
        }
    }
}

/// The cluster events, with their times.
#[derive(Debug)]
struct EventLog {
    start: Instant,
    events: Mutex<Vec<WorkerEvent>>,
}

impl EventLog {
    /// The maximum number of events. A run has about ten. Later events are dropped.
    const EVENTS_MAX: usize = 1000;

    fn new() -> Self {
        Self { start: Instant::now(), events: Mutex::default() }
    }

    fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    fn record(&self, label: &str, kind: EventKind) {
        let mut events = self.events.lock();
        if events.len() < Self::EVENTS_MAX {
            events.push(WorkerEvent { at: self.elapsed(), label: label.to_owned(), kind });
        }
    }

    fn events_from(&self, first: u32) -> Vec<WorkerEvent> {
        self.events.lock().iter().skip(first as usize).cloned().collect()
    }
}

/// Adds the events of the cluster members to the log.
async fn record_events(event_log: Arc<EventLog>, registry: WorkerRegistry) {
    let mut events = registry.subscribe();
    while let Some(event) = events.recv().await {
        match event {
            ClusterEvent::NodeJoined(node) => event_log.record(&node.label, EventKind::Joined),
            ClusterEvent::NodeLeft(node) => event_log.record(&node.label, EventKind::Left),
            ClusterEvent::NodeSuspected { node, phi } => {
                event_log.record(&node.label, EventKind::Suspected { phi });
            }
            ClusterEvent::NodeFailed(node) => event_log.record(&node.label, EventKind::Failed),
            ClusterEvent::NodeRecovered(node) => event_log.record(&node.label, EventKind::Recovered),
            _ => {}
        }
    }
}
