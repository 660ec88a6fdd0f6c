//! Redis loses records. The servers detect this, and run no marked retry twice.

use std::time::{Duration, Instant};

use rpcnet::{
    Reason,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore},
};
use rpcnet_tests::redis::{DURABLE, RedisNode, ReplicatedRedis, wait_until};

use crate::payments::{Log, TestServer, eventually};

const LOSS_WARNING: &str = "records of keyed calls may be lost";

#[tokio::test]
#[ignore = "needs Redis"]
async fn return_to_a_snapshot_is_detected() {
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
#[ignore = "needs Redis"]
async fn write_that_a_failover_has_lost_is_detected_by_a_new_server() {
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

fn evict_a_cache_entry(redis: &RedisNode) {
    // Otherwise a slow retry could seem older than the store.
    redis.command("HSET {rpcnet}:meta forgotten 0");

    redis.run("SET cached page EX 3600");
    redis.run("CONFIG SET maxmemory-policy volatile-lru maxmemory 1");
    wait_until("the entry is evicted", || redis.command("EXISTS cached") == "0");
    redis.run("CONFIG SET maxmemory 100mb");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn evictions_of_keys_with_a_ttl_are_no_loss() {
    let (log, redis) = (Log::capture(), RedisNode::start("maxmemory 100mb\nmaxmemory-policy volatile-lru"));
    let server = TestServer::start(&redis.url()).await;
    let payment = server.pay().await;
    let sent_at = Instant::now();

    evict_a_cache_entry(&redis);
    server.send(Uuid::new_v4(), Some(sent_at)).await.unwrap();
    server.assert_replays(&payment).await;
    assert!(!log.contains(LOSS_WARNING));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn writes_to_a_former_primary_after_the_promotion_count_as_lost() {
    let former = RedisNode::start("repl-diskless-sync-delay 0");
    let replica =
        RedisNode::start(&format!("replicaof {} {}", former.address().ip(), former.address().port()));
    wait_until("the replica is in sync", || replica.has_info(&["master_link_status:up"]));
    let server = TestServer::start(&former.url()).await;
    wait_until("the replica has the store", || replica.command("EXISTS {rpcnet}:meta") == "1");

    replica.run("REPLICAOF NO ONE");
    let new = TestServer::start(&replica.url()).await;
    new.assert_rejects_retry(&server.pay().await).await;

    // The same for a store that was not replicated before the promotion.
    let on_former = TestServer::start(&format!("{}?namespace=late", former.url())).await;
    let on_promoted = TestServer::start(&format!("{}?namespace=late", replica.url())).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    on_promoted.assert_rejects_retry(&on_former.pay().await).await;

    // The end of the failover.
    replica.command("HSET {rpcnet}:meta doubt_until 0");
    eventually("a retry of a later call runs", async || new.send(Uuid::new_v4(), Some(Instant::now())).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn no_retry_runs_twice_after_a_planned_failover_during_which_a_server_starts() {
    let redis = ReplicatedRedis::with_sentinels("");
    let first = TestServer::start(&redis.url()).await;
    let former = &redis.pair[redis.wait_until_stable()];
    first.pay().await;

    // The sentinels demote the former primary only after the test.
    for sentinel in &redis.voters {
        sentinel.run("SENTINEL DEBUG info-period 600000 publish-period 2000");
    }
    tokio::task::block_in_place(|| redis.switch_over());
    let second = TestServer::start(&redis.url()).await;

    let mut payments = Vec::new();
    eventually("both servers have left the former primary", async || {
        let payment = first.pay().await;
        let retry = second.send(payment.id, Some(payment.sent_at)).await;
        let records = former.command("HGET {rpcnet}:meta entries");
        payments.push(payment);

        payments.push(first.pay().await);
        let has_left = retry.is_ok() && former.command("HGET {rpcnet}:meta entries") == records;
        has_left.then_some(()).ok_or(retry)
    })
    .await;

    for payment in payments {
        for server in [&first, &second] {
            let retry = server.send(payment.id, Some(payment.sent_at)).await;
            assert!(
                retry == Ok(payment.receipt.clone()) || retry == Err(Reason::DedupWindowExceeded),
                "{retry:?}"
            );
        }
    }
    assert!(former.has_info(&["role:master"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis, and waits long in real time"]
async fn long_test_retry_finds_its_record_on_a_primary_that_a_sentinel_has_just_named() {
    check_retry_after_switch_over(|_| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis, and waits long in real time"]
async fn long_test_retry_asks_a_sentinel_that_has_closed_its_connection() {
    check_retry_after_switch_over(|sentinel| _ = sentinel.command("CLIENT KILL TYPE normal")).await;
}

async fn check_retry_after_switch_over(before_retry: fn(&RedisNode)) {
    let redis = ReplicatedRedis::with_sentinels("");
    let server = TestServer::start(&redis.url()).await;
    let promoted = &redis.pair[1 - redis.wait_until_stable()];
    wait_until("the replica has the store", || promoted.command("EXISTS {rpcnet}:meta") == "1");

    // This server stands for one that has asked the sentinel a moment later.
    tokio::task::block_in_place(|| redis.switch_over());
    let payment = TestServer::start(&promoted.url()).await.pay().await;

    let port = promoted.address().port().to_string();
    wait_until("a sentinel names the new primary", || {
        redis.voters[0].command("SENTINEL MASTER records").contains(&format!("\nport\n{port}\n"))
    });
    redis.voters.iter().for_each(before_retry);
    assert_eq!(server.send(payment.id, Some(payment.sent_at)).await, Ok(payment.receipt));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn eviction_that_is_turned_on_later_is_detected() {
    let (log, redis) = (Log::capture(), RedisNode::start(""));
    let server = TestServer::start(&redis.url()).await;
    let oldest = server.pay().await;

    // The record is deleted by the test, so that the result does not depend on which keys Redis samples.
    evict_a_cache_entry(&redis);
    redis.command(&format!("DEL {}", redis.command("KEYS {rpcnet}:r:*")));
    server.send(Uuid::new_v4(), Some(Instant::now())).await.unwrap();
    redis.run("CONFIG SET maxmemory-policy allkeys-lru");
    // The store sees only that the number of evictions has changed.
    redis.run("CONFIG RESETSTAT");

    server.assert_rejects_retry(&oldest).await;
    assert!(log.contains(LOSS_WARNING) && log.contains("evicted"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn policy_that_can_evict_records_is_logged_before_a_loss() {
    let (log, redis) = (Log::capture(), RedisNode::start("maxmemory-policy allkeys-lru"));
    let url = format!("{}?timeout=60", redis.url());
    let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();

    for (maxmemory, can_evict) in [("0", false), ("100mb", true)] {
        redis.run(&format!("CONFIG SET maxmemory {maxmemory}"));
        store.check_health().await.unwrap();
        assert_eq!(log.contains("can now evict"), can_evict);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn no_retry_runs_twice_while_redis_evicts_any_keys() {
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
#[ignore = "needs Redis"]
async fn settings_that_can_lose_records_must_be_accepted() {
    let missing = async |redis: &RedisNode, parameters: &str| {
        let url = format!("{}?timeout=60&window=1h{parameters}", redis.url());
        let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();
        String::from_iter(store.missing_settings().into_iter().map(|setting| setting.line + &setting.reason))
    };

    let during_rewrites = format!("{DURABLE}\nno-appendfsync-on-rewrite yes");
    for settings in ["", "appendonly yes\nappendfsync everysec", &during_rewrites] {
        let redis = RedisNode::start(settings);
        let text = missing(&redis, "").await;

        assert!(text.contains("may_lose_writes=true") && text.contains("appendfsync always"), "{text}");
        assert_eq!(missing(&redis, "&may_lose_writes=true").await, "");
    }

    let primary = RedisNode::start(&format!("{DURABLE}\nrepl-diskless-sync-delay 0"));
    assert_eq!(missing(&primary, "").await, "");

    let (address, mut replicas) = (primary.address(), Vec::new());
    for count in 1..=2 {
        let replica = RedisNode::start(&format!("replicaof {} {}", address.ip(), address.port()));
        let online = format!("port={},state=online", replica.address().port());
        wait_until("the replica is online", || primary.has_info(&[&online]));
        replicas.push(replica);

        let text = missing(&primary, &format!("&replicas={}", count - 1)).await;
        assert!(text.contains("may_lose_writes=true") && text.contains("set `replicas`"), "{text}");
        assert_eq!(missing(&primary, &format!("&replicas={count}")).await, "");
    }

    let url = format!("{}?lossless=true&may_lose_writes=true", primary.url());
    let error = RedisStore::connect(&url, RedisSettings::default()).await.unwrap_err();
    assert!(error.to_string().contains("contradicts"), "{error}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_window_must_be_stated() {
    let redis = RedisNode::start(DURABLE);

    for (parameter, expected) in [("", Some("window=DURATION")), ("&window=5m", None)] {
        let url = format!("{}?timeout=60{parameter}", redis.url());
        let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();
        assert_eq!(store.missing_settings().first().map(|setting| &*setting.line), expected);
    }
}
