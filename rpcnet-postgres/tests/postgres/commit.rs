//! `PostgresStore::commit`: the data and the record never disagree.

use std::time::Duration;

use rpcnet::{CallError, Executed, Reason, store::StoreError};
use rpcnet_postgres::{
    CommitError,
    sqlx::{ConnectOptions, Executor, PgPool, postgres::PgPoolOptions},
};

use crate::{
    bank::*,
    log::TestLog,
    proxy::{Fault, Proxy},
};

/// The text of the statement `COMMIT`, which differs from `READ COMMITTED` by its terminator.
const COMMIT: &str = "COMMIT\0";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_committed_result_is_the_response_of_the_call_and_of_its_repeats() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let call = server.start_payment(1).await;
    assert_eq!(server.pay(call, 1).await.unwrap(), 1);
    assert_eq!(other.repeat_payment(1).await.unwrap(), 1);

    let call = server.start_payment(2).await;
    let declined =
        call.commit(&server.store, server.insert("SERIALIZABLE", 2).await, Err(PayError::Declined)).await;
    for result in [declined, other.repeat_payment(2).await] {
        assert!(matches!(result, Err(CallError::App(PayError::Declined))), "{result:?}");
    }

    let call = server.start_payment(3).await;
    let transaction = server.insert("READ COMMITTED", 3).await;
    server.store.commit(&call.ctx, transaction, Payment::Ok(3)).await.unwrap().unwrap();
    let late_error = call.ctx.not_executed(PayError::Declined);
    assert_eq!(call.finish(Err(late_error)).await.unwrap(), 3, "the handler fails after its commit");

    assert_eq!(ledger(&postgres), "1 2 3");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_handler_commits_at_each_isolation_level_after_its_lease_was_renewed() {
    let postgres = start_postgres();
    let mut settings = patient_settings();
    settings.lease = Duration::from_secs(6);
    let mut server = TestServer::start_with(&postgres.url(), settings).await;

    let mut running = Vec::new();
    for (row, level) in (1..).zip(ISOLATION_LEVELS) {
        running.push((row, server.start_payment(row as u128).await, server.insert(level, row).await));
    }
    wait_until(&postgres, "count(*) = 3 FROM rpcnet.renewals").await;

    for (row, call, transaction) in running {
        assert_eq!(call.commit(&server.store, transaction, Ok(row)).await.unwrap(), row);
    }
    assert_eq!(ledger(&postgres), "1 2 3");
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.renewals").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_cause_no_conflicts_between_serializable_transactions() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let calls = [server.start_payment(1).await, server.start_payment(2).await];
    postgres.sql("ANALYZE rpcnet.records");

    // Both write their record before either commits, with the function for other drivers.
    let mut transactions = Vec::new();
    for (row, call) in (1..).zip(&calls) {
        let claimed = rpcnet::store::ClaimedRecord::from_context(&call.ctx, &server.store).unwrap();
        let response = rpcnet::store::StoredResponse::from_result(Payment::Ok(row).as_ref()).unwrap();
        let complete =
            rpcnet_postgres::sqlx::query_scalar::<_, bool>("SELECT rpcnet.complete($1::uuid, $2, $3, 0)")
                .bind(format!("{:032x}", claimed.record.to_bits()))
                .bind(claimed.fence.cast_signed())
                .bind(response.to_bytes());

        let mut transaction = server.insert("SERIALIZABLE", row).await;
        assert!(complete.fetch_one(&mut *transaction).await.unwrap());
        transactions.push(transaction);
    }
    for transaction in transactions {
        transaction.commit().await.unwrap();
    }

    for (row, call) in (1..).zip(calls) {
        call.finish(Ok(row)).await.unwrap();
        assert_eq!(server.repeat_payment(row as u128).await.unwrap(), row);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn of_two_overlapping_executions_only_the_later_one_commits() {
    let postgres = start_postgres();
    let mut paused = TestServer::start(&postgres.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    for (id, level) in (1..).zip(ISOLATION_LEVELS) {
        let first = paused.start_payment(id).await;
        let transaction = paused.insert(level, -1).await;
        expire_leases(&postgres);
        let second = other.start_payment(id).await;
        assert!(second.ctx.is_rerun());

        let error = first.commit(&paused.store, transaction, Ok(-1)).await.unwrap_err();
        assert_eq!(
            (error.reason(), error.executed()),
            (Some(Reason::StoreUnavailable), Executed::Unknown),
            "{level}"
        );

        other.pay(second, id as i64).await.unwrap();
        assert_eq!(paused.repeat_payment(id).await.unwrap(), id as i64);
    }
    assert_eq!(ledger(&postgres), "1 2 3");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_that_is_rolled_back_leaves_no_record() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    postgres.sql("INSERT INTO ledger VALUES (4242)");

    let call = server.start_cheque(1).await;
    let mut transaction = server.insert("READ COMMITTED", 1).await;
    transaction.execute("SELECT 1 / 0").await.unwrap_err();
    let message = failure(call.commit(&server.store, transaction, Ok(1)).await);
    assert!(message.contains("one of its statements had failed"), "{message}");

    let call = server.start_cheque(1).await;
    let message = failure(server.pay(call, 4242).await);
    assert!(message.contains("23505") && !message.contains("4242"), "a deferred constraint: {message}");

    let call = server.start_cheque(1).await;
    assert!(!call.ctx.is_rerun());
    server.pay(call, 1).await.unwrap();
    assert_eq!(ledger(&postgres), "1 4242");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_handler_can_retry_its_transaction_after_a_serialization_failure() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let call = server.start_cheque(1).await;

    let mut ours = server.insert("SERIALIZABLE", 1).await;
    let mut theirs = server.insert("SERIALIZABLE", 2).await;
    ours.execute("SELECT sum(id) FROM ledger").await.unwrap();
    theirs.execute("SELECT sum(id) FROM ledger").await.unwrap();
    theirs.commit().await.unwrap();

    let error = server.store.commit(&call.ctx, ours, Payment::Ok(1)).await.unwrap_err();
    assert!(
        matches!(&error, CommitError::RolledBack { sqlstate: Some(code), .. } if code == "40001"),
        "{error}"
    );

    assert_eq!(server.pay(call, 3).await.unwrap(), 3);
    assert_eq!(ledger(&postgres), "2 3");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_commit_whose_connection_breaks_is_resolved() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut server = TestServer::start(&proxy.url()).await;

    let call = server.start_cheque(1).await;
    proxy.inject(COMMIT, Fault::LoseResponse);
    assert_eq!(server.pay(call, 1).await.unwrap(), 1);
    assert_eq!(server.repeat_cheque(1).await.unwrap(), 1);

    let call = server.start_cheque(2).await;
    proxy.inject(COMMIT, Fault::LoseRequest);
    assert!(failure(server.pay(call, -2).await).contains("rolled back"));

    let retry = server.start_cheque(2).await;
    server.pay(retry, 2).await.unwrap();
    assert_eq!(ledger(&postgres), "1 2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_ends_the_transaction_of_a_handler_that_vanishes_during_its_commit() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut settings = patient_settings();
    settings.lease = Duration::from_secs(1);
    let mut server = TestServer::start_with(&proxy.url(), settings).await;

    let call = server.start_cheque(1).await;
    proxy.inject(COMMIT, Fault::HalfOpen);
    assert!(failure(server.pay(call, 1).await).contains("rolled back"));

    assert_eq!(ledger(&postgres), "");
    server.start_cheque(1).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_commit_that_cannot_be_resolved_is_unknown_until_the_retry() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut settings = patient_settings();
    (settings.lease, settings.timeout) = (Duration::from_secs(2), Duration::from_secs(3));
    let mut server = TestServer::start_with(&proxy.url(), settings).await;

    let call = server.start_cheque(1).await;
    proxy.inject(COMMIT, Fault::LoseResponseAndDatabase);
    let error = server.pay(call, 1).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::StoreUnavailable), Executed::Unknown));

    proxy.end_outage();
    assert_eq!(server.repeat_cheque(1).await.unwrap(), 1);
    assert_eq!(ledger(&postgres), "1");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_repeat_waits_for_a_transaction_that_holds_the_record_after_its_lease() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let call = server.start_payment(1).await;
    expire_leases(&postgres);
    let mut transaction = server.insert("READ COMMITTED", 1).await;
    transaction.execute("SELECT FROM rpcnet.records FOR UPDATE").await.unwrap();

    let commit = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        call.commit(&server.store, transaction, Ok(1)).await
    };
    let (first, repeat) = tokio::join!(commit, other.repeat_payment(1));
    assert_eq!((first.unwrap(), repeat.unwrap()), (1, 1));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_context_and_the_transaction_must_belong_to_the_store() {
    let postgres = start_postgres();
    postgres.sql("CREATE DATABASE other");
    let mut server = TestServer::start(&postgres.url()).await;
    let other = TestServer::start(&format!("{}&dbname=other", postgres.url())).await;
    let call = server.start_payment(1).await;

    let error = other.store.commit(&call.ctx, server.insert("READ COMMITTED", 1).await, Payment::Ok(1)).await;
    assert!(matches!(error, Err(CommitError::Store(StoreError::ForeignContext))), "{error:?}");

    let message = failure(call.commit(&server.store, other.pool.begin().await.unwrap(), Ok(1)).await);
    assert!(message.contains("in the database of the store"), "{message}");
    assert_eq!(ledger(&postgres), "");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn two_hundred_handlers_on_a_pool_of_ten_lose_no_lease() {
    let postgres = start_postgres();
    let mut settings = patient_settings();
    settings.lease = Duration::from_secs(6);
    let mut server = TestServer::start_with(&postgres.url(), settings).await;

    let mut calls = Vec::new();
    for id in 1..=200 {
        calls.push(server.start_payment(id).await);
    }
    let mut transactions = Vec::new();
    for row in 1..=10 {
        transactions.push(server.insert("REPEATABLE READ", row).await);
    }

    // The pool is exhausted until all first leases have ended.
    let expired = "count(*) FROM rpcnet.records r WHERE rpcnet.end_of(r) < now()";
    while postgres.sql("SELECT max(ends_at) < now() FROM rpcnet.records") != "t" {
        assert_eq!(postgres.sql(&format!("SELECT {expired}")), "0");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert_eq!(postgres.sql(&format!("SELECT {expired}")), "0");

    let mut calls = calls.into_iter();
    for (transaction, call) in transactions.into_iter().zip(&mut calls) {
        call.commit(&server.store, transaction, Ok(0)).await.unwrap();
    }
    for (row, call) in (11..).zip(calls) {
        server.pay(call, row).await.unwrap();
    }
    assert_eq!(postgres.sql("SELECT count(*) FROM ledger"), "200");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_statement_log_of_the_handler_gets_no_response() {
    let postgres = start_postgres();
    let (mut server, log) = (TestServer::start(&postgres.url()).await, TestLog::start());
    let options = server.pool.connect_options().as_ref().clone().log_statements("info".parse().unwrap());

    let transaction = PgPool::connect_lazy_with(options).begin().await.unwrap();
    let refusal = Err(PayError::Failed("secret".to_owned()));
    server.start_payment(1).await.commit(&server.store, transaction, refusal).await.unwrap_err();

    log.assert_contains(&["rpcnet.complete"]);
    assert_eq!(["secret", "736563726574"].map(|form| log.count(&["rpcnet.complete", form])), [0, 0]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_commit_names_its_statement_only_on_a_connection_that_has_named_one() {
    let postgres = start_postgres();
    let mut server = TestServer::start(&postgres.url()).await;
    let pool = PgPoolOptions::new().max_connections(1).connect(&postgres.url()).await.unwrap();

    for (id, is_named) in [(1, false), (2, true)] {
        let call = server.start_payment(id).await;
        let mut transaction = pool.begin().await.unwrap();
        sqlx::query("SELECT 1").persistent(is_named).execute(&mut *transaction).await.unwrap();
        call.commit(&server.store, transaction, Ok(1)).await.unwrap();

        let named =
            pool.fetch_all("SELECT FROM pg_prepared_statements WHERE statement LIKE '%.complete(%'").await;
        assert_eq!(named.unwrap().len(), usize::from(is_named));
    }
}
