//! Without a fixed size, the leader returns after most workers have restarted with new ids.

use std::time::Duration;

use rpcnet_app::{
    AppBuilder,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use tokio::time::sleep;

use crate::support::*;

const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// Starts workers with new ids. Each label has its own address.
async fn start(cluster: &TestCluster, labels: &[&str], run: u8) -> Vec<TestApp> {
    discard_other_logs();
    let wire = async |settings: AppBuilder| {
        settings.tag("role", "stock").bind().await.map(|app| app.service(InventoryServer::new(Stock(1))))
    };
    let spawn = |label: &&str| {
        cluster.app(label).var("RPCNET_NODE_ID", format!("{label}-{run}")).spawn(wire).unwrap()
    };

    let workers = labels.iter().map(spawn).collect();
    sleep(RECOVERY_TIME).await;
    workers
}

async fn count_with_leader(workers: &[TestApp]) -> usize {
    let mut count = 0;
    for worker in workers {
        count += usize::from(worker.node().leader("role=stock").await.is_some());
    }
    count
}

#[tokio::test(start_paused = true)]
async fn the_leader_returns_after_two_of_three_workers_restart_at_their_addresses() {
    for downtime in [0, 2, 5, 20, 600] {
        for (survivor, killed) in [(0, ["b", "c"]), (2, ["a", "b"])] {
            let cluster = TestCluster::new(downtime);
            let mut workers = start(&cluster, &["a", "b", "c"], 0).await;
            let survivor = workers.remove(survivor);
            workers.iter().for_each(TestApp::kill);
            sleep(Duration::from_secs(downtime)).await;

            let mut workers = start(&cluster, &killed, 1).await;
            workers.push(survivor);
            assert_eq!(count_with_leader(&workers).await, 3, "{killed:?} were down for {downtime} s");
            workers.iter().for_each(TestApp::kill);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_successor_still_counts_until_all_have_stopped() {
    let (cluster, warnings) = (TestCluster::new(1), Warnings::capture());
    let mut workers = start(&cluster, &["a", "b", "c"], 0).await;
    workers.drain(1..).for_each(|worker| worker.kill());
    sleep(RECOVERY_TIME).await;

    workers.extend(start(&cluster, &["b", "d"], 1).await);
    assert_eq!(count_with_leader(&workers).await, 0);
    assert_contains(warnings.text(), &["stop all nodes, and then start them"]);

    workers.iter().for_each(TestApp::kill);
    let workers = start(&cluster, &["a", "b", "d"], 2).await;
    assert_eq!(count_with_leader(&workers).await, 3);
}
