//! Restarts, failovers and lost responses of the database.

use std::time::Duration;

use rpcnet::{Executed, Reason, store::RecordStore};

use crate::{
    bank::*,
    proxy::{Fault, Proxy},
};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_continue_after_a_crash_and_after_a_failover() {
    let mut postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let calls = [server.start_cheque(1).await, server.start_cheque(2).await];

    for (row, call) in (1..).zip(calls) {
        if row == 1 {
            postgres.crash();
            postgres.start_again();
        } else {
            postgres.fail_over();
        }

        server.store.check_health().await.unwrap();
        assert_eq!(server.pay(call, row).await.unwrap(), row);
        assert_eq!(server.repeat_cheque(1).await.unwrap(), 1);
    }
    assert_eq!(ledger(&postgres), "1 2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_execution_whose_claim_was_lost_in_a_failover_cannot_commit() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let first = server.start_payment(1).await;
    postgres.sql("TRUNCATE rpcnet.records RESTART IDENTITY");
    let second = other.start_payment(1).await;

    assert_eq!(reason(server.pay(first, 1).await), Reason::StoreUnavailable);
    other.pay(second, 2).await.unwrap();
    assert_eq!(ledger(&postgres), "2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn connections_to_a_read_only_server_are_replaced() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;

    postgres.sql("ALTER ROLE postgres SET default_transaction_read_only = on");
    end_sessions(&postgres).await;
    assert_eq!(reason(server.repeat_cheque(1).await), Reason::StoreUnavailable);
    let error = server.store.check_health().await.unwrap_err().to_string();
    assert!(error.contains("read-only"), "{error}");

    // Existing sessions stay read-only.
    postgres.sql("SET TRANSACTION READ WRITE; ALTER ROLE postgres RESET default_transaction_read_only");
    server.store.check_health().await.unwrap();
    assert!(!server.start_cheque(1).await.ctx.is_rerun());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_claim_whose_response_is_lost_does_not_count_as_an_execution() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut server = TestServer::start(&proxy.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    server.store.check_health().await.unwrap();
    proxy.inject("rpcnet.claim", Fault::LoseResponse);
    server.start_cheque(1).await.finish(Ok(1)).await.unwrap();

    proxy.inject("rpcnet.claim", Fault::LoseResponseAndDatabase);
    let error = server.repeat_cheque(2).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::StoreUnavailable), Executed::No));
    assert!(!error.to_string().contains(&proxy.address()), "{error}");
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.records WHERE state = 'running'"), "1");

    proxy.end_outage();
    assert!(!other.start_cheque(2).await.ctx.is_rerun(), "the first server releases its claim");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_claim_that_stalls_times_out_and_frees_its_connection() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut settings = patient_settings();
    (settings.timeout, settings.connections) = (Duration::from_secs(4), 1);
    let mut server = TestServer::start_with(&proxy.url(), settings).await;

    proxy.inject("rpcnet.claim", Fault::Stall);
    assert_eq!(reason(server.repeat_cheque(1).await), Reason::StoreUnavailable);

    assert!(!server.start_cheque(1).await.ctx.is_rerun());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_server_does_not_write_to_a_store_that_was_created_anew() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;

    postgres.sql("DROP SCHEMA rpcnet CASCADE");
    let _new = TestServer::start(&postgres.url()).await;

    assert_eq!(reason(server.repeat_cheque(1).await), Reason::StoreUnavailable);
    let error = server.store.check_health().await.unwrap_err().to_string();
    assert!(error.contains("restart this process"), "{error}");
}
