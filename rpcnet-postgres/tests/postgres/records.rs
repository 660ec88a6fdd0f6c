//! Claims, leases and the expiry of records.

use std::time::{Duration, Instant};

use rpcnet::{CallOptions, Reason, prelude::Uuid, store::conformance::check_store};
use rpcnet_postgres::{PostgresStore, sqlx::Executor, test_server::TestPostgres};

use crate::bank::*;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_store_conforms() {
    let postgres = start_postgres();

    check_store(async |window| {
        let database = format!("d{}", Uuid::new_v4().simple());
        postgres.sql(&format!("CREATE DATABASE {database}"));

        let mut settings = patient_settings();
        settings.window = window;
        PostgresStore::connect(&format!("{}&dbname={database}", postgres.url()), settings).await.unwrap()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_loser_of_a_claim_race_gets_the_response_of_the_winner() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let call = server.start_cheque(1).await;
    server.pay(call, 1).await.unwrap();

    // The winner's record becomes visible while the loser waits in its `INSERT`.
    postgres.sql("CREATE TABLE winner AS TABLE rpcnet.records; DELETE FROM rpcnet.records");
    let mut winner = server.pool.begin().await.unwrap();
    winner.execute("INSERT INTO rpcnet.records TABLE winner").await.unwrap();
    let commit = async {
        wait_until(&postgres, "count(*) > 0 FROM pg_locks WHERE NOT granted").await;
        winner.commit().await.unwrap();
    };

    assert_eq!(tokio::join!(commit, server.repeat_cheque(1)).1.unwrap(), 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_expired_lease_is_unknown_until_its_server_responds_after_all() {
    let postgres = start_postgres();
    let mut paused = TestServer::start(&postgres.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let call = paused.start_cheque(1).await;
    expire_leases(&postgres);
    assert_eq!(reason(other.repeat_cheque(1).await), Reason::OutcomeUnknown);

    call.finish(Ok(7)).await.unwrap();
    assert_eq!(other.repeat_cheque(1).await.unwrap(), 7);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_response_above_the_limit_is_sent_but_not_recorded() {
    let postgres = start_postgres();
    let mut settings = patient_settings();
    settings.response_bytes_max = 16;
    let mut server = TestServer::start_with(&postgres.url(), settings).await;

    let call = server.start_payment(1).await;
    assert_eq!(server.pay(call, i64::MAX).await.unwrap(), i64::MAX);
    assert_eq!(server.start_payment(2).await.finish(Ok(i64::MAX)).await.unwrap(), i64::MAX);

    for id in [1, 2] {
        assert_eq!(reason(server.repeat_payment(id).await), Reason::AlreadyCompleted);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn expiry_works_in_batches_skips_locked_rows_and_keeps_records_for_their_own_window() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    server.start_cheque(1).await.finish(Ok(1)).await.unwrap();
    let _running = server.start_cheque(2).await;

    let mut settings = patient_settings();
    settings.window = Duration::from_millis(1);
    let _short_window = TestServer::start_with(&postgres.url(), settings).await;

    let mut lock = server.pool.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
    lock.execute("SELECT FROM rpcnet.records WHERE state = 'running' FOR KEY SHARE").await.unwrap();
    postgres.sql(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
         UPDATE rpcnet.records SET check_at = now() - interval '1 day';
         INSERT INTO rpcnet.records SELECT id, id, id, 1, 1, now(), now(), '0', false, 'unknown'
         FROM (SELECT gen_random_uuid() AS id FROM generate_series(1, 2200)) ids",
    );

    wait_until(&postgres, "count(*) = 2 FROM rpcnet.records").await;
    assert_eq!(postgres.sql("SELECT state FROM rpcnet.records WHERE check_at < now()"), "running");
    assert_eq!(server.repeat_cheque(1).await.unwrap(), 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_retry_without_a_record_is_rejected_after_a_restore() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let retrying = server.client.with(CallOptions::new().first_sent_at(Instant::now()));

    server.store.mark_restored().await.unwrap();

    let retry = server.repeat(retrying.print_cheque(Uuid::from_u128(1), 5)).await;
    assert_eq!(reason(retry), Reason::DedupWindowExceeded);
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.records"), "0");

    let rerun = server.start_call(async move { retrying.pay(Uuid::from_u128(1), 5).await }).await;
    assert!(rerun.ctx.is_rerun());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_claim_is_durable_unless_both_the_settings_and_the_method_allow_otherwise() {
    // Durable commits wait for this standby forever.
    let postgres = TestPostgres::spawn_with(&["synchronous_standby_names=absent"]);
    postgres.sql(&format!("SET synchronous_commit = local; {}", PostgresStore::schema()));

    let mut settings = patient_settings();
    settings.flush_claims = false;
    let mut fast = TestServer::start_with(&postgres.url(), settings).await;
    let _running = fast.start_payment(1).await;

    let default = TestServer::start(&postgres.url()).await;
    tokio::select! {
        _ = fast.repeat_cheque(2) => panic!("the claim of a method without `rerun` did not wait"),
        _ = default.client.pay(Uuid::from_u128(3), 5) => panic!("the claim with the default settings did not wait"),
        () = wait_until(&postgres, "count(*) = 2 FROM pg_stat_activity WHERE wait_event = 'SyncRep'") => {}
    }
}
