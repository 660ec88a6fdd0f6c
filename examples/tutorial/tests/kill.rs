//! The test that the tutorial shows: kills a worker while it runs calls.

// ANCHOR: test
use std::time::Duration;

use rpcnet_app::prelude::*;
use sums::{ComputeClient, ComputeServer, worker::Worker};

async fn worker(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.bind().await?;
    let name = app.label();
    Ok(app.service(ComputeServer::new(Worker::new(name))))
}

#[tokio::test(start_paused = true)]
async fn calls_go_on_when_a_worker_is_killed() {
    let cluster = TestCluster::new(7);
    let _ann = cluster.app("ann").start(worker).await.unwrap();
    let bob = cluster.app("bob").start(worker).await.unwrap();
    let _cyd = cluster.app("cyd").start(worker).await.unwrap();
    cluster.converged().await;

    let caller = cluster.app("caller").connect().await.unwrap();
    let compute = ComputeClient::new(caller.client());
    let calls: Vec<_> = (1..=9)
        .map(|n| {
            let compute = compute.clone();
            tokio::spawn(async move { compute.square(n).await })
        })
        .collect();
    // Each call takes 20 ms, so all nine are running now, some of them on bob.
    tokio::time::sleep(Duration::from_millis(10)).await;
    bob.kill();

    for (n, call) in (1..).zip(calls) {
        let squared = call.await.unwrap().unwrap();
        assert_eq!(squared.value, n * n);
        assert_ne!(squared.worker, "bob");
    }
}
// ANCHOR_END: test
