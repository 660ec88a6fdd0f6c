//! Failovers, absent standbys, and networks that are slow, stall or go silent. No request runs twice.

use std::time::{Duration, Instant};

use rpcnet::{
    CallOptions, Executed, Reason,
    prelude::Uuid,
    store::{ClaimedRecord, RecordStore},
};
use rpcnet_postgres::{PostgresStore, sqlx::Executor, test_proxy::TestProxy, test_server::TestPostgres};
use tokio::{task::JoinSet, time::sleep};

use crate::{bank::*, log::TestLog};

/// Longer than the default lease.
const LONG_CALL: Duration = Duration::from_secs(12);

/// Starts a server with the default lease behind a proxy. The timeout allows for an overloaded machine.
async fn behind_proxy(postgres: &TestPostgres, delay: Duration) -> (TestServer, TestProxy) {
    let proxy = TestProxy::start(postgres.socket(), delay);
    let url = format!("postgres://postgres@{}/postgres?timeout=6s", proxy.address());
    (TestServer::from_url(&url, postgres).await, proxy)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_record_that_an_asynchronous_failover_has_lost_is_detected() {
    let mut postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    server.start_cheque(1).await.finish(Ok(1)).await.unwrap();

    let mut standby = postgres.start_standby();
    standby.crash();
    let options = CallOptions::new().timeout(PATIENCE).first_sent_at(Instant::now());
    server.start_cheque(2).await.finish(Ok(2)).await.unwrap();

    postgres.crash();
    standby.start_again();
    postgres.replace_by(standby);

    // The first retry arrives before a health check. The second server has never seen the former primary.
    let retry = async |server: &mut TestServer, id| {
        let client = server.client.with(options.clone());
        server.repeat(client.print_cheque(Uuid::from_u128(id), 5)).await
    };
    assert_eq!(reason(retry(&mut server, 2).await), Reason::DedupWindowExceeded);
    server.store.check_health().await.unwrap();
    let mut new = TestServer::start(&postgres.url()).await;
    assert_eq!(reason(retry(&mut new, 2).await), Reason::DedupWindowExceeded);
    assert_eq!(retry(&mut new, 1).await.unwrap(), 1);

    assert_eq!(postgres.sql("SELECT version FROM rpcnet.versions WHERE part = 'timeline'"), "2");

    // Otherwise a slow retry could seem older than the failover.
    postgres.sql("UPDATE rpcnet.record_store SET forgotten = now() - interval '1 hour'");
    let later = new.client.with(CallOptions::new().timeout(PATIENCE).first_sent_at(Instant::now()));
    let call = new.start_call(async move { later.print_cheque(Uuid::from_u128(3), 5).await }).await;
    assert!(!call.ctx.is_rerun());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_first_start_reports_a_failover_only_if_it_is_more_recent_than_the_records() {
    let mut postgres = start_postgres();
    let count_reports = async |postgres: &TestPostgres| {
        let log = TestLog::start();
        PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
        log.count(&["has failed over"])
    };

    // A store that has no note of its timeline, created before the failover.
    postgres.sql(&PostgresStore::schema());
    postgres.fail_over();
    assert_eq!(count_reports(&postgres).await, 1);

    // The same, but created after it.
    postgres.sql("DROP SCHEMA rpcnet CASCADE");
    postgres.sql(&PostgresStore::schema());
    let forgotten = postgres.sql("SELECT forgotten FROM rpcnet.record_store");
    assert_eq!(count_reports(&postgres).await, 0);
    assert_eq!(postgres.sql("SELECT forgotten FROM rpcnet.record_store"), forgotten);

    postgres.fail_over();
    assert_eq!(count_reports(&postgres).await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn renewals_and_claims_share_the_open_connections_while_new_ones_are_refused() {
    let postgres = start_postgres();
    postgres.sql("CREATE ROLE bank LOGIN; GRANT CREATE ON DATABASE postgres TO bank");
    let mut server = TestServer::start(&format!("{}&user=bank", postgres.url())).await;
    let call = server.start_payment(1).await;
    let claimed = ClaimedRecord::from_context(&call.ctx, &server.store).unwrap();

    postgres.sql("ALTER ROLE bank CONNECTION LIMIT 0");
    server.store.renew(claimed.record, claimed.fence).await.unwrap();

    // More operations at once than there are connections.
    let mut checks = JoinSet::new();
    for _ in 0..8 {
        let store = server.store.clone();
        checks.spawn(async move { store.check_health().await.unwrap() });
    }
    checks.join_all().await;
    assert_eq!(server.start_cheque(2).await.finish(Ok(2)).await.unwrap(), 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_locked_renewal_of_a_committed_request_does_not_fail_its_batch() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let (first, second) = (server.start_payment(1).await, server.start_payment(2).await);

    let store = &server.store;
    let [committed, running] =
        [&first, &second].map(|call| ClaimedRecord::from_context(&call.ctx, store).unwrap());
    store.renew(committed.record, committed.fence).await.unwrap();

    // The clean-up takes this lock, and keeps it while it waits for a standby.
    let mut clean_up = server.pool.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
    clean_up.execute("SELECT FROM rpcnet.renewals FOR UPDATE").await.unwrap();
    server.pay(first, 1).await.unwrap();

    let batch = tokio::join!(
        store.renew(committed.record, committed.fence),
        store.renew(running.record, running.fence)
    );
    batch.1.unwrap();
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.renewals"), "2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_that_were_rejected_without_the_synchronous_standby_run_later_and_leave_no_connections() {
    let postgres = start_postgres();
    let mut standby = postgres.start_standby();
    let mut server =
        TestServer::from_url(&format!("{}&application_name=bank", postgres.url()), &postgres).await;
    postgres.require_standby();
    standby.crash();

    let rounds = if std::env::var_os("RPCNET_LONG_TESTS").is_some() { 20 } else { 2 };
    for round in 0..rounds {
        let mut calls = JoinSet::new();
        for id in 1..=10 {
            let client = server.client.clone();
            calls.spawn(async move { client.print_cheque(Uuid::from_u128(round * 10 + id), 5).await });
            // Simultaneous claims would share a connection, and not reach the limit.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        for result in server.repeat(calls.join_all()).await {
            assert_eq!(result.unwrap_err().executed(), Executed::No);
        }
    }
    let connections = postgres.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'bank'");
    assert!((8..=9).contains(&connections.parse::<u32>().unwrap()), "{connections}");

    standby.start_again();
    wait_until(&postgres, "count(*) = 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'").await;
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.records").await;

    let mut other = TestServer::start(&postgres.url()).await;
    for id in 1..=rounds * 10 {
        other.start_cheque(id).await.finish(Ok(1)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and waits long in real time"]
async fn long_test_hundreds_of_long_calls_keep_their_leases_over_a_slow_network() {
    let postgres = start_postgres();
    let (mut server, _proxy) = behind_proxy(&postgres, Duration::from_millis(5)).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let mut calls = Vec::new();
    for id in 1..=300 {
        calls.push(server.start_payment(id).await);
    }

    let mut repeats = JoinSet::new();
    for id in (1..=300).step_by(30) {
        let client = other.client.clone();
        repeats.spawn(async move { client.pay(Uuid::from_u128(id), 5).await.unwrap() });
    }
    let finish = async {
        sleep(LONG_CALL).await;
        calls.into_iter().map(|call| call.finish(Ok(7))).collect::<JoinSet<_>>().join_all().await
    };
    assert_eq!(tokio::join!(other.repeat(repeats.join_all()), finish).0, [7; 10]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and waits long in real time"]
async fn long_test_a_lease_outlasts_connections_that_go_silent() {
    let postgres = start_postgres();
    let (mut server, proxy) = behind_proxy(&postgres, Duration::ZERO).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let call = server.start_payment(1).await;
    wait_until(&postgres, "count(*) = 1 FROM rpcnet.renewals").await;

    let finish = async {
        proxy.silence_open_connections();
        sleep(LONG_CALL).await;
        // The lease must also last while the response waits for the timeout of its connection.
        proxy.silence_open_connections();
        call.finish(Ok(7)).await
    };
    let (first, repeat) = tokio::join!(finish, other.repeat_payment(1));
    assert_eq!((first.unwrap(), repeat.unwrap()), (7, 7));
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and waits long in real time"]
async fn long_test_a_repeat_waits_for_the_renewal_after_a_stall_that_is_longer_than_the_lease() {
    let postgres = start_postgres();
    let (mut server, of_server) = behind_proxy(&postgres, Duration::ZERO).await;
    let (mut other, of_other) = behind_proxy(&postgres, Duration::ZERO).await;
    let call = server.start_payment(1).await;

    // The repeat reaches the database first.
    let stall = |proxy: TestProxy, millis| {
        tokio::task::spawn_blocking(move || {
            proxy.stall(Duration::from_millis(millis));
            proxy
        })
    };
    let stalls = (stall(of_server, 4_000), stall(of_other, 3_500));
    let finish = async {
        sleep(LONG_CALL).await;
        call.finish(Ok(7)).await
    };

    let (first, repeat) = tokio::join!(finish, other.repeat_payment(1));
    assert_eq!((first.unwrap(), repeat.unwrap()), (7, 7));
    drop(stalls);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_response_is_recorded_after_an_outage_that_its_caller_did_not_wait_for() {
    let mut postgres = start_postgres();
    let mut server = TestServer::from_url(&postgres.url(), &postgres).await;
    let call = server.start_payment(1).await;

    postgres.crash();
    assert_eq!(call.finish(Ok(7)).await.unwrap(), 7);
    postgres.start_again();

    assert_eq!(server.repeat_payment(1).await.unwrap(), 7);
}
