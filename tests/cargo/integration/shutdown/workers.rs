//! Graceful shutdown of workers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{CallOptions, Reason, prelude::*};
use rpcnet_cluster::{
    CallReport, ClusterMembership, LoadBalancing, ResilientClient,
    membership::DRAINING_TAG,
    testkit::{TestCluster, TestNode, TestNodeBuilder},
};
use tokio::{task::JoinSet, time::Instant};

/// Returns a worker whose method `work` takes one millisecond per byte of its argument.
fn worker(cluster: &TestCluster, label: &str) -> TestNodeBuilder {
    cluster.node(label).tag("role", "worker").serve(|server| {
        server.register("work", |bytes: Bytes| async move {
            tokio::time::sleep(Duration::from_millis(bytes.len() as u64)).await;
            Ok(bytes)
        })
    })
}

async fn start_cluster(labels: &[&str]) -> (TestCluster, TestNode, Vec<TestNode>) {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").balancing(LoadBalancing::RoundRobin).start().await;
    let mut workers = Vec::new();
    for label in labels {
        workers.push(worker(&cluster, label).start().await);
    }
    cluster.converged().await;
    (cluster, gateway, workers)
}

/// Calls `work` 200 times per second, 20 ms each, until the returned handle is aborted. Appends a report per call.
fn start_load(gateway: &TestNode, reports: &Arc<Mutex<Vec<CallReport>>>) -> tokio::task::AbortHandle {
    let (client, reports) = (ResilientClient::new(gateway.registry()), Arc::clone(reports));
    let calls = async move {
        let mut calls = JoinSet::new();
        loop {
            let (client, reports) = (client.clone(), Arc::clone(&reports));
            calls.spawn(async move {
                let (_, report) = client.call_with_report("work", vec![0; 20]).await;
                reports.lock().push(report);
            });
            while calls.try_join_next().is_some() {}
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::spawn(calls).abort_handle()
}

/// The calls are not idempotent, so retries cannot hide aborted calls. A rejected call would need a second attempt.
#[tokio::test(start_paused = true)]
async fn a_rolling_restart_neither_fails_nor_rejects_calls() {
    let (cluster, gateway, workers) = start_cluster(&["a", "b", "c"]).await;
    let reports = Arc::default();
    let load = start_load(&gateway, &reports);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let start = Instant::now();
    for node in &workers {
        assert_eq!(node.drain(Duration::from_secs(10)).await.calls_aborted, 0);
        worker(&cluster, node.label()).start().await;
        cluster.converged().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let elapsed = start.elapsed();
    load.abort();
    let reports = reports.lock();
    assert!(reports.len() > 1_000, "{} calls in {elapsed:?}", reports.len());
    for report in &*reports {
        assert!(report.failure.is_none() && report.attempts.len() == 1, "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_worker_finishes_its_calls_and_leaves_without_a_failure_event() {
    let (_cluster, gateway, workers) = start_cluster(&["a", "b"]).await;
    let client = ResilientClient::new(gateway.registry());
    let long: Vec<_> = (0..4)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.call("work", vec![0; 5_000]).await })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(10)).await;
    let worker = workers[0].clone();
    let draining = tokio::spawn(async move { worker.drain(Duration::from_secs(30)).await });
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let registry = gateway.registry();
    let draining_worker = registry
        .workers()
        .into_iter()
        .find(|worker| &*worker.label == "a")
        .expect("a draining worker is still a member");
    assert!(draining_worker.is_draining() && !draining_worker.is_healthy() && !draining_worker.is_degraded());
    assert!(draining_worker.in_flight() > 0, "its calls are still running");
    for _ in 0..20 {
        assert_eq!(&*registry.select_worker(None).unwrap().label, "b");
        let (response, report) = client.call_with_report("work", vec![0]).await;
        response.unwrap();
        assert_eq!(&*report.attempts[0].label, "b");
    }
    for call in long {
        call.await.unwrap().unwrap();
    }
    assert_eq!(draining.await.unwrap().calls_aborted, 0);
    gateway.wait_until_sees(&["b", "gateway"]).await;
    assert!(
        gateway
            .recorded_events()
            .iter()
            .all(|recorded| !format!("{:?}", recorded.event).starts_with("NodeFailed"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_drain_aborts_unfinished_calls_after_the_grace_period() {
    let (_cluster, gateway, workers) = start_cluster(&["a"]).await;
    let client = ResilientClient::new(gateway.registry());
    let call = tokio::spawn(async move {
        let options = CallOptions::new().timeout(Duration::from_secs(100));
        client.with(options).call("work", vec![0; 60_000]).await
    });
    tokio::time::sleep(Duration::from_millis(10)).await;
    let (start, grace) = (Instant::now(), Duration::from_secs(3));
    assert_eq!(workers[0].drain(grace).await.calls_aborted, 1);
    let most = ClusterMembership::DRAIN_NOTICE + grace + Duration::from_secs(3);
    assert!(start.elapsed() <= most, "{:?}", start.elapsed());
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(Reason::ConnectionLost), "{error}");
    gateway.wait_until_sees(&["gateway"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_new_worker_while_all_workers_drain() {
    let (cluster, gateway, workers) = start_cluster(&["a"]).await;
    let client = ResilientClient::new(gateway.registry());
    workers[0].membership().set_tag(DRAINING_TAG, "yes").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let error = client.call("work", vec![0]).await.unwrap_err();
    assert_eq!(error.reason(), Some(rpcnet_cluster::reason::NO_WORKERS), "{error}");
    assert!(error.to_string().contains("workers: 1 (1 draining)"), "{error}");
    let waiting = tokio::spawn(async move { client.call("work", vec![0]).await });
    worker(&cluster, "b").start().await;
    waiting.await.unwrap().unwrap();
    // An operator can cancel the drain.
    assert!(workers[0].membership().remove_tag(DRAINING_TAG).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(gateway.registry().workers().iter().all(rpcnet_cluster::Worker::is_healthy));
}

#[rpc_trait]
trait Prices {
    /// Returns the current price every second, without end.
    #[rpc(read)]
    async fn watch(&self, ctx: Context) -> rpcnet::Result<Streaming<u64>>;
}

struct PriceService;

impl Prices for PriceService {
    async fn watch(&self, ctx: Context) -> rpcnet::Result<Streaming<u64>> {
        assert!(!ctx.is_draining(), "a draining server accepts no calls");
        let (sender, prices) = Streaming::channel(1);
        tokio::spawn(async move {
            while !ctx.is_draining() && sender.send(100).await.is_ok() {
                let _ = tokio::time::timeout(Duration::from_secs(1), ctx.draining()).await;
            }
            sender.finish();
        });
        Ok(prices)
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_tells_handlers_to_end_their_endless_streams() {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").start().await;
    let worker = cluster.node("a").serve(|server| server.service(PricesServer::new(PriceService)));
    let worker = worker.start().await;
    cluster.converged().await;
    let mut prices = PricesClient::new(ResilientClient::new(gateway.registry())).watch().await.unwrap();
    let start = Instant::now();
    let draining = tokio::spawn(async move { worker.drain(Duration::from_secs(15)).await });
    while let Some(price) = prices.next().await {
        assert_eq!(price.expect("the stream ends without an error"), 100);
    }
    assert!(start.elapsed() <= ClusterMembership::DRAIN_NOTICE + Duration::from_millis(100));
    assert_eq!(draining.await.unwrap().calls_aborted, 0);
    assert!(start.elapsed() < Duration::from_secs(6), "the drain took {:?}", start.elapsed());
}
