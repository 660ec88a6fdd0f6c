//! Concurrent claims or responses share a transaction.

use rpcnet::{CallInvoker, Reason, prelude::*};
use rpcnet_postgres::{
    PostgresStore,
    sqlx::{Executor, PgPool},
    test_server::TestPostgres,
};
use tokio::task::JoinHandle;

use crate::bank::{PATIENCE, patient_settings, start_postgres};

#[rpc_trait]
trait Numbers {
    async fn echo(&self, request_id: Uuid, number: u128) -> rpcnet::Result<u128>;
}

struct Echo;

impl Numbers for Echo {
    async fn echo(&self, _: Uuid, number: u128) -> rpcnet::Result<u128> {
        Ok(number)
    }
}

/// Returns a new client, whose calls are not marked as retries.
async fn start_server(postgres: &TestPostgres) -> NumbersClient {
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    let server = Server::builder().service(NumbersServer::new(Echo)).store(store);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());

    NumbersClient::connect(address).await.unwrap().with(CallOptions::new().timeout(PATIENCE))
}

/// Starts the requests 1 to `count` at the same time.
fn start_calls(
    client: &NumbersClient<impl CallInvoker>,
    count: u128,
) -> Vec<JoinHandle<Result<u128, CallError>>> {
    let start = |number| {
        let client = client.clone();
        tokio::spawn(async move { client.echo(Uuid::from_u128(number), number).await })
    };
    (1..=count).map(start).collect()
}

async fn expect_numbers(first: u128, calls: Vec<JoinHandle<Result<u128, CallError>>>) {
    for (number, call) in (first..).zip(calls) {
        assert_eq!(call.await.unwrap().unwrap(), number);
    }
}

/// Moves the record of request 1 to the table `first`.
async fn extract_first_record(postgres: &TestPostgres) {
    expect_numbers(1, start_calls(&start_server(postgres).await, 1)).await;
    postgres.sql("CREATE TABLE first AS TABLE rpcnet.records; DELETE FROM rpcnet.records");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_claims_share_a_transaction_and_get_their_own_results() {
    let postgres = start_postgres();
    let client = start_server(&postgres).await;
    postgres.sql("ALTER TABLE rpcnet.records ADD claimed_in bigint DEFAULT txid_current()");

    expect_numbers(1, start_calls(&client, 10)).await;
    expect_numbers(1, start_calls(&start_server(&postgres).await, 20)).await;

    assert_eq!(
        postgres.sql("SELECT count(*) = 20 AND count(DISTINCT claimed_in) < 10 FROM rpcnet.records"),
        "t"
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_responses_share_a_transaction() {
    let postgres = start_postgres();

    expect_numbers(1, start_calls(&start_server(&postgres).await, 40)).await;

    let transactions = "count(DISTINCT xmin::text) < 20";
    let select = format!("SELECT count(*), {transactions} FROM rpcnet.records WHERE state = 'responded'");
    assert_eq!(postgres.sql(&select), "40|t");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_slow_response_makes_no_other_one_time_out() {
    let postgres = start_postgres();
    extract_first_record(&postgres).await;
    postgres.sql(&format!(
        "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1000); RETURN NEW; END';
         CREATE TRIGGER stall BEFORE UPDATE ON rpcnet.records FOR EACH ROW WHEN (NEW.id = '{}') EXECUTE FUNCTION stall()",
        postgres.sql("SELECT id FROM first")
    ));

    expect_numbers(2, start_calls(&start_server(&postgres).await, 10).split_off(1)).await;

    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.records WHERE state = 'responded'"), "9");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_claim_that_postgres_rejects_fails_no_other_one() {
    let postgres = start_postgres();
    extract_first_record(&postgres).await;
    postgres.sql(&format!(
        "ALTER TABLE rpcnet.records ADD CHECK (id <> '{}')",
        postgres.sql("SELECT id FROM first")
    ));

    let mut calls = start_calls(&start_server(&postgres).await, 10);

    assert_eq!(calls.remove(0).await.unwrap().unwrap_err().reason(), Some(Reason::StoreUnavailable));
    expect_numbers(2, calls).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_other_claims_of_a_batch_finish_while_one_waits_for_a_lock() {
    let postgres = start_postgres();
    extract_first_record(&postgres).await;
    let mut holder = PgPool::connect(&postgres.url()).await.unwrap().begin().await.unwrap();
    holder.execute("INSERT INTO rpcnet.records TABLE first").await.unwrap();

    let mut calls = start_calls(&start_server(&postgres).await, 10);
    expect_numbers(2, calls.split_off(1)).await;

    holder.commit().await.unwrap();
    expect_numbers(1, calls).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_slow_claim_makes_no_other_one_time_out() {
    let postgres = start_postgres();
    extract_first_record(&postgres).await;
    postgres.sql(&format!(
        "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1000); RETURN NEW; END';
         CREATE TRIGGER stall BEFORE INSERT ON rpcnet.records FOR EACH ROW WHEN (NEW.id = '{}') EXECUTE FUNCTION stall()",
        postgres.sql("SELECT id FROM first")
    ));

    expect_numbers(2, start_calls(&start_server(&postgres).await, 10).split_off(1)).await;
}
