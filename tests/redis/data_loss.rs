//! Redis loses records. The servers detect this, and run no marked retry twice.

use std::time::Instant;

use rpcnet::{prelude::*, store::RedisSettings};
use rpcnet_tests::redis::{DURABLE, RedisNode, is_installed, wait_until};

use crate::payments::{Log, TestServer, eventually};

const LOSS_WARNING: &str = "records of keyed calls may be lost";

#[tokio::test]
async fn return_to_a_snapshot_is_detected() {
    if !is_installed() {
        return;
    }
    let (log, mut redis) = (Log::capture(), RedisNode::start(""));
    let server = TestServer::start(&redis.url()).await;

    let saved = server.pay().await;
    redis.run("SAVE");
    let lost = server.pay().await;
    assert!(!log.contains(LOSS_WARNING));

    redis.start_again();
    server.assert_rejects_retry(&lost).await;
    server.assert_replays(&saved).await;
    assert!(log.contains(LOSS_WARNING) && log.contains("restarted"));

    eventually("a retry of a later call runs", async || {
        server.send(Uuid::new_v4(), Some(Instant::now())).await
    })
    .await;
}

#[tokio::test]
async fn write_that_a_failover_has_lost_is_detected_by_a_new_server() {
    if !is_installed() {
        return;
    }
    let (log, mut primary) = (Log::capture(), RedisNode::start("repl-diskless-sync-delay 0"));
    let server = TestServer::start(&primary.url()).await;
    let replicated = server.pay().await;

    let replica =
        RedisNode::start(&format!("replicaof {} {}", primary.address().ip(), primary.address().port()));
    wait_until("the replica is in sync", || replica.has_info(&["master_link_status:up"]));
    replica.run("REPLICAOF NO ONE");
    let lost = server.pay().await;
    primary.kill();

    let new = TestServer::start(&replica.url()).await;
    new.assert_rejects_retry(&lost).await;
    new.assert_replays(&replicated).await;
    assert!(log.contains(LOSS_WARNING));
}

#[tokio::test]
async fn eviction_that_is_turned_on_later_is_detected() {
    if !is_installed() {
        return;
    }
    let (log, redis) = (Log::capture(), RedisNode::start(""));
    let server = TestServer::start(&redis.url()).await;
    let oldest = server.pay().await;
    let key = redis.command("KEYS {rpcnet}:r:*");

    // Only this record can be evicted, so that the test does not depend on which keys Redis samples.
    redis.command(&format!("EXPIRE {key} 3600"));
    redis.run("CONFIG SET maxmemory-policy volatile-lru maxmemory 1");
    wait_until("the record is evicted", || redis.command(&format!("EXISTS {key}")) == "0");
    redis.run("CONFIG SET maxmemory 0");

    server.assert_rejects_retry(&oldest).await;
    assert!(log.contains(LOSS_WARNING) && log.contains("evicted"));
}

#[tokio::test]
async fn no_retry_runs_twice_while_redis_evicts_any_keys() {
    if !is_installed() {
        return;
    }
    let redis = RedisNode::start("");
    let server = TestServer::start(&redis.url()).await;
    redis.run("CONFIG SET maxmemory-policy allkeys-random maxmemory 2mb");

    let (client, ids) = (server.client(), [(); 150].map(|()| Uuid::new_v4()));
    for id in ids.iter().chain(&ids) {
        // The client marks the second call as a retry.
        let _ = client.pay(*id, 20_000).await;
    }

    assert!(!redis.has_info(&["evicted_keys:0"]));
    assert!(ids.iter().all(|id| server.ledger.executions(*id) == 1));
}

#[tokio::test]
async fn settings_that_can_lose_records_cause_a_warning_at_the_start() {
    if !is_installed() {
        return;
    }
    for (settings, is_unsafe) in
        [("", true), ("appendonly yes\nappendfsync everysec", true), (DURABLE, false)]
    {
        let (log, redis) = (Log::capture(), RedisNode::start(settings));
        TestServer::start(&redis.url()).await;
        assert_eq!(log.contains("appendfsync always"), is_unsafe, "{settings}");
    }

    let primary = RedisNode::start("repl-diskless-sync-delay 0");
    let _replica =
        RedisNode::start(&format!("replicaof {} {}", primary.address().ip(), primary.address().port()));
    wait_until("the replica is online", || primary.has_info(&["state=online"]));

    for replicas in [0, 1] {
        let (log, mut settings) = (Log::capture(), RedisSettings::default());
        settings.replicas = replicas;
        TestServer::start_with(&primary.url(), settings).await;
        assert_eq!(log.contains("a failover of Redis"), replicas == 0);
    }
}
