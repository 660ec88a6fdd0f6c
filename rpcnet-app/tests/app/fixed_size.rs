//! The quorum with `RPCNET_CLUSTER_SIZE`, while nodes are replaced.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rpcnet_app::{
    App, AppBuilder, StartError,
    cluster::{ClusterMembership, QuorumRule},
    testkit::{TestApp, TestAppBuilder, TestCluster, TestClusterExt},
};
use tokio::time::sleep;

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);
const RECOVERY_TIME: Duration = Duration::from_secs(30);

async fn serve(settings: AppBuilder) -> Result<App, StartError> {
    let app = settings.tag("role", "stock").bind().await?;
    Ok(app.service(InventoryServer::new(Stock(1))))
}

/// Returns a worker with the address of `host`. A size of 0 selects the default rule.
fn worker_at(cluster: &TestCluster, size: usize, host: &str, id: &str) -> TestAppBuilder {
    discard_other_logs();
    let size = if size == 0 { String::new() } else { size.to_string() };
    cluster.app(host).var("RPCNET_NODE_ID", id).var("RPCNET_CLUSTER_SIZE", size)
}

/// Starts a worker, without waiting for its quorum.
async fn start(cluster: &TestCluster, size: usize, host: &str, id: &str) -> TestApp {
    let worker = worker_at(cluster, size, host, id).spawn(serve).unwrap();
    sleep(Duration::from_millis(1)).await;
    worker
}

async fn start_all(cluster: &TestCluster, size: usize, hosts: &[&str]) -> Vec<TestApp> {
    let mut workers = Vec::new();
    for host in hosts {
        workers.push(start(cluster, size, host, host).await);
    }
    sleep(RECOVERY_TIME).await;
    workers
}

/// Also counts the workers without a size that hold their quorum, as those of the last release write then.
fn count_writers(workers: &[TestApp]) -> usize {
    let may_write = |node: &ClusterMembership| {
        if node.has_fixed_size() { node.require_quorum().is_ok() } else { node.holds_quorum() }
    };
    workers.iter().filter(|worker| may_write(worker.node())).count()
}

/// Ends a worker with its host, so that its address is silent.
fn lose_host(worker: &TestApp) {
    worker.cut_off();
    worker.kill();
}

fn partition(cluster: &TestCluster, one: &[TestApp], other: &[TestApp]) {
    let [one, other] = [one, other].map(|side| Vec::from_iter(side.iter().map(TestApp::ip)));
    cluster.network().partition(&one, &other);
}

async fn assert_one_leader(workers: &[TestApp]) {
    let first = workers[0].node().leader("role=stock").await.map(|leader| leader.id);
    assert!(first.is_some());
    for worker in workers {
        assert_eq!(worker.node().leader("role=stock").await.map(|leader| leader.id), first);
    }
}

#[tokio::test(start_paused = true)]
async fn a_minority_that_is_replaced_one_by_one_gets_no_quorum() {
    for seed in 0..4 {
        let cluster = TestCluster::new(seed);
        let mut majority = start_all(&cluster, 5, &["a", "b", "c", "d", "e"]).await;
        let mut minority = majority.split_off(3);
        partition(&cluster, &majority, &minority);
        sleep(RECOVERY_TIME).await;

        for (index, host) in ["d", "e"].into_iter().enumerate() {
            minority[index].drain().await.unwrap();
            minority[index] = start(&cluster, 5, host, &format!("new-{host}")).await;
            for _ in 0..30 {
                assert_eq!((count_writers(&majority), count_writers(&minority)), (3, 0), "seed {seed}");
                sleep(SECOND).await;
            }
        }

        cluster.heal();
        sleep(RECOVERY_TIME).await;
        assert_eq!((count_writers(&majority), count_writers(&minority)), (3, 2), "seed {seed}");
        majority.iter().chain(&minority).for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_resume_after_two_of_three_workers_return_with_their_ids_at_new_addresses() {
    for seed in 0..32 {
        let [has_size, is_first_silent, fail_together, return_together, return_at_once] =
            [1, 2, 4, 8, 16].map(|bit| seed & bit != 0);
        let size = if has_size { 3 } else { 0 };
        let cluster = TestCluster::new(seed);
        let mut workers = start_all(&cluster, size, &["a", "b", "c"]).await;

        let lost = workers.split_off(1);
        if is_first_silent {
            lose_host(&lost[0]);
        } else {
            lost[0].kill();
        }
        sleep(if fail_together { Duration::ZERO } else { 3 * SECOND }).await;
        lose_host(&lost[1]);
        sleep(if return_at_once { Duration::ZERO } else { 20 * SECOND }).await;

        for id in ["b", "c"] {
            workers.push(worker_at(&cluster, size, &format!("moved-{id}"), id).spawn(serve).unwrap());
            sleep(if return_together { Duration::ZERO } else { SECOND / 3 }).await;
        }
        sleep(RECOVERY_TIME).await;

        assert_eq!(count_writers(&workers), 3, "seed {seed}");
        for worker in &workers {
            let addrs = Vec::from_iter(worker.node().visible_nodes().into_iter().map(|node| node.addr));
            assert!(
                workers.iter().all(|peer| addrs.contains(&peer.node().local_addr())),
                "seed {seed}: {addrs:?}"
            );
        }
        workers.iter().for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn all_workers_write_after_their_hosts_were_replaced_without_a_drain() {
    for overlap in 7..=10 {
        let cluster = TestCluster::new(overlap.into());
        let mut workers = start_all(&cluster, 4, &["a", "b", "c"]).await;

        for (index, host) in ["d", "e", "f"].into_iter().enumerate() {
            let successor = start(&cluster, 4, host, host).await;
            sleep(overlap * SECOND).await;
            lose_host(&std::mem::replace(&mut workers[index], successor));
        }

        sleep(RECOVERY_TIME).await;
        assert_eq!(count_writers(&workers), 3, "overlap of {overlap} s");
        assert_one_leader(&workers).await;
        workers.iter().for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn a_survivor_reconciles_with_one_replacement_and_writes_again() {
    for (downtime, is_silent) in [(0, true), (5, true), (20, true), (120, true), (20, false)] {
        let cluster = TestCluster::new(downtime.into());
        let merged_with = Arc::new(Mutex::new(Vec::new()));
        let record = Arc::clone(&merged_with);
        let hook = move |_, back| {
            record.lock().unwrap().extend(back);
            std::future::ready(())
        };

        let survivor = cluster.app("a").var("RPCNET_CLUSTER_SIZE", 3);
        let survivor = survivor.start(|settings| serve(settings.reconcile(hook))).await.unwrap();
        let others = start_all(&cluster, 3, &["b", "c"]).await;
        others.iter().for_each(if is_silent { lose_host } else { TestApp::kill });
        sleep(downtime * SECOND).await;

        let workers = [survivor, start(&cluster, 3, "d", "d").await];
        sleep(RECOVERY_TIME).await;
        assert_eq!(count_writers(&workers), 2, "down for {downtime} s");
        assert_one_leader(&workers).await;
        workers.iter().for_each(TestApp::kill);
        if downtime >= 20 {
            assert_eq!(*merged_with.lock().unwrap(), [workers[1].node().local_node_id()]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_majority_has_a_leader_after_all_its_nodes_were_replaced_during_a_partition() {
    let cluster = TestCluster::new(1);
    let mut majority = start_all(&cluster, 5, &["a", "b", "c", "d", "e"]).await;
    let minority = majority.split_off(3);
    partition(&cluster, &majority, &minority);
    sleep(RECOVERY_TIME).await;

    for (index, host) in ["a", "b", "c"].into_iter().enumerate() {
        majority[index].drain().await.unwrap();
        majority[index] = start(&cluster, 5, host, &format!("new-{host}")).await;
        sleep(SECOND).await;
    }
    sleep(RECOVERY_TIME).await;
    assert_eq!((count_writers(&majority), count_writers(&minority)), (3, 0));
    assert_one_leader(&majority).await;

    cluster.heal();
    sleep(2 * RECOVERY_TIME).await;
    majority.extend(minority);
    assert_eq!(count_writers(&majority), 5);
}

#[tokio::test(start_paused = true)]
async fn a_rollout_without_surplus_keeps_two_writers_also_from_the_default_rule() {
    for old_size in [0, 3] {
        let cluster = TestCluster::new(1);
        let mut workers = start_all(&cluster, old_size, &["a", "b", "c"]).await;
        let warnings = Warnings::capture();

        for (index, id) in ["a", "b", "c"].into_iter().enumerate() {
            workers[index].drain().await.unwrap();
            workers[index] = start(&cluster, 3, &format!("moved-{id}"), id).await;
            for _ in 0..100 {
                assert!(count_writers(&workers) >= 2, "{id} after size {old_size}");
                sleep(SECOND / 10).await;
            }
        }

        assert_eq!(count_writers(&workers), 3);
        assert!(!warnings.text().contains("quorum"), "{}", warnings.text());
        workers.iter().for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn a_returning_node_merges_only_when_its_last_link_works_again() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let workers = start_all(&cluster, 3, &["a", "b", "c"]).await;
    workers[2].cut_off();
    sleep(RECOVERY_TIME).await;

    cluster.heal();
    cluster.network().disconnect(workers[0].ip(), workers[2].ip());
    sleep(2 * RECOVERY_TIME).await;
    assert_eq!((count_writers(&workers[..2]), count_writers(&workers[2..])), (2, 0));
    assert_contains(warnings.text(), &["has not finished merging"]);

    cluster.heal();
    sleep(RECOVERY_TIME).await;
    assert_eq!(count_writers(&workers), 3);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_size_shows_in_the_log_and_in_why() {
    for (size, text) in [(2, "reaches 3 nodes, but the cluster size is 2"), (7, "3 of 7 nodes are reachable")]
    {
        let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
        let workers = start_all(&cluster, size, &["a", "b", "c"]).await;
        sleep(RECOVERY_TIME).await;

        assert_eq!(warnings.lines_with(text).len(), 3, "{}", warnings.text());
        assert_contains(workers[0].client().why("Inventory").await, &[text, "RPCNET_CLUSTER_SIZE"]);
        workers.iter().for_each(TestApp::kill);
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_replaced_at_once_is_no_surplus() {
    let cluster = TestCluster::new(1);
    let workers = start_all(&cluster, 3, &["a", "b", "c"]).await;
    let warnings = Warnings::capture();

    lose_host(&workers[2]);
    let _successor = start(&cluster, 3, "d", "d").await;
    sleep(RECOVERY_TIME).await;

    assert_eq!(warnings.lines_with("cluster size"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_peer_starts_late_logs_no_problem() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let _first = start(&cluster, 3, "a", "a").await;
    sleep(28 * SECOND).await;
    start_all(&cluster, 3, &["b"]).await;

    assert_eq!(warnings.lines_with("quorum"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_rule_in_the_code_replaces_the_size_with_a_warning() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let rule = QuorumRule::Majority;

    let app = cluster.app("a").var("RPCNET_CLUSTER_SIZE", 3);
    let _worker = app.start(|settings| serve(settings.with_node(|node| node.quorum(rule)))).await.unwrap();

    assert_contains(warnings.text(), &["has replaced RPCNET_CLUSTER_SIZE"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_never_gets_a_quorum_logs_it_and_shows_it_in_why() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let worker = cluster.app("a").var("RPCNET_SEEDS", "10.9.9.9:7946").start(serve).await.unwrap();

    sleep(RECOVERY_TIME).await;
    assert_eq!(warnings.lines_with("has no quorum"), [""; 0]);

    sleep(20 * SECOND).await;
    let text = "has no quorum: it has not joined a cluster";
    assert_eq!(warnings.lines_with(text).len(), 1);
    assert_contains(worker.client().why("Inventory").await, &[text]);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_reconciliation_hangs_logs_it_and_shows_it_in_why() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let worker = cluster.app("a").var("RPCNET_CLUSTER_SIZE", 3);
    let worker =
        worker.start(|settings| serve(settings.reconcile(|_, _| std::future::pending()))).await.unwrap();
    let _others = start_all(&cluster, 3, &["b", "c"]).await;

    worker.cut_off();
    sleep(RECOVERY_TIME).await;
    cluster.heal();
    sleep(2 * RECOVERY_TIME).await;

    let text = "has not finished merging";
    assert_contains(warnings.text(), &[text]);
    assert_contains(worker.client().why("Inventory").await, &[text]);
}
