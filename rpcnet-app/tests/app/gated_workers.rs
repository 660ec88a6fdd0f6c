//! The start of workers whose writes need the quorum.

use std::time::Duration;

use rpcnet::{BindError, prelude::*};
use rpcnet_app::{
    App, AppBuilder, StartError,
    cluster::{ClusterMembership, QuorumRule, reason::QUORUM_LOST},
    testkit::{TestApp, TestAppBuilder, TestCluster, TestClusterExt},
};
use tokio::time::{Instant, sleep, timeout};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

async fn serve(settings: AppBuilder) -> Result<App, StartError> {
    Ok(settings.quorum_gate().bind().await?.service(InventoryServer::new(Stock(1))))
}

fn worker(cluster: &TestCluster, size: usize, label: &str) -> TestAppBuilder {
    discard_other_logs();
    cluster.app(label).var("RPCNET_CLUSTER_SIZE", size)
}

/// Starts each worker when the previous one is ready, and lets the cluster settle.
async fn start_all(cluster: &TestCluster, size: usize, labels: &[&str]) -> Vec<TestApp> {
    let mut workers = Vec::new();
    for label in labels {
        workers.push(worker(cluster, size, label).start(serve).await.unwrap());
    }
    sleep(15 * SECOND).await;
    workers
}

async fn is_ready_within(worker: &TestApp, time: Duration) -> bool {
    timeout(time, worker.ready()).await.is_ok_and(|result| result.is_ok())
}

#[tokio::test]
async fn a_gate_needs_a_size_also_with_another_rule_in_the_code() {
    let tagged = QuorumRule::Tagged { key: "role".into(), value: "db".into() };
    for rule in [QuorumRule::Majority, tagged] {
        let settings = app(&[("RPCNET_CLUSTER_SIZE", "3")]).with_node(|node| node.quorum(rule));
        let Err(StartError::Missing(missing)) = settings.quorum_gate().bind().await else {
            panic!("the worker must not start");
        };
        assert_eq!(Vec::from_iter(missing.lines()), ["RPCNET_CLUSTER_SIZE=N"]);
        assert_contains(missing, &["QuorumRule::FixedSize"]);
    }
}

#[tokio::test]
async fn a_server_with_the_gate_of_a_node_without_a_size_does_not_start() {
    let node = ClusterMembership::builder().join().await.unwrap();
    let servers =
        [Server::builder().layer(node.quorum_gate()), Server::builder().layer_once(node.quorum_gate())];

    for server in servers {
        let Err(BindError::Missing(missing)) = server.bind("127.0.0.1:0").await else {
            panic!("the server must not start");
        };
        assert_eq!(Vec::from_iter(missing.lines()), ["RPCNET_CLUSTER_SIZE=N"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_gate_inside_of_another_layer_rejects_writes_without_a_size() {
    let cluster = TestCluster::new(1);
    let node = cluster.node("a").start().await;
    sleep(15 * SECOND).await;
    assert!(node.membership().holds_quorum());

    let host = cluster.network().host(node.ip());
    let server = Server::builder().layer((node.membership().quorum_gate(),)).transport(host.clone());
    let server =
        server.service(InventoryServer::new(Stock(1))).bind(format!("{}:9000", node.ip())).await.unwrap();
    let inventory =
        InventoryClient::new(Channel::builder(server.local_addr()).transport(host).connect_lazy());
    tokio::spawn(server.serve());

    let error = inventory.reserve(Uuid::new_v4()).await.unwrap_err();
    assert_eq!(error.reason(), Some(QUORUM_LOST));
    assert_contains(error, &["RPCNET_CLUSTER_SIZE=N"]);
    assert_eq!(inventory.count().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_starts_one_worker_after_the_other_or_all_at_once() {
    let labels = ["a", "b", "c", "d", "e"];
    for size in 1..=5 {
        let cluster = TestCluster::new(1);
        let in_turn = start_all(&cluster, size, &labels[..size]).await;

        let cluster = TestCluster::new(2);
        let spawn = |label: &&str| worker(&cluster, size, label).spawn(serve).unwrap();
        let at_once = Vec::from_iter(labels[..size].iter().map(spawn));
        sleep(8 * SECOND).await;

        for worker in in_turn.iter().chain(&at_once) {
            assert!(is_ready_within(worker, SECOND).await, "size {size}");
            worker.node().require_quorum().unwrap();
        }
        in_turn.iter().chain(&at_once).for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_worker_is_ready_although_its_seeds_do_not_run() {
    let cluster = TestCluster::new(1);
    let first = worker(&cluster, 3, "a").var("RPCNET_SEEDS", "10.9.9.9:7946").spawn(serve).unwrap();

    assert!(is_ready_within(&first, 3 * SECOND).await);
}

#[tokio::test]
async fn a_new_worker_announces_nothing_and_fails_its_probe_until_it_holds_the_quorum() {
    let first = serve(app(&[("RPCNET_CLUSTER_SIZE", "3")])).await.unwrap();
    let first = RunningApp::start(first).await;
    let second = serve(app(&[("RPCNET_CLUSTER_SIZE", "3"), ("RPCNET_SEEDS", &first.seed)])).await.unwrap();
    let node = second.node().clone();
    let second = RunningApp::start(second).await;

    let is_announced = || {
        let own = node.visible_node(node.local_node_id()).unwrap();
        own.services().is_some_and(|services| services.contains(&"Inventory"))
    };
    loop {
        let (probe, was_announced) = (http(&second.http, "GET /readyz").await, is_announced());
        if node.require_quorum().is_ok() {
            break;
        }
        assert_contains(probe, &["503", "first quorum"]);
        assert!(!was_announced);
        sleep(SECOND / 10).await;
    }

    wait_until(async || http(&second.http, "GET /readyz").await.starts_with("200")).await;
    assert!(is_announced());
}

#[tokio::test(start_paused = true)]
async fn a_new_worker_stops_waiting_when_its_peers_lose_the_quorum() {
    for (size, survivors, is_silent) in [(3, 0, false), (3, 0, true), (5, 1, false), (5, 1, true)] {
        let cluster = TestCluster::new(1);
        let peers = start_all(&cluster, size, &["a", "b", "c", "d"][..size - 1]).await;
        let new = worker(&cluster, size, "new").spawn(serve).unwrap();
        assert!(!is_ready_within(&new, SECOND / 2).await);

        peers[survivors..].iter().for_each(if is_silent { TestApp::cut_off } else { TestApp::kill });
        assert!(is_ready_within(&new, 30 * SECOND).await, "size {size}, silent: {is_silent}");
        peers.iter().chain([&new]).for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_waits_for_the_quorum_can_be_stopped() {
    let cluster = TestCluster::new(1);
    let peers = start_all(&cluster, 3, &["a", "b"]).await;
    let (started, mut has_started) = tokio::sync::oneshot::channel();
    let wire = |settings| async { serve(settings).await.map(|app| app.task(async { _ = started.send(()) })) };
    let new = worker(&cluster, 3, "new").spawn(wire).unwrap();
    sleep(SECOND).await;

    let observe = async {
        sleep(SECOND).await;
        let seen = peers[0].node().visible_node(new.node().local_node_id()).unwrap();
        assert!(seen.tags.contains_key("rpcnet.leaving") && seen.services() == Some(Vec::new()), "{seen:?}");
    };
    let (drained, ()) = tokio::join!(new.drain(), observe);
    drained.unwrap();
    assert!(has_started.try_recv().is_err(), "a worker that was never ready has started its task");

    sleep(SECOND).await;
    assert_eq!(peers[0].node().visible_nodes().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deployment_fails_no_write_and_ejects_no_worker() {
    for keeps_records in [false, true] {
        let (cluster, folder) = (TestCluster::new(1), tempfile::tempdir().unwrap());
        let start = async |label: &str, file: &str| {
            let mut worker = worker(&cluster, 3, label).var("RPCNET_NODE_ID", label);
            if keeps_records {
                worker = worker.var("RPCNET_STORE", format!("redb:{}", folder.path().join(file).display()));
            }
            worker.start(serve).await.unwrap()
        };

        let labels = ["a", "b", "c"];
        let mut workers = Vec::new();
        for label in labels {
            workers.push(start(label, label).await);
        }
        let inventory = InventoryClient::new(cluster.app("web").connect().await.unwrap().client());
        let warnings = Warnings::capture();

        // As in a StatefulSet without `minReadySeconds`, each worker stops as soon as the previous one is ready.
        let deploy = async {
            sleep(SECOND).await;
            for (worker, label) in workers.iter_mut().zip(labels) {
                worker.drain().await.unwrap();

                // The handles of this test keep the old file open.
                let file = format!("new-{label}");
                if keeps_records {
                    std::fs::copy(folder.path().join(label), folder.path().join(&file)).unwrap();
                }
                *worker = start(label, &file).await;
                worker.node().require_quorum().unwrap();
            }
            sleep(5 * SECOND).await;
        };
        let write = async {
            loop {
                let started_at = Instant::now();
                inventory.reserve(cluster.request_id()).await.unwrap();
                assert!(started_at.elapsed() < SECOND, "records: {keeps_records}");
                sleep(SECOND / 25).await;
            }
        };
        tokio::select! {
            biased;
            () = deploy => {}
            () = write => {}
        }

        assert_eq!(warnings.lines_with("eject"), [""; 0]);
        workers.iter().for_each(TestApp::kill);
    }
}
