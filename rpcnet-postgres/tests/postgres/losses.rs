//! Retries after events that can lose records.

use std::time::Instant;

use rpcnet::{CallOptions, Reason, prelude::*, store::RecordStore};
use rpcnet_postgres::{PostgresSettings, PostgresStore, test_server::TestPostgres};

use crate::{
    bank::*,
    log::TestLog,
    proxy::{Fault, Proxy},
};

fn start_durable_postgres() -> TestPostgres {
    TestPostgres::spawn_with(&["fsync=on"])
}

fn url(postgres: &TestPostgres, parameters: &str) -> String {
    format!("{}&{PATIENT}{parameters}", postgres.url())
}

async fn connect(postgres: &TestPostgres, parameters: &str) -> Result<PostgresStore, String> {
    let connected = PostgresStore::connect(&url(postgres, parameters), PostgresSettings::default()).await;
    connected.map_err(|error| error.to_string())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_claim_of_a_retry_that_is_older_than_the_records_is_never_committed() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut server = TestServer::start(&proxy.url()).await;

    let retrying = server.client.with(CallOptions::new().first_sent_at(Instant::now()));
    server.store.mark_restored().await.unwrap();

    // The server can then remove no record, as if it were killed.
    proxy.inject("rpcnet.claim", Fault::LoseResponseAndDatabase);
    let retry = server.repeat(retrying.print_cheque(Uuid::from_u128(1), 5)).await;
    assert_eq!(reason(retry), Reason::StoreUnavailable);
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.records"), "0");
}

/// Returns whether the server runs the retry of a cheque without a record.
async fn runs_retry(server: &mut TestServer, first_sent_at: Instant) -> bool {
    let retrying = server.client.with(CallOptions::new().first_sent_at(first_sent_at));

    match server.try_start_call(async move { retrying.print_cheque(Uuid::new_v4(), 5).await }).await {
        Ok(cheque) => assert_eq!(cheque.finish(Ok(1)).await.unwrap(), 1),
        Err(result) => {
            assert_eq!(reason(result), Reason::DedupWindowExceeded);
            return false;
        }
    }
    true
}

/// Returns the time of a first attempt that is clearly later than the creation of the stores.
fn first_attempt(postgres: &TestPostgres, schemas: &[&str]) -> Instant {
    for schema in schemas {
        postgres.sql(&format!("UPDATE {schema}.record_store SET forgotten = now() - interval '1h'"));
    }
    Instant::now()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_switchover_is_no_loss_only_if_the_url_declares_it() {
    let mut postgres = start_durable_postgres();
    let mut declared = TestServer::from_url(&url(&postgres, "&lossless=true"), &postgres).await;
    let mut other = TestServer::from_url(&url(&postgres, "&namespace=other"), &postgres).await;
    let first_sent_at = first_attempt(&postgres, &["rpcnet", "rpcnet_other"]);

    let _former = postgres.switch_over();
    for server in [&declared, &other] {
        while server.store.check_health().await.is_err() {}
    }

    assert!(runs_retry(&mut declared, first_sent_at).await);
    assert!(!runs_retry(&mut other, first_sent_at).await);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_restore_is_a_loss_although_the_url_declares_none() {
    let postgres = start_durable_postgres();
    let mut server = TestServer::from_url(&url(&postgres, "&lossless=true"), &postgres).await;
    let first_sent_at = first_attempt(&postgres, &["rpcnet"]);
    assert!(runs_retry(&mut server, first_sent_at).await);

    server.store.mark_restored().await.unwrap();
    assert!(!runs_retry(&mut server, first_sent_at).await);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn settings_that_can_lose_writes_contradict_the_declaration() {
    let postgres = TestPostgres::spawn_with(&["fsync=on", "synchronous_commit=off"]);
    assert!(connect(&postgres, "&lossless=true").await.unwrap_err().contains("a crash can lose writes"));

    let postgres = start_durable_postgres();
    let _standby = postgres.start_standby();
    wait_until(&postgres, "count(*) = 1 FROM pg_stat_replication WHERE application_name <> 'pg_basebackup'")
        .await;

    // It can be a read replica, which no failover promotes.
    let log = TestLog::start();
    connect(&postgres, "&lossless=true").await.unwrap();
    assert_eq!(log.count(&["WARN", "asynchronous standby"]), 1);

    postgres.require_standby();
    connect(&postgres, "&lossless=true").await.unwrap();
    assert_eq!(log.count(&["WARN", "asynchronous standby"]), 1);

    let error = connect(&postgres, "&lossless=true&options[synchronous_commit]=local").await.unwrap_err();
    assert!(error.contains("a failover can lose writes"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_settings_of_neon_lose_no_write_without_fsync() {
    let postgres = TestPostgres::spawn_with(&["fsync=off"]);
    postgres.sql(&PostgresStore::schema());
    assert!(connect(&postgres, "&lossless=true").await.unwrap_err().contains("a crash can lose writes"));

    // The start waits for no standby.
    postgres.sql("ALTER SYSTEM SET synchronous_standby_names = walproposer");
    postgres.sql("SELECT pg_reload_conf()");
    wait_until(&postgres, "current_setting('synchronous_standby_names') <> ''").await;

    connect(&postgres, "&lossless=true").await.unwrap();
    assert!(connect(&postgres, "").await.unwrap().missing_settings().is_empty());
    connect(&postgres, "&lossless=true&options[synchronous_commit]=local").await.unwrap_err();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn settings_that_can_lose_writes_must_be_accepted() {
    let postgres = start_durable_postgres();
    let delayed = "&options[synchronous_commit]=off";

    let cases: [(_, &[_]); _] = [
        (String::new(), &[]),
        (
            delayed.to_owned(),
            &["a database that loses no write, or may_lose_writes=true in the URL of the store"],
        ),
        (format!("{delayed}&may_lose_writes=true"), &[]),
    ];
    for (parameters, expected) in cases {
        let url = format!("{}{parameters}", postgres.url());
        let store = PostgresStore::connect(&url, patient_settings()).await.unwrap();

        let lines = Vec::from_iter(store.missing_settings().into_iter().map(|setting| setting.line));
        assert_eq!(lines, expected, "{parameters}");
    }

    let error = connect(&postgres, "&lossless=true&may_lose_writes=true").await.unwrap_err();
    assert!(error.contains("contradicts"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_with_another_window_in_the_same_namespace_warns() {
    let (log, postgres) = (TestLog::start(), start_postgres());
    for parameters in ["", "&window=24h", "&window=1min&namespace=other"] {
        connect(&postgres, parameters).await.unwrap();
    }
    assert_eq!(log.count(&["another `window`"]), 0);

    connect(&postgres, "&window=1min").await.unwrap();
    log.assert_contains(&["another `window`"]);
}
