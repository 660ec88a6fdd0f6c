//! A server whose handlers are played by the test.

use std::time::Duration;

use rpcnet::{Reason, prelude::*};
use rpcnet_postgres::{
    CommitError, PostgresSettings, PostgresStore,
    sqlx::{self, AssertSqlSafe, PgPool, Postgres, Transaction, postgres::PgPoolOptions},
    test_server::TestPostgres,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

/// Longer than any step takes on an overloaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const ISOLATION_LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum PayError {
    #[error("declined")]
    Declined,
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Payment = Result<i64, PayError>;
pub(crate) type CallResult = Result<i64, CallError<PayError>>;

#[rpc_trait]
pub(crate) trait Bank {
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, ctx: Context, request_id: Uuid, cents: i64) -> Result<i64, PayError>;

    async fn print_cheque(&self, ctx: Context, request_id: Uuid, cents: i64) -> Result<i64, PayError>;
}

type Execution = (Context, oneshot::Sender<Payment>);

struct BankService(mpsc::UnboundedSender<Execution>);

impl Bank for BankService {
    async fn pay(&self, ctx: Context, _: Uuid, _: i64) -> Payment {
        let (sender, result) = oneshot::channel();
        self.0.send((ctx, sender)).unwrap();
        result.await.unwrap_or(Err(PayError::Failed("the test has ended".to_owned())))
    }

    async fn print_cheque(&self, ctx: Context, id: Uuid, cents: i64) -> Payment {
        self.pay(ctx, id, cents).await
    }
}

/// Returns settings with which nothing expires during a test.
pub(crate) fn patient_settings() -> PostgresSettings {
    let mut settings = PostgresSettings::default();
    (settings.lease, settings.timeout) = (Duration::from_secs(3600), PATIENCE);
    settings
}

/// The same settings as parameters of a URL.
pub(crate) const PATIENT: &str = "lease=1h&timeout=120s";

/// Starts PostgreSQL with the table `ledger`. Its default isolation level is the one that suits the store least.
pub(crate) fn start_postgres() -> TestPostgres {
    let postgres = TestPostgres::spawn_with(&["default_transaction_isolation=serializable"]);
    postgres.sql("CREATE TABLE ledger (id bigint PRIMARY KEY DEFERRABLE INITIALLY DEFERRED)");
    postgres
}

pub(crate) fn ledger(postgres: &TestPostgres) -> String {
    postgres.sql("SELECT string_agg(id::text, ' ' ORDER BY id) FROM ledger")
}

/// Ends the leases of all running requests, as if their servers had stopped.
pub(crate) fn expire_leases(postgres: &TestPostgres) {
    postgres.sql("UPDATE rpcnet.records SET ends_at = now() WHERE state = 'running'");
}

/// Waits until a query returns true.
pub(crate) async fn wait_until(postgres: &TestPostgres, condition: &str) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while postgres.sql(&format!("SELECT {condition}")) != "t" {
        assert!(tokio::time::Instant::now() < deadline, "never true: {condition}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Ends the open sessions of all clients, and waits for that.
pub(crate) async fn end_sessions(postgres: &TestPostgres) {
    let now = postgres.sql("SELECT now()");
    let sessions = format!("pg_stat_activity WHERE datname = 'postgres' AND backend_start < '{now}'");
    wait_until(postgres, &format!("count(pg_terminate_backend(pid)) = 0 FROM {sessions}")).await;
}

#[track_caller]
pub(crate) fn reason(result: CallResult) -> Reason {
    result.unwrap_err().reason().expect("the call fails with a status")
}

pub(crate) struct TestServer {
    pub(crate) client: BankClient,
    pub(crate) store: PostgresStore,
    pub(crate) pool: PgPool,
    executions: mpsc::UnboundedReceiver<Execution>,
}

/// A call whose handler has started.
pub(crate) struct RunningCall {
    pub(crate) ctx: Context,
    handler: oneshot::Sender<Payment>,
    call: JoinHandle<CallResult>,
}

impl TestServer {
    pub(crate) async fn start(url: &str) -> Self {
        Self::start_with(url, patient_settings()).await
    }

    pub(crate) async fn start_with(url: &str, settings: PostgresSettings) -> Self {
        let pool =
            PgPoolOptions::new().max_connections(10).acquire_timeout(PATIENCE).connect_lazy(url).unwrap();
        let store = PostgresStore::with_pool(&pool, settings).await.unwrap();
        Self::serve(store, pool).await
    }

    /// Opens the store with only the settings in `url`. The handlers connect to `postgres` directly.
    pub(crate) async fn from_url(url: &str, postgres: &TestPostgres) -> Self {
        let store = PostgresStore::connect(url, PostgresSettings::default()).await.unwrap();
        Self::serve(store, PgPool::connect_lazy(&postgres.url()).unwrap()).await
    }

    async fn serve(store: PostgresStore, pool: PgPool) -> Self {
        let (sender, executions) = mpsc::unbounded_channel();
        let server = Server::builder().service(BankServer::new(BankService(sender))).store(store.clone());
        let server = server.bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr();
        tokio::spawn(server.serve());

        let client = BankClient::connect(address).await.unwrap().with(CallOptions::new().timeout(PATIENCE));
        Self { client, store, pool, executions }
    }

    /// Calls `pay`, and waits until its handler runs.
    pub(crate) async fn start_payment(&mut self, id: u128) -> RunningCall {
        let client = self.client.clone();
        self.start_call(async move { client.pay(Uuid::from_u128(id), 5).await }).await
    }

    pub(crate) async fn start_cheque(&mut self, id: u128) -> RunningCall {
        let client = self.client.clone();
        self.start_call(async move { client.print_cheque(Uuid::from_u128(id), 5).await }).await
    }

    pub(crate) async fn start_call(
        &mut self,
        call: impl Future<Output = CallResult> + Send + 'static,
    ) -> RunningCall {
        self.try_start_call(call).await.unwrap_or_else(|result| panic!("the handler did not run: {result:?}"))
    }

    /// Returns the result of the call as an error if its handler does not run.
    pub(crate) async fn try_start_call(
        &mut self,
        call: impl Future<Output = CallResult> + Send + 'static,
    ) -> Result<RunningCall, CallResult> {
        let mut call = tokio::spawn(call);
        tokio::select! {
            Some((ctx, handler)) = self.executions.recv() => Ok(RunningCall { ctx, handler, call }),
            result = &mut call => Err(result.unwrap()),
        }
    }

    /// Calls `pay`, and checks that its handler does not run.
    pub(crate) async fn repeat_payment(&mut self, id: u128) -> CallResult {
        let client = self.client.clone();
        self.repeat(client.pay(Uuid::from_u128(id), 5)).await
    }

    pub(crate) async fn repeat_cheque(&mut self, id: u128) -> CallResult {
        let client = self.client.clone();
        self.repeat(client.print_cheque(Uuid::from_u128(id), 5)).await
    }

    pub(crate) async fn repeat<T>(&mut self, call: impl Future<Output = T>) -> T {
        tokio::select! {
            _ = self.executions.recv() => panic!("the handler ran"),
            result = call => result,
        }
    }

    /// Begins a transaction that adds a row to the ledger.
    pub(crate) async fn insert(&self, level: &str, row: i64) -> Transaction<'static, Postgres> {
        let mut transaction =
            self.pool.begin_with(AssertSqlSafe(format!("BEGIN ISOLATION LEVEL {level}"))).await.unwrap();
        sqlx::query("INSERT INTO ledger VALUES ($1)").bind(row).execute(&mut *transaction).await.unwrap();
        transaction
    }

    /// Adds a row to the ledger, and commits it as the response of the call.
    pub(crate) async fn pay(&self, call: RunningCall, row: i64) -> CallResult {
        let transaction = self.insert("READ COMMITTED", row).await;
        call.commit(&self.store, transaction, Ok(row)).await
    }
}

impl RunningCall {
    /// Returns from the handler, and waits for the result of the call.
    pub(crate) async fn finish(self, result: Payment) -> CallResult {
        self.handler.send(result).unwrap();
        self.call.await.unwrap()
    }

    /// Ends the handler with the result of `commit`.
    pub(crate) async fn commit(
        self,
        store: &PostgresStore,
        transaction: Transaction<'static, Postgres>,
        result: Payment,
    ) -> CallResult {
        let committed = store.commit(&self.ctx, transaction, result).await;
        self.finish(committed.unwrap_or_else(|error: CommitError| Err(PayError::Failed(error.to_string()))))
            .await
    }
}

/// Returns the message of the method's error `Failed`.
#[track_caller]
pub(crate) fn failure(result: CallResult) -> String {
    match result {
        Err(CallError::App(PayError::Failed(message))) => message,
        other => panic!("expected an error of the handler, got {other:?}"),
    }
}
