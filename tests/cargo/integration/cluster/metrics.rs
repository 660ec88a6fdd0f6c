//! The metrics of a cluster: when each one changes.

use rpcnet_cluster::Hedge;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use rpcnet::{AppError, CallOptions};
use rpcnet_cluster::{
    QuorumRule, Resilience, ResilientClient,
    testkit::{TestCluster, TestNodeBuilder},
};

/// Runs a scenario in virtual time and returns the metrics that are not zero.
fn recorded_metrics(scenario: impl Future<Output = ()>) -> BTreeMap<String, u64> {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    metrics::with_local_recorder(&recorder, || runtime.block_on(scenario));
    let value = |value| match value {
        DebugValue::Counter(value) => value,
        DebugValue::Gauge(value) => value.0 as u64,
        DebugValue::Histogram(_) => unreachable!("the cluster records no histograms"),
    };
    let metrics = snapshotter.snapshot().into_vec();
    metrics
        .into_iter()
        .map(|(key, _, _, now)| (metric_name(key.key()), value(now)))
        .filter(|(_, value)| *value > 0)
        .collect()
}

/// Returns the name of a metric with its labels, for example `circuit.changes{worker=a,to=open}`.
fn metric_name(key: &metrics::Key) -> String {
    let labels: Vec<_> = key.labels().map(|label| format!("{}={}", label.key(), label.value())).collect();
    if labels.is_empty() { key.name().to_owned() } else { format!("{}{{{}}}", key.name(), labels.join(",")) }
}

/// Returns a worker whose method `echo` takes one millisecond per byte of its argument.
fn worker(cluster: &TestCluster, label: &str) -> TestNodeBuilder {
    cluster.node(label).tag("role", "worker").capacity(1).serve(|server| {
        server.register("echo", |bytes: Bytes| async move {
            tokio::time::sleep(Duration::from_millis(bytes.len() as u64)).await;
            Ok::<_, AppError>(bytes)
        })
    })
}

fn idempotent_options() -> CallOptions {
    CallOptions::new().timeout(Duration::from_secs(5)).idempotent(true)
}

#[test]
fn a_crash_is_counted_by_the_members_and_the_client() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(1);
        let gateway = cluster.node("gateway").start().await;
        let workers = [worker(&cluster, "a").start().await, worker(&cluster, "b").start().await];
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry()).with(idempotent_options());
        for _ in 0..4 {
            client.call("echo", vec![0]).await.unwrap();
        }
        workers[0].kill();
        for _ in 0..8 {
            client.call("echo", vec![0]).await.unwrap();
        }
        gateway.wait_until_sees(&["b", "gateway"]).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
    });
    assert_eq!(counts["cluster.node_failures"], 2, "each of the two remaining nodes counts the failure");
    assert_eq!(counts["cluster.healthy_nodes"], 2);
    assert!(counts["failures.node_crash"] >= 1, "{counts:?}");
    assert!(counts["calls.retries"] >= 1 && counts["circuit.opened"] >= 1, "{counts:?}");
    assert!(!counts.contains_key("failures.timeout"), "{counts:?}");
}

#[test]
fn a_backup_counts_as_a_retry_after_a_search_for_room() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(1);
        let gateway = cluster.node("gateway").start().await;
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();

        let mut workers = Vec::new();
        for index in 0..2 {
            let started = started.clone();
            let worker = cluster.node(&format!("worker-{index}")).serve(move |server| {
                let started = started.clone();
                server.concurrent_calls_max(1).register("work", move |bytes| {
                    started.send(index).unwrap();
                    async move {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        Ok(bytes)
                    }
                })
            });
            workers.push(worker.start().await);
        }
        cluster.converged().await;

        // The third call has found both workers full. The pause also holds back the response of the call before it.
        let pause_worker_of_third_call = async {
            starts.recv().await;
            starts.recv().await;
            workers[starts.recv().await.unwrap()].pause();
        };
        let options = CallOptions::new().timeout(Duration::from_secs(4)).idempotent(true);
        let client = ResilientClient::new(gateway.registry()).with(options);
        let calls = futures_util::future::try_join_all((0..3).map(|_| client.call("work", "")));
        tokio::join!(calls, pause_worker_of_third_call).0.unwrap();
    });
    assert_eq!(counts.get("calls.retries"), Some(&2), "both calls have a backup: {counts:?}");
}

#[test]
fn timeouts_and_hedges_are_counted() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(2);
        let gateway = cluster.node("gateway").start().await;
        worker(&cluster, "a").start().await;
        worker(&cluster, "b").start().await;
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry());
        let short = CallOptions::new().timeout(Duration::from_millis(20)).idempotent(true);
        client.attempts_max(1).with(short).call("echo", vec![0; 50]).await.unwrap_err();
        let hedged = client.hedge(Hedge::After(Duration::from_millis(5)));
        hedged.with(idempotent_options()).call("echo", vec![0; 50]).await.unwrap();
    });
    assert_eq!((counts["failures.timeout"], counts["calls.hedges"]), (1, 1), "{counts:?}");
    assert!(!counts.contains_key("calls.hedges_won"), "the first attempt finished first: {counts:?}");
    assert!(!counts.contains_key("calls.retries"), "a hedge does not count as a retry: {counts:?}");
}

#[test]
fn shed_calls_and_exhausted_retry_budgets_are_counted() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(3);
        let gateway = cluster.node("gateway").start().await;
        let worker_node = worker(&cluster, "a").start().await;
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry());
        let busy = client.clone();
        let first = tokio::spawn(async move { busy.call("echo", vec![0; 500]).await });
        tokio::time::sleep(Duration::from_millis(10)).await;
        client.load_max(0.5).with(idempotent_options()).call("echo", vec![0]).await.unwrap_err();
        first.await.unwrap().unwrap();
        let client = client.resilience(Resilience::default().retry_ratio(0.0).retries_per_second_min(0));
        tokio::join!(
            async { client.with(idempotent_options()).call("echo", vec![0; 50]).await.unwrap_err() },
            async {
                tokio::time::sleep(Duration::from_millis(10)).await;
                worker_node.kill();
            }
        );
    });
    assert_eq!((counts["calls.shed"], counts["calls.budget_exhausted"]), (1, 1), "{counts:?}");
}

#[test]
fn each_throttled_call_is_counted() {
    let throttled = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&throttled);
    let counts = recorded_metrics(async move {
        let cluster = TestCluster::new(5);
        let gateway = cluster.node("gateway").start().await;
        // The worker accepts one call at a time and rejects all others.
        let full = worker(&cluster, "a").serve(|server| server.concurrent_calls_max(1).queued_calls_max(0));
        full.start().await;
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry());
        let busy = client.with(CallOptions::new().timeout(Duration::from_secs(100)));
        let first = tokio::spawn(async move { busy.call("echo", vec![0; 20_000]).await });
        tokio::time::sleep(Duration::from_millis(10)).await;
        for _ in 0..200 {
            let options = CallOptions::new().timeout(Duration::from_secs(1));
            let error = client.attempts_max(1).with(options).call("echo", vec![0]).await.unwrap_err();
            counter.fetch_add(u64::from(error.to_string().contains("throttled")), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        first.await.unwrap().unwrap();
    });
    let throttled = throttled.load(Ordering::Relaxed);
    assert!((50..190).contains(&throttled), "{throttled} of 200 calls");
    assert_eq!(counts["calls.held_back"], throttled);
    assert!(!counts.contains_key("calls.shed"), "{counts:?}");
}

#[test]
fn circuit_breaker_changes_are_counted_per_worker() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(6);
        let gateway = cluster.node("gateway").start().await;
        let is_broken = Arc::new(AtomicBool::new(true));
        let broken = Arc::clone(&is_broken);
        let worker_node = cluster.node("broken").serve(|server| {
            server.register("echo", move |bytes: Bytes| {
                let broken = broken.load(Ordering::Relaxed);
                async move {
                    if broken {
                        // `resume_unwind` skips the panic hook, which would print each panic.
                        std::panic::resume_unwind(Box::new("broken"));
                    }
                    Ok::<_, AppError>(bytes)
                }
            })
        });
        worker_node.start().await;
        worker(&cluster, "healthy").start().await;
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry()).with(idempotent_options());
        for _ in 0..40 {
            client.call("echo", vec![0]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        is_broken.store(false, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(20)).await;
        for _ in 0..20 {
            client.call("echo", vec![0]).await.unwrap();
        }
    });
    for to in ["open", "half_open", "closed"] {
        assert_eq!(counts[&format!("circuit.changes{{worker=broken,to={to}}}")], 1, "{to}: {counts:?}");
    }
    assert!(counts.keys().all(|key| !key.contains("worker=healthy")), "{counts:?}");
}

#[test]
fn every_node_counts_a_partition() {
    let counts = recorded_metrics(async {
        let cluster = TestCluster::new(4);
        let mut nodes = Vec::new();
        for label in ["a", "b", "c", "d", "e"] {
            nodes.push(cluster.node(label).quorum(QuorumRule::Majority).start().await);
        }
        // A node detects partitions only after it has had a stable view.
        for node in &nodes {
            node.membership().quorum().wait_for(|quorum| quorum.held && quorum.total == 5).await.unwrap();
        }
        let sides: Vec<_> = nodes.iter().collect();
        cluster.partition(&sides[..2], &sides[2..]);
        tokio::time::sleep(Duration::from_secs(30)).await;
    });
    assert_eq!(counts["cluster.partitions"], 5, "{counts:?}");
}
