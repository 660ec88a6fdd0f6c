//! The health dashboard of the workers in a cluster.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{AppError, CallOptions};
use rpcnet_cluster::{
    Health, LoadBalancing, ResilientClient, health_dashboard,
    membership::DRAINING_TAG,
    testkit::{TestCluster, TestNodeBuilder},
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};

/// Returns a worker with a capacity of 8 concurrent calls, whose method `work` takes one second.
fn worker(cluster: &TestCluster, label: &str) -> TestNodeBuilder {
    cluster.node(label).tag("role", "worker").capacity(8).serve(|server| {
        server.register("work", |bytes: Bytes| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(bytes)
        })
    })
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_counts_healthy_draining_and_failed_workers() {
    let cluster = TestCluster::new(14);
    let gateway = cluster.node("gateway").start().await;
    let (a, b) = (worker(&cluster, "a").start().await, worker(&cluster, "b").start().await);
    worker(&cluster, "c").start().await;
    worker(&cluster, "d\u{1b}[2J").start().await;
    cluster.converged().await;
    let dashboard = || health_dashboard(&gateway.registry());
    let counts = || {
        [Health::Healthy, Health::Degraded, Health::Draining, Health::Failed].map(|h| dashboard().count(h))
    };
    assert_eq!((dashboard().total(), counts()), (4, [4, 0, 0, 0]));

    b.membership().set_tag(DRAINING_TAG, "yes").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(counts(), [3, 0, 1, 0]);

    a.kill();
    let options = CallOptions::new().timeout(Duration::from_secs(5)).idempotent(true);
    let client = ResilientClient::new(gateway.registry()).with(options);
    for _ in 0..6 {
        client.call("work", vec![0]).await.unwrap();
    }
    gateway.wait_until_sees(&["b", "c", "d\u{1b}[2J", "gateway"]).await;
    assert_eq!(counts(), [2, 0, 1, 1]);
    let percents = [Health::Healthy, Health::Failed].map(|health| dashboard().percent(health));
    assert_eq!(percents, [50.0, 25.0]);

    let text = dashboard().to_string();
    assert!(text.starts_with("workers         4\n  healthy       2   50.0 %\n"), "{text}");
    assert!(text.lines().last().unwrap().contains("failed"), "failed workers are at the end: {text}");
    assert!(!text.contains('\u{1b}'), "control characters in labels are escaped: {text}");

    worker(&cluster, "a").start().await;
    cluster.converged().await;
    assert_eq!(counts(), [3, 0, 1, 0], "the restarted worker no longer counts as failed");
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_removes_failed_workers_after_a_while() {
    let cluster = TestCluster::new(15);
    let gateway = cluster.node("gateway").start().await;
    let a = worker(&cluster, "a").start().await;
    cluster.converged().await;
    a.kill();
    gateway.wait_until_sees(&["gateway"]).await;
    assert_eq!(health_dashboard(&gateway.registry()).count(Health::Failed), 1);
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(health_dashboard(&gateway.registry()).total(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_without_workers_shows_zero_percent() {
    let cluster = TestCluster::new(16);
    let gateway = cluster.node("gateway").start().await;
    let dashboard = health_dashboard(&gateway.registry());
    assert_eq!((dashboard.total(), dashboard.percent(Health::Failed)), (0, 0.0));
    let text = dashboard.to_string();
    assert_eq!(text.lines().count(), 5, "{text}");
    assert!(text.contains("failed        0    0.0 %") && !text.contains("NaN"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_shows_the_utilization_of_workers_with_a_capacity() {
    let cluster = TestCluster::new(17);
    let gateway = cluster.node("gateway").start().await;
    worker(&cluster, "a").start().await;
    worker(&cluster, "b").capacity(0).start().await;
    cluster.converged().await;
    let client = ResilientClient::new(gateway.registry());
    let calls: Vec<_> = (0..4)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.call("work", vec![0]).await })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let dashboard = health_dashboard(&gateway.registry());
    let lines = dashboard.workers();
    assert_eq!(lines.iter().map(|worker| worker.in_flight).sum::<u32>(), 4);
    for worker in lines {
        let expected = (&*worker.label == "a").then(|| f64::from(worker.in_flight) / 8.0);
        assert_eq!(worker.utilization(), expected);
    }
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

/// Records the texts of all warnings.
#[derive(Clone, Default)]
struct WarningRecorder(Arc<Mutex<Vec<String>>>);

struct TextVisitor(String);

impl Visit for TextVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 += &format!("{}={value:?} ", field.name());
    }
}

impl Subscriber for WarningRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = TextVisitor(String::new());
        event.record(&mut text);
        self.0.lock().push(text.0);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

async fn fail(_: Bytes) -> Result<Bytes, AppError> {
    panic!("the database is unavailable")
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_shows_why_a_worker_gets_no_calls() {
    let cluster = TestCluster::new(18);
    let gateway = cluster.node("gateway").balancing(LoadBalancing::RoundRobin).start().await;
    cluster.node("a").tag("role", "worker").serve(|server| server.register("work", fail)).start().await;
    worker(&cluster, "b").start().await;
    cluster.converged().await;
    let warnings = WarningRecorder::default();
    let _guard = crate::test_server::set_subscriber(warnings.clone());
    let client = ResilientClient::new(gateway.registry()).with(CallOptions::new().idempotent(true));
    for _ in 0..60 {
        client.call("work", vec![0]).await.expect("the other worker responds");
    }

    let dashboard = health_dashboard(&gateway.registry());
    let failing = dashboard.workers().iter().find(|worker| &*worker.label == "a").unwrap();
    assert_eq!((failing.health, failing.reason), (Health::Degraded, Some("too many calls failed")));
    assert!(failing.last_error.as_ref().unwrap().contains("the handler panicked"), "{failing:?}");
    let text = dashboard.to_string();
    assert!(text.contains("  role=worker\n    ejected for work: "), "{text}");
    let warnings = warnings.0.lock();
    let ejections: Vec<_> = warnings.iter().filter(|text| text.contains("worker ejected")).collect();
    assert_eq!(ejections.len(), 1, "failed probes are not logged again: {warnings:?}");
    assert!(
        ejections[0].contains("too many calls failed") && ejections[0].contains("panicked"),
        "{ejections:?}"
    );
}
