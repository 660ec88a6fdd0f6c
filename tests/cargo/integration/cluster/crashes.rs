//! Calls and events in a cluster whose workers crash.

use std::{net::SocketAddr, time::Duration};

use rpcnet::{CallError, Executed, prelude::*};
use rpcnet_cluster::{
    ClusterEvent, ResilientClient,
    testkit::{TestCluster, TestNode, TestNodeBuilder},
};
use tokio::time::Instant;

use crate::test_server::{BenchClient, BenchHandler, BenchServer, wait_for_delivery};

/// A cluster of a gateway and three workers.
struct WorkerCluster {
    cluster: TestCluster,
    gateway: TestNode,
    workers: Vec<TestNode>,
    handlers: Vec<BenchHandler>,
}

impl WorkerCluster {
    async fn new() -> Self {
        let cluster = TestCluster::new(7);
        let gateway = cluster.node("gateway").tag("role", "gateway").start().await;
        let handlers: Vec<_> = (0..3).map(|_| BenchHandler::default()).collect();
        let mut workers = Vec::new();
        for (handler, label) in handlers.iter().zip(["a", "b", "c"]) {
            workers.push(worker_node(&cluster, label, handler).start().await);
        }
        cluster.converged().await;
        Self { cluster, gateway, workers, handlers }
    }

    fn client(&self) -> BenchClient<ResilientClient> {
        BenchClient::new(ResilientClient::new(self.gateway.registry()).select("role=worker").unwrap())
    }

    /// The worker whose handler runs.
    fn busy_worker(&self) -> usize {
        self.handlers
            .iter()
            .position(|handler| handler.started_calls() > handler.finished_calls())
            .expect("one handler is running")
    }
}

fn worker_node(cluster: &TestCluster, label: &str, handler: &BenchHandler) -> TestNodeBuilder {
    let handler = handler.clone();
    cluster.node(label).tag("role", "worker").serve(|server| server.service(BenchServer::new(handler)))
}

#[tokio::test(start_paused = true)]
async fn a_crashed_worker_is_reported_once_and_removed_within_seconds() {
    let worker_cluster = WorkerCluster::new().await;
    let registry = worker_cluster.gateway.registry();
    let mut events = registry.subscribe();
    while registry.worker_count() < 3 {
        events.recv().await.unwrap();
    }
    let victim = worker_cluster.workers[1].membership().local_node_id();
    let killed = Instant::now();
    worker_cluster.workers[1].kill();
    let failed = loop {
        if let ClusterEvent::NodeFailed(node) = events.recv().await.unwrap() {
            break node;
        }
    };
    assert!(killed.elapsed() < Duration::from_secs(8), "{:?}", killed.elapsed());
    assert_eq!((failed.id, failed.rpc_addr), (victim, Some("10.0.0.3:7000".parse().unwrap())));
    assert_eq!(failed.tags.get("role").map(String::as_str), Some("worker"));
    assert_eq!(registry.worker_count(), 2);
    // The failure is reported only once.
    tokio::time::sleep(Duration::from_secs(60)).await;
    let more_events = std::iter::from_fn(|| poll_once(events.recv())).flatten();
    assert_eq!(more_events.filter(|event| matches!(event, ClusterEvent::NodeFailed(_))).count(), 0);
    worker_cluster.cluster.converged().await;
}

/// Also covers a lost host, which only the φ detector can detect.
#[tokio::test(start_paused = true)]
async fn every_node_reports_a_crashed_worker_or_a_lost_host_once() {
    for host_lost in [false, true] {
        let worker_cluster = WorkerCluster::new().await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let (victim, id) =
            (&worker_cluster.workers[1], worker_cluster.workers[1].membership().local_node_id());
        let others = [&worker_cluster.gateway, &worker_cluster.workers[0], &worker_cluster.workers[2]];
        let registries: Vec<_> = others.iter().map(|node| node.registry()).collect();
        let mut events: Vec<_> = registries.iter().map(|registry| registry.subscribe()).collect();
        let failed_at = Instant::now();
        if host_lost {
            others.iter().for_each(|other| worker_cluster.cluster.disconnect(other, victim));
        } else {
            victim.kill();
        }
        let mut slowest = Duration::ZERO;
        for (events, registry) in events.iter_mut().zip(&registries) {
            let failed = loop {
                if let ClusterEvent::NodeFailed(node) = events.recv().await.unwrap() {
                    break node;
                }
            };
            slowest = slowest.max(failed_at.elapsed());
            assert_eq!((failed.id, failed.addr.port(), failed.tag("role")), (id, 7_946, Some("worker")));
            assert!(
                registry.workers().iter().all(|worker| worker.id != id),
                "the registry removes the failed worker"
            );
        }
        let (least, most) = if host_lost { (4, 8) } else { (0, 2) };
        let range = Duration::from_secs(least)..=Duration::from_secs(most);
        assert!(range.contains(&slowest), "host_lost={host_lost}: {slowest:?}");
        tokio::time::sleep(Duration::from_secs(60)).await;
        for events in &mut events {
            let more_events = std::iter::from_fn(|| poll_once(events.recv())).flatten();
            let unexpected: Vec<_> =
                more_events.filter(|event| !matches!(event, ClusterEvent::NodeJoined(_))).collect();
            assert_eq!(unexpected, [], "one failure event, and no other");
        }
    }
}

/// Polls a future once, and returns its result if it is ready.
fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    match std::pin::pin!(future).poll(&mut cx) {
        std::task::Poll::Ready(value) => Some(value),
        std::task::Poll::Pending => None,
    }
}

/// Calls recover within milliseconds, before the failure is reported.
#[tokio::test(start_paused = true)]
async fn calls_in_flight_on_a_crashed_worker_are_retried_within_milliseconds() {
    let worker_cluster = WorkerCluster::new().await;
    let bench = worker_cluster.client();
    let calls: Vec<_> = (0..30)
        .map(|n| {
            let bench = bench.clone();
            tokio::spawn(async move { bench.slow_echo(n.to_string()).await })
        })
        .collect();
    wait_for_delivery().await;
    let killed = Instant::now();
    assert!(
        worker_cluster.handlers[0].started_calls() > worker_cluster.handlers[0].finished_calls(),
        "calls are in flight on the worker"
    );
    worker_cluster.workers[0].kill();
    for (n, call) in calls.into_iter().enumerate() {
        assert_eq!(call.await.unwrap().unwrap(), n.to_string());
    }
    assert!(killed.elapsed() < Duration::from_millis(150), "{:?}", killed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_failing_call_tries_every_worker_and_its_error_lists_them() {
    let worker_cluster = WorkerCluster::new().await;
    worker_cluster.workers.iter().for_each(TestNode::kill);
    let error = worker_cluster.client().echo("hello".into()).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    let text = error.to_string();
    for worker in ["10.0.0.2:7000", "10.0.0.3:7000", "10.0.0.4:7000"] {
        assert!(text.contains(worker), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_have_run_is_not_retried_unless_it_is_idempotent() {
    let worker_cluster = WorkerCluster::new().await;
    let call = tokio::spawn({
        let bench = worker_cluster.client();
        async move { bench.wait().await }
    });
    wait_for_delivery().await;
    worker_cluster.workers[worker_cluster.busy_worker()].kill();
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    let started_calls: usize = worker_cluster.handlers.iter().map(BenchHandler::started_calls).sum();
    assert_eq!(started_calls, 1);
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_during_a_crash_and_a_restart() {
    let worker_cluster = WorkerCluster::new().await;
    let bench = worker_cluster.client();
    let calls = tokio::spawn(async move {
        for n in 0..2_000 {
            assert_eq!(bench.echo(n.to_string()).await.unwrap(), n.to_string());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    tokio::time::sleep(Duration::from_secs(5)).await;
    worker_cluster.workers[2].kill();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let handler = BenchHandler::default();
    worker_node(&worker_cluster.cluster, "c", &handler).start().await;
    calls.await.unwrap();
    worker_cluster.cluster.converged().await;
    assert!(
        worker_cluster
            .gateway
            .registry()
            .workers()
            .iter()
            .any(|worker| &*worker.label == "c" && worker.is_healthy())
    );
}

/// A retry goes to the same instance, or the outcome is reported as unknown.
#[tokio::test(start_paused = true)]
async fn a_keyed_call_on_a_crashed_worker_does_not_run_on_another() {
    let worker_cluster = WorkerCluster::new().await;
    let bench = worker_cluster.client();
    let id = Uuid::from_u128(7);
    assert_eq!(bench.charge(id, "alice".into(), 500).await.unwrap(), 500);
    assert_eq!(
        bench.charge(id, "alice".into(), 500).await.unwrap(),
        500,
        "the retry returns the cached response"
    );
    let call = tokio::spawn({
        let bench = bench.clone();
        async move { bench.charge(Uuid::from_u128(8), "alice".into(), 500).await }
    });
    wait_for_delivery().await;
    worker_cluster.workers[worker_cluster.busy_worker()].kill();
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    let started_calls: usize = worker_cluster.handlers.iter().map(BenchHandler::started_calls).sum();
    assert_eq!(started_calls, 2, "each request ran once");
}

#[tokio::test(start_paused = true)]
async fn invalid_datagrams_on_the_gossip_port_affect_neither_members_nor_calls() {
    let worker_cluster = WorkerCluster::new().await;
    let socket = worker_cluster.cluster.network().host([10, 9, 9, 9]).bind_datagram_socket(0).unwrap();
    let nodes: Vec<_> = worker_cluster.workers.iter().chain([&worker_cluster.gateway]).collect();
    let bench = worker_cluster.client();
    for n in 0..200u8 {
        let garbage: Vec<u8> = (0..n).map(|byte| byte.wrapping_mul(n) ^ 0x5a).collect();
        for node in &nodes {
            socket
                .send_to(&garbage, SocketAddr::new(node.ip(), node.membership().local_addr().port()))
                .unwrap();
        }
        assert_eq!(bench.echo(n.to_string()).await.unwrap(), n.to_string());
    }
    wait_for_delivery().await;
    for node in &nodes {
        assert_eq!(node.membership().visible_nodes().len(), 4);
        assert_eq!(node.membership().counters().datagram_decode_errors.total(), 200);
    }
}
