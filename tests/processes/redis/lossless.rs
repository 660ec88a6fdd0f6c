//! The events that count as a loss of records, with and without the setting `lossless`.

use std::time::Instant;

use rpcnet::{
    Reason,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore},
};
use rpcnet_tests::redis::{DURABLE, RedisNode, wait_until};

use crate::payments::{Log, TestServer};

async fn connect(redis: &RedisNode, settings: &str) -> Result<RedisStore, String> {
    let url = format!("{}?lease=60s&timeout=30s{settings}", redis.url());
    RedisStore::connect(&url, RedisSettings::default()).await.map_err(|error| error.to_string())
}

async fn start_server(redis: &RedisNode, settings: &str) -> TestServer {
    let server = TestServer::start(&format!("{}?lease=60s&timeout=30s{settings}", redis.url())).await;

    // A retry counts as older by the delay of a reply, and must not seem to be from before the store was created.
    for meta in redis.command("KEYS *:meta").split_whitespace() {
        redis.command(&format!("HSET {meta} forgotten 0"));
    }
    server
}

/// Retries a call that has never arrived. It runs only if the store has lost nothing since then.
async fn assert_no_loss_since(server: &TestServer, sent_at: Instant) {
    server.send(Uuid::new_v4(), Some(sent_at)).await.unwrap();
}

async fn assert_loss_since(server: &TestServer, sent_at: Instant) {
    assert_eq!(server.send(Uuid::new_v4(), Some(sent_at)).await, Err(Reason::DedupWindowExceeded));
}

fn start_replica(primary: &RedisNode, settings: &str) -> RedisNode {
    let address = primary.address();
    let replica = RedisNode::start(&format!("replicaof {} {}\n{settings}", address.ip(), address.port()));

    wait_until("the replica is in sync", || primary.has_info(&["state=online"]));
    replica
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restore_is_a_loss_also_if_the_url_declares_none() {
    for settings in ["", "&lossless=true"] {
        let redis = RedisNode::start(DURABLE);
        let server = start_server(&redis, settings).await;
        let sent_at = server.pay().await.sent_at;

        connect(&redis, settings).await.unwrap().mark_restored().await.unwrap();
        assert_loss_since(&server, sent_at).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_backup_a_first_replica_and_a_freed_backlog_are_no_loss() {
    let (log, redis) = (Log::capture(), RedisNode::start("repl-diskless-sync-delay 0"));
    let server = start_server(&redis, "").await;
    let store = connect(&redis, "").await.unwrap();
    let sent_at = server.pay().await.sent_at;

    let backup = tempfile::NamedTempFile::new().unwrap();
    let free_backlog = || {
        redis.run("CONFIG SET repl-backlog-ttl 1");
        wait_until("the backlog is freed", || redis.has_info(&["repl_backlog_active:0"]));
    };
    let events: [&dyn Fn(); 4] = [
        &|| drop(redis.command(&format!("--rdb {}", backup.path().display()))),
        &free_backlog,
        &|| drop(start_replica(&redis, "")),
        &free_backlog,
    ];
    for event in events {
        event();
        store.check_health().await.unwrap();
    }

    assert_no_loss_since(&server, sent_at).await;
    assert!(!log.contains("may be lost"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restart_is_no_loss_only_if_the_url_declares_it() {
    let mut redis = RedisNode::start(DURABLE);
    let declared = start_server(&redis, "&lossless=true").await;
    let other = start_server(&redis, "&namespace=other").await;
    let sent_at = other.pay().await.sent_at;

    redis.start_again();
    assert_no_loss_since(&declared, sent_at).await;
    assert_loss_since(&other, sent_at).await;

    // The declaration does not cover the past.
    let later = TestServer::start(&format!("{}?namespace=other&lossless=true", redis.url())).await;
    assert_loss_since(&later, sent_at).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_promotion_is_no_loss_if_the_url_declares_it() {
    let mut primary = RedisNode::start(&format!("{DURABLE}\nrepl-diskless-sync-delay 0"));
    let replica = start_replica(&primary, DURABLE);
    let payment = start_server(&primary, "&lossless=true&replicas=1").await.pay().await;

    primary.kill();
    replica.run("REPLICAOF NO ONE");

    let server = TestServer::start(&format!("{}?lossless=true", replica.url())).await;
    assert_no_loss_since(&server, payment.sent_at).await;
    server.assert_replays(&payment).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restart_without_the_declared_settings_is_a_loss() {
    let mut redis = RedisNode::start("");
    redis.run("CONFIG SET appendonly yes appendfsync always");
    let server = start_server(&redis, "&lossless=true").await;

    redis.run("SAVE");
    let payment = server.pay().await;
    redis.start_again();
    server.assert_rejects_retry(&payment).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_flush_is_a_loss_although_the_url_declares_none() {
    let redis = RedisNode::start(DURABLE);
    let server = start_server(&redis, "&lossless=true").await;
    let payment = server.pay().await;

    redis.run("FLUSHALL");
    server.assert_rejects_retry(&payment).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn settings_that_can_lose_writes_contradict_the_declaration() {
    let redis = RedisNode::start(&format!("{DURABLE}\nrepl-diskless-sync-delay 0"));
    let error = async || connect(&redis, "&lossless=true").await.unwrap_err();

    for (name, lossy, lossless) in [
        ("appendfsync", "everysec", "always"),
        ("no-appendfsync-on-rewrite", "yes", "no"),
        ("appendonly", "no", "yes"),
    ] {
        redis.run(&format!("CONFIG SET {name} {lossy}"));
        assert!(error().await.contains("a crash can lose writes"), "{name}");
        redis.run(&format!("CONFIG SET {name} {lossless}"));
    }

    let _replica = start_replica(&redis, "");
    assert!(error().await.contains("set `replicas`"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_worker_with_another_window_in_the_same_namespace_warns() {
    let (log, redis) = (Log::capture(), RedisNode::start(""));
    for settings in ["&window=1h", "&window=60min", "&window=1min&namespace=other"] {
        connect(&redis, settings).await.unwrap();
    }
    assert!(!log.contains("another `window`"));

    connect(&redis, "&window=1min").await.unwrap();
    assert!(log.contains("another `window`"));
}
