//! The test that the tutorial shows: kills a worker while it runs calls.

// ANCHOR: test
use std::time::Duration;

use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestNode},
};
use sums::{ComputeClient, ComputeServer, worker::Worker};

async fn start_worker(cluster: &TestCluster, name: &str) -> TestNode {
    let service = ComputeServer::new(Worker::new(name));
    cluster.node(name).serve(|server| server.service(service)).start().await
}

#[tokio::test(start_paused = true)]
async fn calls_go_on_when_a_worker_is_killed() {
    let cluster = TestCluster::new(7);
    let caller = cluster.node("caller").start().await;
    let _ann = start_worker(&cluster, "ann").await;
    let bob = start_worker(&cluster, "bob").await;
    let _cyd = start_worker(&cluster, "cyd").await;
    cluster.converged().await;

    let compute = ComputeClient::new(ResilientClient::new(caller.registry()));
    let calls: Vec<_> = (1..=9)
        .map(|n| {
            let compute = compute.clone();
            tokio::spawn(async move { compute.square(n).await })
        })
        .collect();
    // Each call takes 20 ms, so all nine are running now, three of them on bob.
    tokio::time::sleep(Duration::from_millis(10)).await;
    bob.kill();

    for (n, call) in (1..).zip(calls) {
        let squared = call.await.unwrap().unwrap();
        assert_eq!(squared.value, n * n);
        assert_ne!(squared.worker, "bob");
    }
}
// ANCHOR_END: test
