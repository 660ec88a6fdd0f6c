//! The recipe of the book for other drivers than sqlx, with tokio-postgres.

use rpcnet::{
    Executed, Reason,
    prelude::*,
    store::{ClaimedRecord, StoredResponse},
};
use rpcnet_postgres::PostgresStore;
use tokio_postgres::{NoTls, Transaction};

use crate::{
    bank::*,
    proxy::{Fault, Proxy},
};

// ANCHOR: commit
async fn commit<E: serde::Serialize + 'static>(
    ctx: &Context,
    store: &PostgresStore,
    transaction: Transaction<'_>,
    result: &Result<i64, E>, // the result of the method
) -> rpcnet::Result<()> {
    let claimed = ClaimedRecord::from_context(ctx, store)?;
    let id = format!("{:032x}", claimed.record.to_bits());
    let response = StoredResponse::from_result(result.as_ref())?.to_bytes();

    let complete = "SELECT rpcnet.complete($1::text::uuid, $2, $3)";
    let row = transaction.query_one(complete, &[&id, &claimed.fence.cast_signed(), &response]).await?;
    if !row.try_get::<_, bool>(0)? {
        return Err("another execution has taken over".into()); // rolls back
    }
    Ok(transaction.commit().await?)
}
// ANCHOR_END: commit

/// Plays a handler that adds a row to the ledger, and reports each error as not executed.
async fn pay(server: &TestServer, call: RunningCall, url: &str, row: i64) -> CallResult {
    let (mut client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);

    let transaction = client.transaction().await.unwrap();
    transaction.execute("INSERT INTO ledger VALUES ($1)", &[&row]).await.unwrap();

    let committed = commit(&call.ctx, &server.store, transaction, &Payment::Ok(row)).await;
    let result =
        committed.map(|()| row).map_err(|error| call.ctx.not_executed(PayError::Failed(error.to_string())));
    call.finish(result).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_caller_gets_what_was_committed_whatever_the_handler_returns() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut server = TestServer::start(&postgres.url()).await;

    let call = server.start_cheque(1).await;
    assert_eq!(pay(&server, call, &proxy.url(), 1).await.unwrap(), 1);

    let call = server.start_cheque(2).await;
    proxy.inject("COMMIT\0", Fault::LoseResponse);
    assert_eq!(pay(&server, call, &proxy.url(), 2).await.unwrap(), 2);
    assert_eq!(server.repeat_cheque(2).await.unwrap(), 2);

    let call = server.start_cheque(3).await;
    proxy.inject("COMMIT\0", Fault::LoseRequest);
    failure(pay(&server, call, &proxy.url(), -3).await);
    let retry = server.start_cheque(3).await;
    assert_eq!(pay(&server, retry, &proxy.url(), 3).await.unwrap(), 3);

    assert_eq!(ledger(&postgres), "1 2 3");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_outcome_is_unknown_if_the_record_cannot_be_read_or_was_taken_over() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut server = TestServer::start(&proxy.url()).await;
    let mut other = TestServer::start(&postgres.url()).await;

    let first = server.start_payment(1).await;
    expire_leases(&postgres);
    let _second = other.start_payment(1).await;
    let taken_over = pay(&server, first, &proxy.url(), -1).await;

    let call = server.start_cheque(2).await;
    proxy.inject("COMMIT\0", Fault::LoseResponseAndDatabase);
    let unreadable = pay(&server, call, &proxy.url(), 2).await;

    for error in [taken_over.unwrap_err(), unreadable.unwrap_err()] {
        assert_eq!((error.reason(), error.executed()), (Some(Reason::StoreUnavailable), Executed::Unknown));
    }
    assert_eq!(other.repeat_cheque(2).await.unwrap(), 2);
    assert_eq!(ledger(&postgres), "2");
}
