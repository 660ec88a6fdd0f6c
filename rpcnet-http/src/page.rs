//! The live page, and the events that update it. The browser computes the charts, so the server keeps no history,
//! and an unused port costs almost nothing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{
    Extension,
    extract::State,
    http::header,
    response::{Html, IntoResponse, Sse, sse::Event},
};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rpcnet::{
    metrics::{BUCKET_BOUNDS_MICROS, CallDurations, Side, call_durations},
    workspace::OpenSummary,
};
use rpcnet_cluster::{
    Health, NodeId, WorkerHealth,
    status::{Member, MemberState, QueueStatus, Severity, remove_replaced},
};
use serde_json::{Value, json};

use crate::{
    event_log::{LoggedEvent, display_name},
    problems::ProblemFinder,
    process::Process,
    source::Source,
};

/// The time between two updates. An event of the cluster causes an earlier one.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two updates, and the delay after an event. The registry applies the event meanwhile.
const UPDATE_DELAY: Duration = Duration::from_millis(200);

/// The maximum number of rows of a table. In a larger cluster, the page shows the unhealthy nodes first.
const ROWS_MAX: usize = 200;

pub(crate) async fn html() -> impl IntoResponse {
    let policy = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:";
    ([(header::CONTENT_SECURITY_POLICY, policy)], Html(include_str!("page.html")))
}

pub(crate) async fn events(
    State(process): State<Arc<Process>>,
    Extension(source): Extension<Source>,
) -> impl IntoResponse {
    let ticks = stream::unfold(process.event_log.subscribe(), |mut events| async {
        let _ = tokio::time::timeout(UPDATE_INTERVAL - UPDATE_DELAY, events.changed()).await;
        tokio::time::sleep(UPDATE_DELAY).await;
        Some(((), events))
    });
    let finder = Arc::<Mutex<ProblemFinder>>::default();
    let updates =
        stream::iter([()]).chain(ticks).then(move |()| snapshot(Arc::clone(&process), Arc::clone(&finder)));
    let events = updates.map(|update| Ok::<_, Infallible>(Event::default().data(update.to_string())));
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], Sse::new(events.take_until(source.shutdown().clone().requested())))
}

async fn snapshot(process: Arc<Process>, finder: Arc<Mutex<ProblemFinder>>) -> Value {
    let Nodes { members, workers, replaced } = Nodes::read(&process).await;
    let (problems, tree) = finder.lock().find(&process, shown(&members), shown(&workers));

    let server = process.server.get().map(|server| {
        let load = server.load();
        json!({ "running": load.running(), "queued": load.queued(), "connections": load.connections() })
    });
    let queues =
        Vec::from_iter(process.server.get().into_iter().flat_map(|server| QueueStatus::of(server.load())));
    let store = process.server.get().and_then(|server| server.keyed_gauge().store_health());
    let store = store
        .map(|health| json!({ "kind": health.kind, "error": health.error.map(|error| error.to_string()) }));
    let quorum = process.node.get().filter(|node| node.has_gossip()).map(|node| {
        let quorum = *node.quorum().borrow();
        json!({ "held": node.holds_quorum(), "visible": quorum.visible, "needed": quorum.needed, "total": quorum.total })
    });
    let (not_ready, node) =
        (process.check_ready().err().map(|cause| cause.to_string()), process.local_node());
    let log = process.event_log.borrow();
    let errors = tree.causes.iter().filter(|cause| cause.problem.severity == Severity::Error);
    let own_id = node.as_ref().map(|node| node.id);
    json!({
        "time": unix_millis(SystemTime::now()),
        "name": node.map(|node| display_name(&node.label, node.id)),
        "notReady": not_ready,
        "server": server,
        "queues": table(&queues, queue_row),
        "store": store,
        "requests": table(&open_requests(&process), request_row),
        "quorum": quorum,
        "problems": table(&problems, Value::clone),
        "methods": table(&tree.methods, |row| json!(row)),
        "failingWorkers": Vec::from_iter(errors.flat_map(|cause| &cause.workers)),
        "members": table(&members, |member| member_row(member, &replaced)),
        "workers": table(&workers, worker_row),
        "partition": log.partition.as_ref().map(|sides| sides.each_ref().map(|side| partition_side(side, own_id, &members))),
        "events": Value::from_iter(log.events.iter().map(event_row)),
        "bucketBoundsMicros": BUCKET_BOUNDS_MICROS,
        "calls": { "served": calls(Side::Server), "sent": calls(Side::Client) },
    })
}

/// The rows of the tables, the unhealthy ones first.
struct Nodes {
    members: Vec<Member>,
    workers: Vec<WorkerHealth>,
    /// The earlier processes of restarted members. They have no rows of their own.
    replaced: Vec<Member>,
}

impl Nodes {
    async fn read(process: &Process) -> Self {
        let mut members = match process.node.get() {
            Some(node) => node.member_reports().await,
            None => Vec::new(),
        };
        let replaced = remove_replaced(&mut members);
        members.sort_by_key(|member| {
            (member.state == MemberState::Left, member.condition() == "alive", Reverse(member.state))
        });

        // A registry lists failed workers for longer than a node does, and can exist without one.
        let mut workers = process.workers();
        let running = workers.iter().filter(|worker| worker.health != Health::Failed);
        let addresses = BTreeSet::from_iter(running.clone().map(|worker| worker.addr));
        let labels = BTreeSet::from_iter(
            running.map(|worker| Arc::clone(&worker.label)).filter(|label| !label.is_empty()),
        );
        let listed = BTreeSet::from_iter(members.iter().map(|member| NodeId::new(member.id)));

        workers.retain(|worker| {
            let has_successor = addresses.contains(&worker.addr) || labels.contains(&worker.label);
            worker.health != Health::Failed || listed.contains(&worker.id) || !has_successor
        });
        workers.sort_by_key(|worker| Reverse((worker.health, worker.is_connected)));
        Self { members, workers, replaced }
    }
}

fn shown<T>(rows: &[T]) -> &[T] {
    &rows[..rows.len().min(ROWS_MAX)]
}

fn table<T>(rows: &[T], row: impl Fn(&T) -> Value) -> Value {
    json!({ "total": rows.len(), "rows": Value::from_iter(shown(rows).iter().map(row)) })
}

fn member_row(member: &Member, replaced: &[Member]) -> Value {
    json!({
        "name": member.name(),
        "address": member.addr,
        "state": member.state,
        "reason": replaced.iter().any(|earlier| earlier.is_replaced_by(member)).then_some("restarted"),
        "services": member.services(),
        "version": member.version(),
        "tags": member.tags,
    })
}

fn worker_row(worker: &WorkerHealth) -> Value {
    let ejected = Vec::from_iter(worker.ejected_methods.iter().map(ToString::to_string)).join("; ");
    // The failure of a degraded worker explains its state.
    let last_error = worker.reason.and(worker.last_error.as_deref()).or(worker.last_call_error.as_deref());

    json!({
        "id": worker.id.to_string(),
        "name": display_name(&worker.label, worker.id),
        "attempts": worker.attempts,
        "failedAttempts": worker.failed_attempts,
        "address": worker.addr,
        "state": worker.health.to_string(),
        "inFlight": worker.in_flight,
        "capacity": worker.capacity,
        "latencyMicros": worker.latency.map(|latency| latency.as_secs_f64() * 1e6),
        "circuit": worker.circuit.map(|state| state.to_string()),
        "reason": worker.reason,
        "lastError": if ejected.is_empty() { last_error } else { Some(&*ejected) },
    })
}

fn queue_row((method, queue): &(String, QueueStatus)) -> Value {
    json!({
        "name": method,
        "limit": queue.limit,
        "running": queue.running,
        "queued": queue.queued,
        "shed": queue.shed,
        "waits": queue.waits,
        "waitMicros": queue.wait_micros,
    })
}

fn open_requests(process: &Process) -> Vec<OpenSummary> {
    process.server.get().map(|server| server.keyed_gauge().open_requests()).unwrap_or_default()
}

fn request_row(summary: &OpenSummary) -> Value {
    let state = match summary {
        OpenSummary { needing_operator: 1.., .. } => "needs operator",
        OpenSummary { delayed: 1.., .. } => "delayed",
        _ => "on time",
    };
    json!({
        "name": summary.method,
        "state": state,
        "open": summary.open,
        "delayed": summary.delayed,
        "needingOperator": summary.needing_operator,
        "oldestSeconds": summary.oldest_age.as_secs(),
        "step": summary.step,
        "atStep": summary.at_step,
        "error": summary.error,
    })
}

fn partition_side(side: &[NodeId], own_id: Option<NodeId>, members: &[Member]) -> Value {
    let labels: BTreeMap<_, _> =
        members.iter().map(|member| (NodeId::new(member.id), &*member.label)).collect();
    let mut nodes = table(side, |id| display_name(labels.get(id).unwrap_or(&""), *id).into());
    nodes["hasThisNode"] = own_id.is_some_and(|id| side.contains(&id)).into();
    nodes
}

fn event_row(event: &LoggedEvent) -> Value {
    json!({ "time": unix_millis(event.time), "level": event.level, "text": event.text })
}

fn calls(side: Side) -> Value {
    let row = |calls: CallDurations| json!({ "method": *calls.method, "status": calls.status_code, "buckets": calls.buckets });
    call_durations(side).into_iter().map(row).collect()
}

fn unix_millis(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64() * 1e3
}
