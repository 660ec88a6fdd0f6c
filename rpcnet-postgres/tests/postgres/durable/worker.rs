//! A worker with durable methods. The test plays the handler of `place`, and moves the times of its requests with SQL.

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use rpcnet::{
    Identity, Reason,
    layer::AuthorizeLayer,
    prelude::*,
    requests::RequestsClient,
    store::{RecordId, RecordStore},
    workspace::{AnonymousCalls, DurableHost, DurableStore, RequestQuery},
};
use rpcnet_postgres::{
    PostgresStore,
    sqlx::{self, AssertSqlSafe, PgPool, Postgres, Transaction},
    test_server::TestPostgres,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

use crate::bank::*;

pub(super) const ID: Uuid = Uuid::from_u128(7);

/// A name and a text that neither SQL nor the type `text` takes as they are.
pub(super) const CALLER: &str = "shop\0'); --";
pub(super) const NOTE: &str = "it's \0 \\ \"é\" rpcnet.requests";

#[rpc_trait]
pub(super) trait Orders {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, note: String) -> Result<i64, PayError>;

    /// Like `place`. The test also plays its undo, whose run has the note `undo`.
    #[rpc(durable, undo)]
    async fn book(&self, ctx: Context, request_id: Uuid) -> Result<i64, PayError>;

    /// Runs one step per item, and returns the sum of their numbers.
    #[rpc(durable)]
    async fn pack(
        &self,
        ctx: Context,
        request_id: Uuid,
        items: u32,
        fails_once: bool,
    ) -> Result<i64, PayError>;

    #[rpc(durable)]
    async fn print_invoice(&self, request_id: Uuid, bytes: usize) -> Result<String, PayError>;
}

impl<E: Display> From<StepError<E>> for PayError {
    fn from(error: StepError<E>) -> Self {
        Self::Failed(error.to_string())
    }
}

/// One run of the handler of `place`.
pub(super) struct Run {
    pub(super) ctx: Context,
    pub(super) note: String,
    result: oneshot::Sender<Payment>,
}

impl Run {
    /// Runs a step, and returns its stored value.
    pub(super) async fn step(&self, name: &str, value: i64) -> Payment {
        Ok(self.ctx.run_infallible_step(name, |_| async { value }).await?)
    }

    pub(super) async fn charge(&self, value: i64) -> i64 {
        self.step("charge", value).await.unwrap()
    }

    pub(super) async fn fail_to_ship(self) {
        let ship = self.ctx.run_step("ship", |_| async { Err(PayError::Failed("down\0".into())) }).await;
        self.end(ship.map_err(PayError::from));
    }

    /// Returns from the handler, unless the worker has dropped it.
    pub(super) fn end(self, result: Payment) {
        let _ = self.result.send(result);
    }
}

pub(super) struct Shop {
    runs: mpsc::UnboundedSender<Run>,
    work_count: Arc<AtomicU32>,
}

impl Shop {
    pub(super) fn without_test() -> Self {
        Self { runs: mpsc::unbounded_channel().0, work_count: Arc::default() }
    }
}

impl Orders for Shop {
    async fn place(&self, ctx: Context, _: Uuid, note: String) -> Payment {
        let (sender, result) = oneshot::channel();
        let _ = self.runs.send(Run { ctx, note, result: sender });
        result.await.unwrap_or(Err(PayError::Failed("the test has ended".to_owned())))
    }

    async fn book(&self, ctx: Context, id: Uuid) -> Payment {
        self.place(ctx, id, String::new()).await
    }

    async fn undo_book(&self, ctx: Context, id: Uuid) -> Result<(), PayError> {
        self.place(ctx, id, "undo".to_owned()).await.map(drop)
    }

    async fn pack(&self, ctx: Context, _: Uuid, items: u32, fails_once: bool) -> Payment {
        let mut sum = 0;
        for item in 1..=items {
            let pack = |_| async move {
                self.work_count.fetch_add(1, Relaxed);
                i64::from(item)
            };
            sum += ctx.run_infallible_step(&format!("item {item}"), pack).await?;
        }

        if fails_once && !ctx.is_rerun() {
            return Err(PayError::Failed("no box".to_owned()));
        }
        Ok(sum)
    }

    async fn print_invoice(&self, _: Uuid, bytes: usize) -> Result<String, PayError> {
        self.work_count.fetch_add(1, Relaxed);
        Ok("x".repeat(bytes))
    }
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) cluster: &'static str,
    pub(super) may_continue: bool,
}

impl DurableHost for Host {
    fn cluster_name(&self) -> &str {
        self.cluster
    }

    fn may_continue(&self) -> bool {
        self.may_continue
    }
}

pub(super) struct Worker {
    pub(super) client: OrdersClient,
    pub(super) requests: RequestsClient<Channel>,
    pub(super) store: PostgresStore,
    pub(super) runs: mpsc::UnboundedReceiver<Run>,
    work_count: Arc<AtomicU32>,
}

impl Worker {
    pub(super) async fn start(url: &str) -> Self {
        Self::start_as(url, Host { cluster: "prod", may_continue: true }).await
    }

    /// Starts a worker that runs only the first call of a request.
    pub(super) async fn without_runner(url: &str) -> Self {
        Self::start_as(url, Host { cluster: "prod", may_continue: false }).await
    }

    pub(super) async fn start_as(url: &str, host: Host) -> Self {
        let store = PostgresStore::connect(url, patient_settings()).await.unwrap();
        let (sender, runs) = mpsc::unbounded_channel();
        let work_count = Arc::default();
        let shop = Shop { runs: sender, work_count: Arc::clone(&work_count) };

        let identify = AuthorizeLayer::new(|request| {
            request.set_identity(Identity::new(CALLER));
            Ok(())
        });
        let server = Server::builder().service(OrdersServer::new(shop)).layer(identify);
        let server = server.store(store.clone()).bind("127.0.0.1:0").await.unwrap();
        server.worker_settings().durable_host = Some(Arc::new(host));

        let channel = serve(server);
        let client = OrdersClient::new(channel.clone());
        Self { client, requests: RequestsClient::new(channel, "*"), store, runs, work_count }
    }

    pub(super) fn durable_store(&self) -> &dyn DurableStore {
        self.store.durable_requests().unwrap()
    }

    /// Returns the record of the oldest open request.
    pub(super) async fn first_record(&self) -> RecordId {
        let query = RequestQuery { cluster: "prod".into(), limit: 1, ..RequestQuery::default() };
        self.durable_store().list(&query).await.unwrap()[0].position.record
    }

    /// Returns the number of items that it has packed, and of invoices that it has printed.
    pub(super) fn work_count(&self) -> u32 {
        self.work_count.load(Relaxed)
    }

    pub(super) async fn place(&mut self, id: Uuid) -> (Run, JoinHandle<CallResult>) {
        let client = self.client.clone();
        let call = tokio::spawn(async move { client.place(id, NOTE.into()).await });
        (self.next_run().await, call)
    }

    pub(super) async fn next_run(&mut self) -> Run {
        tokio::time::timeout(PATIENCE, self.runs.recv()).await.unwrap().unwrap()
    }

    /// Places an order that is charged with the value 5, and stays open at the step `ship`.
    pub(super) async fn open_order(&mut self, id: Uuid) {
        let (run, call) = self.place(id).await;
        run.charge(5).await;
        run.fail_to_ship().await;
        assert_eq!(reason(call.await.unwrap()), Reason::StepIncomplete);
    }

    /// Checks that the runner continues that order next, and finishes it.
    pub(super) async fn finish_order(&mut self, id: Uuid) {
        let run = self.next_run().await;
        self.finish_run(run, id).await;
    }

    pub(super) async fn finish_run(&self, run: Run, id: Uuid) {
        assert_eq!(run.ctx.request_id(), Some(id));
        assert_eq!((run.ctx.identity().map(Identity::as_str), &*run.note), (Some(CALLER), NOTE));
        assert_eq!(run.charge(6).await, 5);

        run.step("ship", 0).await.unwrap();
        run.end(Ok(5));
        assert_eq!(self.client.place(id, NOTE.into()).await.unwrap(), 5);
    }
}

/// Serves, and returns a channel whose calls have the rights of an operator.
pub(super) fn serve(mut server: Server) -> Channel {
    for methods in ["*", "rpcnet/*", "rpcnet/change_request"] {
        server.allow(methods, ["*"]).unwrap();
    }
    server.worker_settings().anonymous_calls = AnonymousCalls::Accepted;

    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());
    channel.with(CallOptions::new().timeout(PATIENCE))
}

/// Runs a statement at the isolation level at which a concurrent change by a worker cannot fail it.
pub(super) fn update(postgres: &TestPostgres, statement: &str) {
    postgres.sql(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {statement}; COMMIT"));
}

/// Runs a statement in a transaction that stays open.
pub(super) async fn begin(
    postgres: &TestPostgres,
    level: &str,
    statement: &str,
) -> Transaction<'static, Postgres> {
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let mut transaction =
        pool.begin_with(AssertSqlSafe(format!("BEGIN ISOLATION LEVEL {level}"))).await.unwrap();

    sqlx::query(AssertSqlSafe(statement)).execute(&mut *transaction).await.unwrap();
    transaction
}

pub(super) fn make_due(postgres: &TestPostgres) {
    update(postgres, "UPDATE rpcnet.requests SET run_at = now()");
}

/// A handler continues before the value of its step is stored.
pub(super) async fn wait_for_values(postgres: &TestPostgres, count: u128) {
    wait_until(postgres, &format!("count(value) = {count} FROM rpcnet.steps")).await;
}

/// Moves the ends of all records and requests into the past.
pub(super) fn let_days_pass(postgres: &TestPostgres, days: f64) {
    let time = format!("interval '{days} days'");
    update(
        postgres,
        &format!(
            "UPDATE rpcnet.requests SET kept_until = kept_until - {time}; \
             UPDATE rpcnet.records SET ends_at = ends_at - {time}, \
                 check_at = CASE WHEN check_at = rpcnet.pin() THEN check_at ELSE check_at - {time} END"
        ),
    );
}

/// Removes all that has expired, without a wait for the workers.
pub(super) fn expire_now(postgres: &TestPostgres) {
    update(postgres, "SELECT rpcnet.forget_requests(); SELECT rpcnet.expire(1000)");
}

/// An expression for the numbers of records, requests and steps.
pub(super) const ROW_COUNTS: &str = "concat_ws(' ', (SELECT count(*) FROM rpcnet.records), (SELECT count(*) FROM rpcnet.requests), (SELECT count(*) FROM rpcnet.steps))";

/// Adds copies of a request with its record and its steps. Each has its own ids.
pub(super) fn copy_request(postgres: &TestPostgres, id: Uuid, count: u32) {
    let copy = |table, key| {
        format!(
            "INSERT INTO rpcnet.{table} SELECT copied.* FROM rpcnet.{table} original, ids, \
                 jsonb_populate_record(original, jsonb_build_object('{key}', ids.id, 'request_id', ids.id)) copied \
             WHERE original.{key} = (SELECT id FROM rpcnet.requests WHERE request_id = '{id}')"
        )
    };

    let copies = [copy("records", "id"), copy("steps", "request"), copy("requests", "id")].join("; ");
    update(
        postgres,
        &format!(
            "CREATE TEMP TABLE ids AS SELECT gen_random_uuid() AS id FROM generate_series(1, {count}); {copies}"
        ),
    );
}
