//! The live page, and the events that update it. The browser computes the charts, so the server keeps no history,
//! and an unused port costs almost nothing.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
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
use rpcnet::metrics::{BUCKET_BOUNDS_MICROS, CallDurations, Side, call_durations};
use rpcnet_cluster::{CircuitState, MemberView, NodeId, NodeState, WorkerHealth};
use serde_json::{Value, json};

use crate::{
    event_log::{LoggedEvent, display_name},
    listener::Connection,
    process::Process,
    prometheus::state_name,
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
    Extension(connection): Extension<Arc<Connection>>,
) -> impl IntoResponse {
    let ticks = stream::unfold(process.event_log.subscribe(), |mut events| async {
        let _ = tokio::time::timeout(UPDATE_INTERVAL - UPDATE_DELAY, events.changed()).await;
        tokio::time::sleep(UPDATE_DELAY).await;
        Some(((), events))
    });
    let updates = stream::iter([()]).chain(ticks).then(move |()| snapshot(Arc::clone(&process)));
    let events = updates.map(|update| Ok::<_, Infallible>(Event::default().data(update.to_string())));
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], Sse::new(events.take_until(connection.shutdown.clone().requested())))
}

async fn snapshot(process: Arc<Process>) -> Value {
    let (mut members, mut workers) = (process.members().await, process.workers());
    members.sort_by_key(|member| (member.state == NodeState::Left, Reverse(member.state)));
    workers.sort_by_key(|worker| Reverse((worker.health, worker.is_connected)));
    let server = process.server.get().map(|server| {
        let load = server.load();
        json!({ "running": load.running(), "queued": load.queued(), "connections": load.connections() })
    });
    let store = process.server.get().and_then(|server| server.keyed_gauge().store_health());
    let store = store
        .map(|health| json!({ "kind": health.kind, "error": health.error.map(|error| error.to_string()) }));
    let quorum = process.node.get().map(|node| {
        let quorum = *node.quorum().borrow();
        json!({ "held": node.require_quorum().is_ok(), "visible": quorum.visible, "needed": quorum.needed, "total": quorum.total })
    });
    let (not_ready, node) = (process.check_ready().err(), process.local_node());
    let log = process.event_log.borrow();
    let own_id = node.as_ref().map(|node| node.id);
    json!({
        "time": unix_millis(SystemTime::now()),
        "name": node.map(|node| display_name(&node.label, node.id)),
        "notReady": not_ready,
        "server": server,
        "store": store,
        "quorum": quorum,
        "members": table(&members, member_row),
        "workers": table(&workers, worker_row),
        "partition": log.partition.as_ref().map(|sides| sides.each_ref().map(|side| partition_side(side, own_id, &members))),
        "events": Value::from_iter(log.events.iter().map(event_row)),
        "bucketBoundsMicros": BUCKET_BOUNDS_MICROS,
        "calls": { "served": calls(Side::Server), "sent": calls(Side::Client) },
    })
}

fn table<T>(rows: &[T], row: impl Fn(&T) -> Value) -> Value {
    json!({ "total": rows.len(), "rows": Value::from_iter(rows.iter().take(ROWS_MAX).map(row)) })
}

fn member_row(MemberView { node, state, .. }: &MemberView) -> Value {
    json!({ "name": display_name(&node.label, node.id), "address": node.addr, "state": state_name(*state), "tags": *node.tags })
}

fn worker_row(worker: &WorkerHealth) -> Value {
    let circuit = worker.circuit.map(|state| match state {
        CircuitState::Closed => "closed",
        CircuitState::HalfOpen => "half-open",
        CircuitState::Open => "open",
    });
    let ejected = Vec::from_iter(worker.ejected_methods.iter().map(ToString::to_string)).join("; ");
    json!({
        "name": display_name(&worker.label, worker.id),
        "address": worker.addr,
        "state": worker.health.to_string(),
        "inFlight": worker.in_flight,
        "capacity": worker.capacity,
        "latencyMicros": worker.latency.map(|latency| latency.as_secs_f64() * 1e6),
        "circuit": circuit,
        "reason": worker.reason,
        "lastError": if ejected.is_empty() { worker.last_error.as_deref() } else { Some(&*ejected) },
    })
}

fn partition_side(side: &[NodeId], own_id: Option<NodeId>, members: &[MemberView]) -> Value {
    let labels: BTreeMap<_, _> = members.iter().map(|member| (member.node.id, &*member.node.label)).collect();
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
