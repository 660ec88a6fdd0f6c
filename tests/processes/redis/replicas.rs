//! Operations that wait for a replica.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_tests::redis::{RedisNode, wait_until};
use tokio::task::JoinSet;

use crate::payments::{TestServer, wait_for};

#[tokio::test]
#[ignore = "needs Redis"]
async fn concurrent_calls_share_their_waits_and_run_only_after_the_replica_has_confirmed() {
    const CALLS: usize = 200;

    let primary = RedisNode::start("repl-diskless-sync-delay 0");
    let address = primary.address();
    let replica = RedisNode::start(&format!("replicaof {} {}", address.ip(), address.port()));
    wait_until("the replica is online", || primary.has_info(&["state=online"]));

    let server = TestServer::start(&format!("{}?replicas=1&timeout=2m&lease=1h", primary.url())).await;
    let client = server.client().with(CallOptions::new().timeout(Duration::from_secs(120)));
    server.pay().await;
    primary.run("CONFIG RESETSTAT");
    replica.pause();

    let ids = [(); CALLS].map(|()| Uuid::new_v4());
    let mut calls = JoinSet::new();
    for id in ids {
        let client = client.clone();
        calls.spawn(async move { client.pay(id, 0).await });
    }
    wait_for("all calls wait", || {
        server.handle.load().running() == CALLS && primary.has_info(&["blocked_clients:1"])
    })
    .await;
    assert!(ids.iter().all(|id| server.ledger.executions(*id) == 0));

    replica.resume();
    assert!(calls.join_all().await.iter().all(Result::is_ok));

    let statistics = primary.command("INFO commandstats");
    let (_, rest) = statistics.split_once("cmdstat_wait:calls=").unwrap();
    let waits: usize = rest.split(',').next().unwrap().parse().unwrap();
    assert!(waits < CALLS, "{waits} waits for two operations per call");
}
