//! Steps and retries after events that can lose records.

#![expect(deprecated, reason = "tests `step` and `record_step`")]

use std::time::{Duration, Instant};

use rpcnet::{CallOptions, Code, Reason, prelude::*, store::RecordStore};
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

/// Two tiers in one store. The payments of `checkout` are orders, whose step prints a cheque at `bank`.
struct Shop {
    checkout: TestServer,
    bank: TestServer,
}

impl Shop {
    async fn start(postgres: &TestPostgres, parameters: &str) -> Self {
        let url = url(postgres, parameters);
        Self {
            checkout: TestServer::from_url(&url, postgres).await,
            bank: TestServer::from_url(&url, postgres).await,
        }
    }

    /// Starts a run of the order, which stores a value.
    async fn start_run(&mut self) -> RunningCall {
        let run = self.checkout.start_payment(1).await;
        run.ctx.record_step("number", async |_| Ok(7)).await.unwrap();
        run
    }

    /// Runs the step, and returns whether the bank has executed it.
    async fn charge(&mut self, run: &RunningCall) -> bool {
        let (ctx, bank) = (run.ctx.clone(), self.bank.client.clone());
        let step = async move { ctx.step("charge", |id| bank.print_cheque(id, 5)).await };

        let Ok(cheque) = self.bank.try_start_call(step).await else { return false };
        cheque.finish(Ok(1)).await.unwrap();
        true
    }

    async fn assert_refuses_charge(&mut self) -> String {
        let run = self.start_run().await;
        assert!(!self.charge(&run).await, "the step has run");

        let error = run.finish(Ok(0)).await.unwrap_err();
        assert_eq!(error.code(), Some(Code::FailedPrecondition), "{error}");
        error.to_string()
    }
}

async fn interrupt(run: RunningCall) {
    let error = run.ctx.not_executed(PayError::Failed("not ready".to_owned()));
    assert_eq!(reason(run.finish(Err(error)).await), Reason::StepIncomplete);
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

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_switchover_is_no_loss_only_if_the_url_declares_it() {
    let mut postgres = start_durable_postgres();
    let mut declared = Shop::start(&postgres, "&lossless=true").await;
    let mut other = Shop::start(&postgres, "&namespace=other").await;
    for shop in [&mut declared, &mut other] {
        interrupt(shop.start_run().await).await;
    }

    let _former = postgres.switch_over();
    for server in [&declared.checkout, &declared.bank, &other.checkout, &other.bank] {
        while server.store.check_health().await.is_err() {}
    }

    let run = declared.start_run().await;
    assert!(declared.charge(&run).await);
    run.finish(Ok(1)).await.unwrap();

    let error = other.assert_refuses_charge().await;
    assert!(error.contains("`lossless=true`"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_restore_is_a_loss_although_the_url_declares_none() {
    let postgres = start_durable_postgres();
    let mut shop = Shop::start(&postgres, "&lossless=true").await;
    interrupt(shop.start_run().await).await;

    shop.bank.store.mark_restored().await.unwrap();
    shop.assert_refuses_charge().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_loss_after_a_journal_of_release_0_2_4_is_found() {
    let postgres = start_postgres();
    let mut shop = Shop::start(&postgres, "").await;
    interrupt(shop.start_run().await).await;

    postgres.sql(&format!(
        "{READ_COMMITTED}; UPDATE rpcnet.records SET token = 0; SELECT rpcnet.mark_restored()"
    ));
    shop.assert_refuses_charge().await;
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
    assert!(connect(&postgres, "&lossless=true").await.unwrap_err().contains("synchronous_standby_names"));

    postgres.require_standby();
    connect(&postgres, "&lossless=true").await.unwrap();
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

const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// Returns the records to the copy in the table `backup`, as a failover to a standby that lags does.
fn lose_writes(postgres: &TestPostgres) {
    postgres.sql(&format!(
        "{READ_COMMITTED}; DELETE FROM rpcnet.records; INSERT INTO rpcnet.records TABLE backup; SELECT rpcnet.mark_restored()"
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_charge_that_is_lost_during_a_rerun_does_not_run_again() {
    let postgres = start_postgres();
    let mut shop = Shop::start(&postgres, "").await;

    // Each value leaves an entry whose index a rerun reuses, so the lost entries leave no hole.
    let run = shop.start_run().await;
    for value in 0..10 {
        run.ctx.record_step(&format!("value {value}"), async |_| Ok(value)).await.unwrap();
    }
    interrupt(run).await;

    let run = shop.start_run().await;
    postgres.sql("CREATE TABLE backup AS TABLE rpcnet.records");
    assert!(shop.charge(&run).await);
    run.ctx.record_step("receipt", async |_| Ok(())).await.unwrap();

    // The run continues until the loss is clearly in the past.
    lose_writes(&postgres);
    tokio::time::sleep(Duration::from_millis(200)).await;
    interrupt(run).await;
    Shop::start(&postgres, "").await.assert_refuses_charge().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_error_before_a_charge_whose_entries_are_lost_does_not_end_the_order() {
    let postgres = start_postgres();
    let mut shop = Shop::start(&postgres, "").await;

    let run = shop.start_run().await;
    postgres.sql("CREATE TABLE backup AS TABLE rpcnet.records");
    assert!(shop.charge(&run).await);
    run.ctx.record_step("receipt", async |_| Ok(())).await.unwrap();
    lose_writes(&postgres);
    interrupt(run).await;

    let rerun = shop.start_run().await;
    assert_eq!(reason(rerun.finish(Err(PayError::Declined)).await), Reason::StepIncomplete);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_whose_clock_is_behind_does_not_repeat_a_lost_charge() {
    let postgres = start_postgres();
    let mut shop = Shop::start(&postgres, "").await;
    interrupt(shop.start_run().await).await;

    // The first worker's clock is ahead.
    let ahead = (std::time::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(60)).as_micros();
    postgres.sql(&format!(
        r#"CREATE TABLE backup AS TABLE rpcnet.records;
           UPDATE backup SET response = decode(regexp_replace(encode(response, 'escape'), '_at":[1-9]\d*', '_at":{ahead}', 'g'), 'escape')
           WHERE state = 'journal'"#
    ));

    let run = shop.start_run().await;
    assert!(shop.charge(&run).await);
    interrupt(run).await;

    lose_writes(&postgres);
    Shop::start(&postgres, "").await.assert_refuses_charge().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_order_that_has_kept_all_its_entries_during_a_loss_continues() {
    let postgres = start_postgres();
    let mut shop = Shop::start(&postgres, "").await;

    let run = shop.start_run().await;
    shop.bank.store.mark_restored().await.unwrap();
    interrupt(run).await;

    let run = shop.start_run().await;
    assert!(shop.charge(&run).await);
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
