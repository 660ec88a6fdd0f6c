//! Durable orders with a real handler and the default lease: through restarts of the database, and through PgBouncer.

use std::{sync::Arc, time::Duration};

use rpcnet::{Reason, Result, prelude::*};
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, postgres::PgPoolOptions},
    test_server::TestPostgres,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{bank::*, bouncer::Bouncer};

#[rpc_trait]
trait Orders {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, number: i64) -> Result<i64>;
}

/// The events at all workers.
#[derive(Debug, Default)]
struct Books {
    runs: i64,
    charges: i64,
    /// The runs that have the stored value of their charge.
    paid_runs: i64,
    failed_runs: i64,
    /// Keeps the handlers waiting after the charge.
    is_paused: bool,
}

#[derive(Clone, Default)]
struct Shop(Arc<watch::Sender<Books>>);

struct Checkout {
    shop: Shop,
    store: PostgresStore,
    pool: PgPool,
}

impl Orders for Checkout {
    async fn place(&self, ctx: Context, _: Uuid, number: i64) -> Result<i64> {
        self.shop.update(|books| books.runs += 1);

        let charge = |_| async {
            self.shop.update(|books| books.charges += 1);
            Result::<()>::Ok(())
        };
        ctx.run_step("charge", charge).await?;

        self.shop.update(|books| books.paid_runs += 1);
        self.shop.wait_for(|books| !books.is_paused).await;

        self.save(&ctx, number).await.inspect_err(|_| self.shop.update(|books| books.failed_runs += 1))
    }
}

impl Checkout {
    async fn save(&self, ctx: &Context, number: i64) -> Result<i64> {
        let mut transaction = self.pool.begin().await?;
        sqlx::query("INSERT INTO ledger VALUES ($1)").bind(number).execute(&mut *transaction).await?;

        self.store.complete(ctx, transaction, Ok(number)).await
    }
}

impl Shop {
    /// Starts a worker whose store connects to `url`. Its handlers connect to `postgres` directly.
    async fn start_worker(&self, url: &str, postgres: &TestPostgres) -> OrdersClient {
        // The timeout allows for an overloaded machine.
        let url = format!("{url}&timeout=6s");
        let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();

        let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(10));
        let pool = pool.connect_lazy(&postgres.url()).unwrap();

        let service = OrdersServer::new(Checkout { shop: self.clone(), store: store.clone(), pool });
        let server = Server::builder().service(service).store(store).bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr();
        tokio::spawn(server.serve());

        OrdersClient::connect(address).await.unwrap().with(CallOptions::new().timeout(PATIENCE))
    }

    /// Places the orders from 1 to `count`, and leaves while their handlers wait after the charge.
    async fn place_and_leave(&self, worker: &OrdersClient, count: i64) {
        self.update(|books| books.is_paused = true);

        for number in 1..=count {
            tokio::select! {
                result = worker.place(request_id(number), number) => panic!("order {number} has ended: {result:?}"),
                () = self.wait_for(|books| books.paid_runs == number) => {}
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut Books)) {
        self.0.send_modify(change);
    }

    async fn wait_for(&self, condition: impl FnMut(&Books) -> bool) {
        timeout(PATIENCE, self.0.subscribe().wait_for(condition)).await.unwrap().unwrap();
    }
}

fn request_id(number: i64) -> Uuid {
    Uuid::from_u64_pair(1, number.cast_unsigned())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_paid_order_whose_own_query_fails_during_a_restart_of_the_database_finishes_without_its_caller() {
    let mut postgres = start_postgres();
    let shop = Shop::default();
    let worker = shop.start_worker(&postgres.url(), &postgres).await;
    shop.place_and_leave(&worker, 1).await;

    postgres.crash();
    shop.update(|books| books.is_paused = false);
    shop.wait_for(|books| books.failed_runs == 1).await;
    postgres.start_again();

    wait_until(&postgres, "count(*) = 0 FROM rpcnet.open_requests").await;
    assert_eq!((&*ledger(&postgres), shop.0.borrow().charges), ("1", 1));
}

// The workers must keep running while the test blocks in a command of PostgreSQL.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL, and waits long in real time"]
async fn long_test_a_restart_of_the_database_that_outlasts_the_leases_causes_no_takeover() {
    const ORDERS: i64 = 40;

    let mut postgres = TestPostgres::spawn();
    postgres.sql("CREATE TABLE ledger (id bigint PRIMARY KEY); CREATE ROLE holder SUPERUSER LOGIN");

    let shop = Shop::default();
    let holder = shop.start_worker(&format!("{}&user=holder", postgres.url()), &postgres).await;
    let _other = shop.start_worker(&postgres.url(), &postgres).await;
    shop.place_and_leave(&holder, ORDERS).await;

    postgres.sql("ALTER ROLE holder NOLOGIN");
    postgres.crash();
    sleep(PostgresSettings::default().lease).await;
    postgres.start_again();

    // The holder reconnects only after the other runner has found the expired claims.
    postgres.sql(
        "SET statement_timeout = '120s'; DO $$ BEGIN \
             WHILE NOT EXISTS (SELECT FROM rpcnet.requests WHERE run_at > pg_postmaster_start_time()) \
                 LOOP PERFORM pg_sleep(0.01); END LOOP; \
             PERFORM pg_sleep(0.2); \
             ALTER ROLE holder LOGIN; \
         END $$",
    );

    // By then, the runners have looked at each order again.
    let later = postgres.sql("SELECT now() + '5s'");
    wait_until(&postgres, &format!("bool_and(run_at > '{later}') FROM rpcnet.requests")).await;

    shop.update(|books| books.is_paused = false);
    wait_until(&postgres, &format!("count(*) = {ORDERS} FROM ledger")).await;
    assert_eq!(shop.0.borrow().runs, ORDERS);
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn an_order_continues_through_pgbouncer_in_transaction_mode() {
    let postgres = start_postgres();
    let bouncer = Bouncer::start(&postgres).await;

    let shop = Shop::default();
    let first = shop.start_worker(bouncer.url(), &postgres).await;
    let second = shop.start_worker(bouncer.url(), &postgres).await;

    postgres.sql("ALTER TABLE ledger RENAME TO away");
    let error = first.place(request_id(7), 7).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::StepIncomplete), "{error}");
    wait_until(&postgres, "failures >= 2 FROM rpcnet.open_requests").await;

    postgres.sql("ALTER TABLE away RENAME TO ledger");
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.open_requests").await;

    assert_eq!(second.place(request_id(7), 7).await.unwrap(), 7);
    assert_eq!((&*ledger(&postgres), shop.0.borrow().charges), ("7", 1));
}
