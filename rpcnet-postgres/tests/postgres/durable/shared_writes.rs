//! Concurrent orders share the transactions of their writes.

use rpcnet::store::{RecordStore, conformance::check_store};
use tokio::{sync::oneshot, task::JoinHandle};

use super::*;
use crate::proxy::{Fault, Proxy};

type Order = (Run, JoinHandle<CallResult>);

const SHIP_STEPS: &str = "rpcnet.steps WHERE name = 'ship'";

/// Places the orders 1 to `count`, and charges them one after the other.
async fn charge_orders(postgres: &TestPostgres, worker: &mut Worker, count: u128) -> Vec<Order> {
    let mut orders = Vec::new();
    for number in 1..=count {
        let (run, call) = worker.place(Uuid::from_u128(number)).await;
        run.charge(5).await;
        orders.push((run, call));
    }

    wait_for_values(postgres, count).await;
    orders
}

/// Starts the step `ship`, which never ends. The receiver gets a message when its function runs.
fn start_shipping((run, _): &Order) -> oneshot::Receiver<()> {
    let (ctx, (sender, started)) = (run.ctx.clone(), oneshot::channel());
    let ship = |_| async {
        sender.send(()).unwrap();
        std::future::pending::<()>().await;
    };

    tokio::spawn(async move { ctx.run_infallible_step("ship", ship).await });
    started
}

/// Starts to ship the orders at the same time.
async fn ship(orders: &[Order]) {
    for started in Vec::from_iter(orders.iter().map(start_shipping)) {
        started.await.unwrap();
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
    rows_per_transaction(postgres, "rpcnet.records WHERE state = 'responded'")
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
        store.durable_requests().unwrap().prepare().await.unwrap();
        store
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn up_to_32_starts_or_responses_share_a_transaction() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let mut orders = charge_orders(&postgres, &mut worker, 80).await;

    end(orders.split_off(40)).await;
    assert_eq!(responses_per_transaction(&postgres), [32, 8]);

    ship(&orders).await;
    assert_eq!(rows_per_transaction(&postgres, SHIP_STEPS), [32, 8]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_locked_record_does_not_split_the_transaction_of_the_other_orders() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let mut shipped = charge_orders(&postgres, &mut worker, 10).await;
    let mut ended = shipped.split_off(5);

    let [first, sixth] = [1, 6].map(|order| record_of(&postgres, order));
    let lock = format!("SELECT FROM rpcnet.records WHERE id IN ('{first}', '{sixth}') FOR UPDATE");
    let holder = begin(&postgres, "READ COMMITTED", &lock).await;

    let locked_step = start_shipping(&shipped[0]);
    ship(&shipped[1..]).await;
    assert_eq!(rows_per_transaction(&postgres, SHIP_STEPS), [4]);

    let (locked_run, locked_call) = ended.remove(0);
    locked_run.end(Ok(5));
    end(ended).await;
    assert_eq!(responses_per_transaction(&postgres), [4]);

    holder.rollback().await.unwrap();
    locked_step.await.unwrap();
    assert_eq!(locked_call.await.unwrap().unwrap(), 5);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_large_write_has_its_own_transaction() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let mut orders = charge_orders(&postgres, &mut worker, 10).await;

    let (run, call) = orders.remove(0);
    let large = run.ctx.final_error(PayError::Failed("x".repeat(10_000)));
    run.end(Err(large));
    end(orders).await;

    assert_eq!(failure(call.await.unwrap()).len(), 10_000);
    assert_eq!(responses_per_transaction(&postgres), [9, 1]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_write_that_postgres_rejects_fails_no_other_order() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let orders = charge_orders(&postgres, &mut worker, 10).await;
    let record = record_of(&postgres, 1);
    postgres.sql(&format!("ALTER TABLE rpcnet.steps ADD CHECK (request <> '{record}') NOT VALID"));

    let mut rejected = start_shipping(&orders[0]);
    ship(&orders[1..]).await;

    assert!(rejected.try_recv().is_err());
    assert_eq!(postgres.sql(&format!("SELECT count(*) FROM {SHIP_STEPS}")), "9");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn orders_continue_after_the_response_to_their_transaction_is_lost() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let mut worker = Worker::without_runner(&proxy.url()).await;
    // The statement must fit into one read of the proxy.
    let mut orders = charge_orders(&postgres, &mut worker, 6).await;

    proxy.inject("rpcnet.respond(", Fault::LoseResponse);
    end(orders.split_off(3)).await;

    proxy.inject("rpcnet.write_steps(", Fault::LoseResponse);
    ship(&orders).await;
    assert!(proxy.has_injected());
    assert_eq!(postgres.sql(&format!("SELECT {ROW_COUNTS}, count(*) FROM rpcnet.open_requests")), "6 6 9|3");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_runs_once_after_the_response_to_its_first_write_is_lost() {
    let postgres = start_postgres();
    let proxy = Proxy::start(&postgres).await;
    let worker = Worker::start(&format!("{}?lease=10s", proxy.url())).await;

    proxy.inject("rpcnet.open_request(", Fault::LoseResponse);
    if let Err(error) = worker.client.pack(ID, 3, false).await {
        assert_eq!(error.executed(), rpcnet::Executed::Unknown, "{error}");
    }

    wait_until(&postgres, "kept_until IS NOT NULL FROM rpcnet.requests").await;
    assert_eq!((proxy.has_injected(), worker.work_count()), (true, 3));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_transactions_of_two_servers_do_not_wait_for_each_other() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let _orders = charge_orders(&postgres, &mut worker, 1).await;

    let write = "write_steps(id, fence, '{}')";
    let select = |function| format!("SELECT rpcnet.{function} FROM rpcnet.records");
    let _holder = begin(&postgres, "READ COMMITTED", &select(write)).await;

    for function in [
        write,
        "respond(id, fence, '{}', '')",
        "leave_open(id, fence, '{}', '1s', 1, 0, 1, NULL, NULL, NULL)",
    ] {
        assert_eq!(postgres.sql(&select(function)), "locked", "{function}");
    }
    assert_eq!(postgres.sql(&select("try_finish(id, fence, 'unknown', NULL)")), "f");
}
