//! Redis is full, stalls, restarts or refuses the connection, and the servers recover.

use std::time::Duration;

use rpcnet::{Executed, Reason, prelude::*, store::RedisSettings};
use rpcnet_postgres::test_proxy::TestProxy;
use rpcnet_tests::redis::{DURABLE, RedisNode};

use crate::payments::{Log, TestServer, eventually, wait_for};

#[tokio::test]
#[ignore = "needs Redis"]
async fn full_redis_replays_and_accepts_calls_after_records_have_expired() {
    let redis = RedisNode::start("maxmemory 4mb");
    let server = TestServer::start(&redis.url()).await;
    let first = server.pay().await;

    let mut settings = RedisSettings::default();
    settings.limits.window = Duration::from_secs(6);
    let filling = TestServer::start_with(&redis.url(), settings).await;

    let client = filling.client();
    let error = loop {
        if let Err(error) = client.pay(Uuid::new_v4(), 20_000).await {
            break error;
        }
    };
    assert_eq!((error.reason(), error.executed()), (Some(Reason::StoreUnavailable), Executed::No), "{error}");

    // Redis frees its buffers from time to time, which would make room without an expired record.
    redis.run("CONFIG SET maxmemory 1");
    assert_eq!(server.client().pay(first.id, 0).await.unwrap(), first.receipt);
    TestServer::start(&redis.url()).await.wait_for_health(false).await;
    wait_for("the records expire", || redis.command("HGET {rpcnet}:meta entries") == "1").await;

    redis.run("CONFIG SET maxmemory 4mb");
    eventually("calls resume", async || client.pay(Uuid::new_v4(), 20_000).await).await;
    filling.wait_for_health(true).await;
    server.assert_replays(&first).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn connection_to_a_replica_is_replaced() {
    let (old, new) = (RedisNode::start(""), RedisNode::start(""));

    // The link stands for a name or a proxy that follows the primary.
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("primary");
    std::os::unix::fs::symlink(old.socket(), &link).unwrap();
    let server = TestServer::start(&format!("redis+unix://{}", link.display())).await;
    server.pay().await;

    std::fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(new.socket(), &link).unwrap();
    old.run(&format!("REPLICAOF {} {}", new.address().ip(), new.address().port()));

    let payment = server.pay().await;
    TestServer::start(&new.url()).await.assert_replays(&payment).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn server_reconnects_after_a_refused_login() {
    let redis = RedisNode::start("user app on >secret ~* +@all");
    let server = TestServer::start(&format!("redis://app:secret@{}", redis.address())).await;
    let payment = server.pay().await;

    redis.run("ACL SETUSER app off");
    redis.command("CLIENT KILL USER app");
    let error = server.client().pay(Uuid::new_v4(), 0).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::StoreUnavailable), "{error}");

    redis.run("ACL SETUSER app on");
    server.assert_replays(&payment).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn running_server_recovers_after_a_new_one_has_created_the_store_again() {
    let mut redis = RedisNode::start("user app on >secret ~* +@all");
    let running = TestServer::start(&format!("redis://app:secret@{}", redis.address())).await;
    let lost = running.pay().await;

    // The running server cannot act before the first `await`, and then cannot log in.
    redis.start_again();
    redis.run("ACL SETUSER app off");
    let new = TestServer::start(&redis.url()).await;
    let by_new = new.pay().await;
    redis.run("ACL SETUSER app on");

    running.assert_replays(&by_new).await;
    new.assert_replays(&running.pay().await).await;
    running.assert_rejects_retry(&lost).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn claim_that_timed_out_is_released() {
    let redis = RedisNode::start("");
    let (server, other) = (TestServer::start(&redis.url()).await, TestServer::start(&redis.url()).await);
    server.pay().await;

    redis.pause();
    let id = Uuid::new_v4();
    let error = server.client().pay(id, 0).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::StoreUnavailable), Executed::No), "{error}");
    redis.resume();

    other.send(id, None).await.unwrap();
    assert_eq!((server.ledger.executions(id), other.ledger.executions(id)), (0, 1));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn response_is_recorded_after_a_restart_of_redis() {
    let mut redis = RedisNode::start(DURABLE);
    let mut settings = RedisSettings::default();
    settings.finish_timeout = Duration::from_secs(60);
    let server = TestServer::start_with(&redis.url(), settings).await;

    let (id, gate) = (Uuid::new_v4(), server.ledger.gate.write().await);
    let restart = async {
        wait_for("the handler runs", || server.ledger.executions(id) == 1).await;
        redis.kill();
        drop(gate);

        let failures = || server.handle.keyed_gauge().store_health().unwrap().failed_operations;
        wait_for("`finish` fails repeatedly", || failures() >= 3).await;
        redis.start_again();
    };
    let (receipt, ()) = tokio::join!(server.send(id, None), restart);

    assert_eq!(TestServer::start(&redis.url()).await.send(id, None).await, Ok(receipt.unwrap()));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn caller_gets_the_response_and_no_details_while_redis_stays_down() {
    let (log, mut redis) = (Log::capture(), RedisNode::start(""));
    let server = TestServer::start(&redis.url()).await;

    let (id, gate) = (Uuid::new_v4(), server.ledger.gate.write().await);
    let stop = async {
        wait_for("the handler runs", || server.ledger.executions(id) == 1).await;
        redis.kill();
        drop(gate);
    };
    tokio::join!(server.send(id, None), stop).0.unwrap();

    let error = server.client().pay(Uuid::new_v4(), 0).await.unwrap_err().to_string();
    assert!(error.contains("log of the server") && !error.contains("refused"), "{error}");
    assert!(log.contains("refused"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn stall_that_is_longer_than_the_lease_causes_no_rerun() {
    let redis = RedisNode::start("");
    let proxies = [(); 2].map(|()| TestProxy::start(redis.socket(), Duration::ZERO));
    let holder = TestServer::start(&format!("redis://{}", proxies[0].address())).await;
    let other = TestServer::start(&format!("redis://{}", proxies[1].address())).await;

    let (id, gate, client) = (Uuid::new_v4(), holder.ledger.gate.write().await, holder.client());
    let first = tokio::spawn(async move { client.reserve(id).await });
    wait_for("the handler runs", || holder.ledger.executions(id) == 1).await;

    let client = other.client();
    let repeat = tokio::spawn(async move {
        while client.reserve(id).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });

    // The repeat reaches Redis before the renewal.
    std::thread::scope(|scope| {
        scope.spawn(|| proxies[0].stall(Duration::from_millis(4_000)));
        proxies[1].stall(Duration::from_millis(3_500));
    });
    wait_for("the lease is revived", || redis.command("ZCARD {rpcnet}:running") == "1").await;
    drop(gate);

    first.await.unwrap().unwrap();
    repeat.await.unwrap();
    assert_eq!(other.ledger.executions(id), 0);
}
