//! The open requests of durable methods. The test plays their handlers, and moves their times with SQL.

mod operator;
mod shared_writes;

use std::{fmt::Display, sync::Arc};

use rpcnet::{
    Identity, Reason,
    layer::AuthorizeLayer,
    prelude::*,
    requests::RequestsClient,
    workspace::{Demand, DurableHost, DurableStore, Lane},
};
use rpcnet_postgres::{
    PostgresStore,
    sqlx::{self, AssertSqlSafe, PgPool},
    test_server::TestPostgres,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

use crate::bank::*;

const SCHEMA_1: &str = include_str!("../../fixtures/requests-1/schema.sql");
const ROWS_1: &str = include_str!("../../fixtures/requests-1/rows.sql");

const ID: Uuid = Uuid::from_u128(7);

/// A name and a text that neither SQL nor the type `text` takes as they are.
const CALLER: &str = "shop\0'); --";
const NOTE: &str = "it's \0 \\ \"é\" rpcnet.requests";

#[rpc_trait]
trait Orders {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, note: String) -> Result<i64, PayError>;
}

impl<E: Display> From<StepError<E>> for PayError {
    fn from(error: StepError<E>) -> Self {
        Self::Failed(error.to_string())
    }
}

/// One run of the handler.
struct Run {
    ctx: Context,
    note: String,
    result: oneshot::Sender<Payment>,
}

impl Run {
    /// Runs the step `charge`, and returns its stored value.
    async fn charge(&self, value: i64) -> i64 {
        self.ctx.run_step("charge", |_| async { Ok::<_, PayError>(value) }).await.unwrap()
    }

    async fn fail_to_ship(self) {
        let ship = self.ctx.run_step("ship", |_| async { Err(PayError::Failed("down\0".into())) }).await;
        self.end(ship.map_err(PayError::from));
    }

    fn end(self, result: Payment) {
        self.result.send(result).unwrap();
    }
}

struct PlayedOrders(mpsc::UnboundedSender<Run>);

impl Orders for PlayedOrders {
    async fn place(&self, ctx: Context, _: Uuid, note: String) -> Payment {
        let (sender, result) = oneshot::channel();
        self.0.send(Run { ctx, note, result: sender }).unwrap();
        result.await.unwrap_or(Err(PayError::Failed("the test has ended".to_owned())))
    }
}

#[derive(Debug)]
struct Host {
    cluster: &'static str,
    may_continue: bool,
}

impl DurableHost for Host {
    fn cluster_name(&self) -> &str {
        self.cluster
    }

    fn may_continue(&self) -> bool {
        self.may_continue
    }
}

struct Worker {
    client: OrdersClient,
    requests: RequestsClient<Channel>,
    store: PostgresStore,
    runs: mpsc::UnboundedReceiver<Run>,
}

impl Worker {
    async fn start(url: &str) -> Self {
        Self::start_as(url, Host { cluster: "prod", may_continue: true }).await
    }

    /// Starts a worker that runs only the first call of a request.
    async fn without_runner(url: &str) -> Self {
        Self::start_as(url, Host { cluster: "prod", may_continue: false }).await
    }

    async fn start_as(url: &str, host: Host) -> Self {
        let store = PostgresStore::connect(url, patient_settings()).await.unwrap();
        let (sender, runs) = mpsc::unbounded_channel();
        let identify = AuthorizeLayer::new(|request| {
            request.set_identity(Identity::new(CALLER));
            Ok(())
        });

        let server = Server::builder().service(OrdersServer::new(PlayedOrders(sender))).layer(identify);
        let server = server.store(store.clone()).bind("127.0.0.1:0").await.unwrap();
        server.worker_settings().durable_host = Some(Arc::new(host));

        let channel = operator::serve(server);
        Self {
            client: OrdersClient::new(channel.clone()),
            requests: RequestsClient::new(channel, "*"),
            store,
            runs,
        }
    }

    async fn place(&mut self, id: Uuid) -> (Run, JoinHandle<CallResult>) {
        let client = self.client.clone();
        let call = tokio::spawn(async move { client.place(id, NOTE.into()).await });
        (self.next_run().await, call)
    }

    async fn next_run(&mut self) -> Run {
        tokio::time::timeout(PATIENCE, self.runs.recv()).await.unwrap().unwrap()
    }

    /// Places an order that is charged with the value 5, and stays open.
    async fn open_order(&mut self) {
        let (run, call) = self.place(ID).await;
        run.charge(5).await;
        run.fail_to_ship().await;
        assert_eq!(reason(call.await.unwrap()), Reason::StepIncomplete);
    }

    /// Checks that the runner continues that order, and finishes it.
    async fn finish_order(&mut self) {
        let run = self.next_run().await;
        assert_eq!((run.ctx.identity().map(Identity::as_str), &*run.note), (Some(CALLER), NOTE));
        assert_eq!(run.charge(6).await, 5);

        run.end(Ok(5));
        assert_eq!(self.client.place(ID, NOTE.into()).await.unwrap(), 5);
    }
}

/// Runs a statement at the isolation level at which a concurrent change by a worker cannot fail it.
fn update(postgres: &TestPostgres, statement: &str) {
    postgres.sql(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {statement}; COMMIT"));
}

fn make_due(postgres: &TestPostgres) {
    update(postgres, "UPDATE rpcnet.requests SET run_at = now()");
}

/// Moves all records into the past, and waits for their expiry.
async fn let_days_pass(postgres: &TestPostgres, days: f64) {
    let time = format!("interval '{days} days'");
    update(
        postgres,
        &format!("UPDATE rpcnet.records SET ends_at = ends_at - {time}, check_at = check_at - {time}"),
    );

    wait_until(postgres, "count(*) = 0 FROM rpcnet.records WHERE check_at <= now() OR check_at = 'infinity'")
        .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn another_worker_continues_a_request_whose_claim_has_expired() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let (run, call) = first.place(ID).await;
    run.charge(5).await;
    call.abort();

    expire_leases(&postgres);
    make_due(&postgres);
    let mut second = Worker::start(&postgres.url()).await;
    second.finish_order().await;

    let late = run.ctx.run_step("ship", |_| async { Ok::<_, PayError>(()) }).await;
    assert!(matches!(late, Err(StepError::Incomplete(_))));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_running_request_is_left_to_its_worker() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let (run, call) = first.place(ID).await;
    run.charge(5).await;

    make_due(&postgres);
    let second = Worker::start(&postgres.url()).await;
    wait_until(&postgres, "run_at > now() AND crashes = 0 FROM rpcnet.requests").await;

    run.end(Ok(5));
    assert_eq!(call.await.unwrap().unwrap(), 5);
    assert!(second.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_open_request_is_listed_and_does_not_expire_and_its_result_lasts_a_day() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order().await;

    let listed =
        "SELECT cluster, method, request_id, caller, failures, step, error FROM rpcnet.open_requests";
    assert_eq!(postgres.sql(listed), format!("prod|Orders/place|{ID}|shop '); --|1|ship|down"));

    let_days_pass(&postgres, 400.0).await;
    let mut second = Worker::start(&postgres.url()).await;
    second.finish_order().await;

    wait_until(&postgres, "count(*) = 0 FROM rpcnet.requests").await;
    let_days_pass(&postgres, 0.9).await;
    assert_eq!(second.client.place(ID, NOTE.into()).await.unwrap(), 5);

    let_days_pass(&postgres, 0.2).await;
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.records").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_records_of_requests_without_a_step_expire_too() {
    let postgres = start_postgres();
    let mut worker = Worker::start(&postgres.url()).await;

    let (ended, call) = worker.place(ID).await;
    ended.end(Err(PayError::Declined));
    call.await.unwrap().unwrap_err();
    let (paused, _call) = worker.place(Uuid::from_u128(8)).await;

    let_days_pass(&postgres, 2.0).await;
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.records").await;

    paused.ctx.run_step("charge", |_| async { Ok::<_, PayError>(5) }).await.unwrap_err();
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.requests"), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_sweep_finds_an_ended_request_behind_many_open_ones() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    postgres.sql(
        "WITH pinned AS (INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, 1, now(), \
             clock_timestamp() + '999 years', '1h', false, 'unknown' FROM generate_series(1, 1200) RETURNING id) \
         INSERT INTO rpcnet.requests (id, cluster, method, request_id, arguments, opened_at, run_at, method_id) \
             SELECT id, 'prod', 'Removed/method', id, '{}', now(), now(), 1 FROM pinned",
    );

    let (run, call) = first.place(ID).await;
    run.charge(5).await;
    run.end(Ok(5));
    call.await.unwrap().unwrap();

    let _second = Worker::start(&postgres.url()).await;
    wait_until(&postgres, "count(*) = 1200 FROM rpcnet.requests").await;
    assert_eq!(
        postgres.sql("SELECT count(*) FROM rpcnet.open_requests WHERE method = 'Removed/method'"),
        "1200"
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_sweep_copies_at_most_4_mib_of_arguments_and_the_rest_is_not_due() {
    let postgres = start_postgres();
    let _worker = Worker::without_runner(&postgres.url()).await;
    postgres.sql(
        "WITH pinned AS (INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, 1, now(), \
             clock_timestamp() + '999 years', '1h', false, 'responded', '' FROM generate_series(1, 14) RETURNING id) \
         INSERT INTO rpcnet.requests (id, cluster, method, request_id, arguments, opened_at, run_at, method_id) \
             SELECT id, 'prod', 'Files/import', id, repeat('f', 1 << 20), now(), now(), 1 FROM pinned",
    );

    postgres.sql("SELECT FROM rpcnet.take_requests('prod', 1, 0, 16, 500, '1h', '1 day')");
    assert_eq!(postgres.sql("SELECT count(*), bool_and(run_at > now()) FROM rpcnet.requests"), "10|t");

    for expected in ["4", "4", "2", "0"] {
        assert_eq!(postgres.sql("SELECT unpinned FROM rpcnet.sweep_pins(0, 500, '1 day')"), expected);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_from_before_the_first_step_commits_and_no_run_follows_it() {
    let postgres = start_postgres();
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let mut worker = Worker::start(&postgres.url()).await;

    for (row, level) in (1..).zip(ISOLATION_LEVELS) {
        let (run, _call) = worker.place(Uuid::from_u128(row as u128)).await;
        let mut transaction =
            pool.begin_with(AssertSqlSafe(format!("BEGIN ISOLATION LEVEL {level}"))).await.unwrap();
        sqlx::query("INSERT INTO ledger VALUES ($1)").bind(row).execute(&mut *transaction).await.unwrap();

        // The runner looks at the request, and the sweep at its record.
        run.charge(row).await;
        make_due(&postgres);
        wait_until(&postgres, "run_at > now() FROM rpcnet.requests").await;
        assert_eq!(worker.store.complete(&run.ctx, transaction, Payment::Ok(row)).await, Ok(row));

        // The handler does not return, as after a crash.
        wait_until(&postgres, "count(*) = 0 FROM rpcnet.requests").await;
    }

    assert_eq!(ledger(&postgres), "1 2 3");
    assert!(worker.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_committed_error_ends_a_request_after_the_error_of_its_step() {
    let postgres = start_postgres();
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let mut worker = Worker::start(&postgres.url()).await;

    let (run, call) = worker.place(ID).await;
    run.ctx.run_step("charge", |_| async { Payment::Err(PayError::Declined) }).await.unwrap_err();

    let success = worker.store.complete(&run.ctx, pool.begin().await.unwrap(), Payment::Ok(1)).await;
    assert!(matches!(success, Err(PayError::Failed(_))));
    let declined =
        worker.store.complete(&run.ctx, pool.begin().await.unwrap(), Err(PayError::Declined)).await;
    run.end(declined);

    assert!(matches!(call.await.unwrap(), Err(CallError::App(PayError::Declined))));
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_continues_after_a_failover_without_doubting_its_journal() {
    let mut postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order().await;

    postgres.fail_over();
    Worker::start(&postgres.url()).await.finish_order().await;

    let gaps = r#"SELECT count(*) FROM rpcnet.records WHERE state = 'journal' AND position('"has_loss":true' IN response) > 0"#;
    assert_eq!(postgres.sql(gaps), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_held_request_waits_until_an_operator_sets_its_time() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order().await;
    postgres.sql("UPDATE rpcnet.requests SET run_at = NULL");

    let mut second = Worker::start(&postgres.url()).await;
    let error = second.client.place(ID, NOTE.into()).await.unwrap_err();
    assert!(error.to_string().contains("waits for an operator"), "{error}");

    make_due(&postgres);
    second.finish_order().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_tenth_crash_in_a_row_and_a_deleted_record_hold_a_request() {
    for (change, error) in [
        ("UPDATE rpcnet.requests SET crashes = 9", "its worker has stopped during 10 runs in a row"),
        ("DELETE FROM rpcnet.records", "its record was deleted"),
    ] {
        let postgres = start_postgres();
        let mut first = Worker::without_runner(&postgres.url()).await;
        let (run, _call) = first.place(ID).await;
        run.charge(5).await;

        postgres.sql(change);
        expire_leases(&postgres);
        make_due(&postgres);
        let second = Worker::start(&postgres.url()).await;

        wait_until(&postgres, &format!("run_at IS NULL AND error = '{error}' FROM rpcnet.open_requests"))
            .await;
        assert!(second.runs.is_empty());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_continues_only_the_requests_of_its_cluster_in_its_namespace() {
    let postgres = start_postgres();
    let url = format!("{}&namespace=shop", postgres.url());
    Worker::without_runner(&url).await.open_order().await;

    // This order fails later than that of production, so its second run shows that the runner has passed the other one.
    let mut staging = Worker::start_as(&url, Host { cluster: "staging", may_continue: true }).await;
    update(&postgres, "UPDATE rpcnet_shop.requests SET run_at = now()");
    let (run, _call) = staging.place(Uuid::from_u128(8)).await;
    run.fail_to_ship().await;

    let run = staging.next_run().await;
    assert_eq!(run.ctx.request_id(), Some(Uuid::from_u128(8)));
    Worker::start(&url).await.finish_order().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_a_server_with_a_durable_method_needs_the_table() {
    let postgres = start_postgres();
    let grant = "GRANT USAGE ON SCHEMA rpcnet TO bank; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA rpcnet TO bank";
    postgres.sql(&format!("CREATE ROLE bank LOGIN; {} {grant}", PostgresStore::schema()));
    let url = format!("{}&user=bank", postgres.url());

    let mut bank = TestServer::start(&url).await;
    assert_eq!(bank.start_cheque(1).await.finish(Ok(1)).await.unwrap(), 1);

    let orders = OrdersServer::new(PlayedOrders(mpsc::unbounded_channel().0));
    let error =
        Server::builder().service(orders).store(bank.store.clone()).bind("127.0.0.1:0").await.unwrap_err();
    assert!(error.to_string().contains("`PostgresStore::durable_schema`"), "{error}");

    postgres.sql(&format!("{} {grant}", PostgresStore::durable_schema(None).unwrap()));
    let mut worker = Worker::start(&url).await;
    worker.open_order().await;
    worker.finish_order().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_query_finds_a_due_request_behind_many_ended_ones() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_order().await;
    make_due(&postgres);

    // Their pins come after those of many open requests, so the sweep does not reach them.
    for (years, state, method_id) in [
        (998, "unknown", "1"),
        (999, "responded", "(SELECT max(method_id) FROM rpcnet.requests WHERE method = 'Orders/place')"),
    ] {
        update(
            &postgres,
            &format!(
                "WITH pinned AS (INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, 1, now(), \
                 clock_timestamp() + '{years} years', '1h', false, '{state}' FROM generate_series(1, 1600) RETURNING id) \
             INSERT INTO rpcnet.requests (id, cluster, method, request_id, arguments, opened_at, run_at, method_id, lane) \
                 SELECT id, 'prod', '', id, '{{}}', now(), now() - interval '1h', {method_id}, 1 FROM pinned"
            ),
        );
    }

    let method_id: i64 =
        postgres.sql("SELECT method_id FROM rpcnet.requests WHERE method = 'Orders/place'").parse().unwrap();
    let demand = Demand { method_id: method_id.cast_unsigned(), lane: Lane::Recent, room: 1 };
    let taken = worker.store.take_due("prod", &[demand]).await.unwrap();

    assert_eq!(Vec::from_iter(taken.iter().map(|open| open.request.request_id)), [ID]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_retry_with_a_further_field_gets_the_result_before_and_after_the_sweep() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Cart {
        cents: i64,
    }
    #[derive(serde::Serialize, serde::Deserialize)]
    struct NewCart {
        cents: i64,
        #[serde(default)]
        is_gift: bool,
    }

    #[rpc_trait]
    trait Carts {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, cart: Cart) -> Result<i64, PayError> {
            Ok(ctx
                .run_step("charge", |_| async { Payment::Ok(cart.cents + i64::from(request_id.is_nil())) })
                .await?)
        }
    }
    #[rpc_trait(name = "Carts")]
    trait NewCarts {
        #[rpc(durable)]
        async fn buy(&self, request_id: Uuid, cart: NewCart) -> Result<i64, PayError> {
            panic!("{request_id} runs again with {}", cart.cents)
        }
    }
    impl Carts for () {}
    impl NewCarts for () {}

    let postgres = start_postgres();
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    let options = || CallOptions::new().timeout(PATIENCE);

    let old = Server::builder().service(CartsServer::new(())).store(store.clone()).in_process().unwrap();
    CartsClient::new(old).with(options()).buy(ID, Cart { cents: 5 }).await.unwrap();

    let new = Server::builder().service(NewCartsServer::new(())).store(store).in_process().unwrap();
    let carts = NewCartsClient::new(new).with(options());
    for _ in 0..2 {
        assert_eq!(carts.buy(ID, NewCart { cents: 5, is_gift: false }).await.unwrap(), 5);
        assert_eq!(reason(carts.buy(ID, NewCart { cents: 5, is_gift: true }).await), Reason::RequestIdReused);
        wait_until(&postgres, "count(*) = 0 FROM rpcnet.requests").await;
    }
}

#[test]
fn the_schema_starts_with_the_statements_of_version_1() {
    let steps = SCHEMA_1.strip_suffix("END $rpcnet$;\n").unwrap();
    assert!(PostgresStore::durable_schema(None).unwrap().starts_with(steps));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_open_request_of_version_1_continues() {
    let postgres = start_postgres();
    postgres.sql(&PostgresStore::schema());
    postgres.sql(SCHEMA_1);
    postgres.sql(ROWS_1);
    make_due(&postgres);

    Worker::start(&postgres.url()).await.finish_order().await;
}
