//! Concurrent orders share the transactions of their writes.

use rpcnet::store::conformance::check_store;

use super::*;
use crate::proxy::{Fault, Proxy};

type Order = (Run, JoinHandle<CallResult>);
type Step = JoinHandle<Result<String, StepError<PayError>>>;

/// The entries of the step `ship`. An order has two earlier ones.
const SHIP_ENTRIES: &str = "rpcnet.records WHERE state = 'journal' AND get_byte(uuid_send(id), 15) >= 2";

/// Places the orders 1 to `count`, and charges them one after the other.
async fn charge_orders(worker: &mut Worker, count: u128) -> Vec<Order> {
    let mut orders = Vec::new();
    for number in 1..=count {
        let (run, call) = worker.place(Uuid::from_u128(number)).await;
        run.charge(5).await;
        orders.push((run, call));
    }
    orders
}

/// Starts the step `ship`, whose value has this length.
fn start_shipping((run, _): &Order, length: usize) -> Step {
    let ctx = run.ctx.clone();
    tokio::spawn(async move { ctx.run_step("ship", |_| async move { Ok("x".repeat(length)) }).await })
}

/// Ships the orders at the same time.
async fn ship(orders: &[Order]) {
    for step in Vec::from_iter(orders.iter().map(|order| start_shipping(order, 1))) {
        assert_eq!(step.await.unwrap().unwrap(), "x");
    }
}

/// Ends the orders at the same time.
async fn end(orders: Vec<Order>) {
    let (runs, calls): (Vec<_>, Vec<_>) = orders.into_iter().unzip();
    runs.into_iter().for_each(|run| run.end(Ok(5)));

    for call in calls {
        assert_eq!(call.await.unwrap().unwrap(), 5);
    }
}

fn record_of(postgres: &TestPostgres, order: u128) -> String {
    postgres.sql(&format!("SELECT id FROM rpcnet.requests WHERE request_id = '{}'", Uuid::from_u128(order)))
}

/// Returns the number of `rows` that each transaction has written, starting with the largest.
fn rows_per_transaction(postgres: &TestPostgres, rows: &str) -> Vec<u32> {
    let counts = postgres.sql(&format!("SELECT count(*) FROM {rows} GROUP BY xmin::text ORDER BY 1 DESC"));
    counts.lines().map(|count| count.parse().unwrap()).collect()
}

fn responses_per_transaction(postgres: &TestPostgres) -> Vec<u32> {
    rows_per_transaction(postgres, "rpcnet.records WHERE state = 'responded' AND fence <> 0")
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_store_conforms_with_the_functions_of_durable_methods() {
    let postgres = start_postgres();

    check_store(async |window| {
        let mut settings = patient_settings();
        settings.window = window;

        let url = format!("{}&namespace=n{}", postgres.url(), Uuid::new_v4().simple());
        let store = PostgresStore::connect(&url, settings).await.unwrap();
        store.prepare().await.unwrap();
        store
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn up_to_32_entries_or_responses_share_a_transaction() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let orders = charge_orders(&mut worker, 40).await;

    ship(&orders).await;
    let entries = rows_per_transaction(&postgres, SHIP_ENTRIES);
    assert_eq!((entries.iter().sum(), entries[0]), (80, 32));

    end(orders).await;
    let responses = responses_per_transaction(&postgres);
    assert_eq!((responses.iter().sum(), responses[0]), (40, 32));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_locked_record_does_not_split_the_transaction_of_the_other_orders() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let mut orders = charge_orders(&mut worker, 10).await;

    let mut holder = PgPool::connect(&postgres.url()).await.unwrap().begin().await.unwrap();
    let lock = format!(
        "SELECT FROM rpcnet.records WHERE id IN ('{}', '{}') FOR UPDATE",
        record_of(&postgres, 1),
        record_of(&postgres, 2)
    );
    sqlx::query(AssertSqlSafe(lock)).execute(&mut *holder).await.unwrap();

    let locked_step = start_shipping(&orders[0], 1);
    ship(&orders[2..]).await;
    assert_eq!(rows_per_transaction(&postgres, SHIP_ENTRIES), [8, 8]);
    assert!(matches!(locked_step.await.unwrap(), Err(StepError::Incomplete(_))));

    let (locked_run, locked_call) = orders.remove(1);
    locked_run.end(Ok(5));
    end(orders.split_off(1)).await;
    assert_eq!(responses_per_transaction(&postgres), [8]);

    holder.rollback().await.unwrap();
    assert_eq!(locked_call.await.unwrap().unwrap(), 5);
    assert_eq!(responses_per_transaction(&postgres), [8, 1]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_large_value_has_its_own_transaction() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let orders = charge_orders(&mut worker, 10).await;

    let large = start_shipping(&orders[0], 10_000);
    ship(&orders[1..]).await;

    assert_eq!(large.await.unwrap().unwrap().len(), 10_000);
    assert_eq!(rows_per_transaction(&postgres, SHIP_ENTRIES), [10, 9, 1]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn large_arguments_open_their_request_in_their_own_transaction() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;

    let mut orders = Vec::new();
    for length in [10_000, 1, 1, 1] {
        let client = worker.client.clone();
        let call = tokio::spawn(async move { client.place(Uuid::new_v4(), "x".repeat(length)).await });
        orders.push((worker.next_run().await, call));
    }
    ship(&orders).await;

    assert_eq!(rows_per_transaction(&postgres, "rpcnet.requests"), [3, 1]);
    assert_eq!(rows_per_transaction(&postgres, "rpcnet.records WHERE fence = 0"), [3, 1]);

    let kinds = "SELECT count(DISTINCT (cluster, method, caller, method_id, owner, identity)) FROM rpcnet.open_requests";
    assert_eq!(postgres.sql(kinds), "1");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_entry_that_postgres_rejects_fails_no_other_order() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let orders = charge_orders(&mut worker, 10).await;
    let record = record_of(&postgres, 1);
    postgres.sql(&format!("ALTER TABLE rpcnet.records ADD CHECK (fingerprint <> '{record}') NOT VALID"));

    let rejected = start_shipping(&orders[0], 1);
    ship(&orders[1..]).await;

    assert!(matches!(rejected.await.unwrap(), Err(StepError::Incomplete(_))));
    assert_eq!(postgres.sql(&format!("SELECT count(*) FROM {SHIP_ENTRIES}")), "18");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn orders_continue_after_the_response_to_their_transaction_is_lost() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut worker = Worker::without_runner(&proxy.url()).await;
    // The statement must fit into one read of the proxy.
    let orders = charge_orders(&mut worker, 3).await;

    proxy.inject("try_append", Fault::LoseResponse);
    ship(&orders).await;
    assert_eq!(postgres.sql(&format!("SELECT count(*) FROM {SHIP_ENTRIES}")), "6");

    proxy.inject("try_finish", Fault::LoseResponse);
    end(orders).await;
    assert!(proxy.has_injected());
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_transactions_of_two_servers_do_not_wait_for_each_other() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let _orders = charge_orders(&mut worker, 2).await;
    let records = [1, 2].map(|order| record_of(&postgres, order));

    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let begin = || pool.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED");
    let mut transactions = [begin().await.unwrap(), begin().await.unwrap()];
    let mut call = async |server: usize, function: &str, record: &str| -> bool {
        let query = format!("SELECT rpcnet.{function} FROM rpcnet.records WHERE id = '{record}'");
        sqlx::query_scalar(AssertSqlSafe(query)).fetch_one(&mut *transactions[server]).await.unwrap()
    };

    let finish = "try_finish(id, fence, 'unknown', NULL)";
    assert!(call(0, finish, &records[0]).await && call(1, finish, &records[1]).await);

    let entry = format!("id, fence, '{ID}', '{ID}', ''");
    let open = format!("try_open({entry}{})", ", NULL".repeat(14));
    for function in [finish, &format!("try_append({entry})"), &open] {
        assert!(!call(0, function, &records[1]).await && !call(1, function, &records[0]).await, "{function}");
    }
}
