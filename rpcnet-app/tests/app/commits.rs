//! A handler that commits with the store of `RPCNET_STORE`, and imports only the prelude for it.

use rpcnet_app::{StartError, postgres::sqlx, prelude::*};
use rpcnet_postgres::test_server::TestPostgres;

use crate::support::{RunningApp, Warnings, app, assert_contains};

#[rpc_trait]
trait Bank {
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, ctx: Context, request_id: Uuid) -> Result<i64, BankError>;
}

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct BankError(String);

// Compiles only while the prelude has `Status`.
impl From<Status> for BankError {
    fn from(status: Status) -> Self {
        Self(status.to_string())
    }
}

impl<E: std::fmt::Display> From<StepError<E>> for BankError {
    fn from(error: StepError<E>) -> Self {
        Self(error.to_string())
    }
}

struct Ledger(PostgresStore);

impl Bank for Ledger {
    async fn pay(&self, ctx: Context, _request_id: Uuid) -> Result<i64, BankError> {
        let mut transaction = self.0.pool().begin().await.map_err(StepError::Failed)?;
        let insert = sqlx::query_scalar("INSERT INTO payments DEFAULT VALUES RETURNING number");
        let number = insert.fetch_one(&mut *transaction).await.map_err(StepError::Failed)?;

        self.0.complete(&ctx, transaction, Ok(number)).await
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_handler_commits_with_the_store_and_the_settings_of_the_variable() {
    let postgres = TestPostgres::spawn();
    postgres.sql("CREATE TABLE payments (number bigserial)");

    let warnings = Warnings::capture();
    let url = format!("{}&timeout=60s&lease=1h&namespace=bank&window=48h", postgres.url());
    let worker = app(&[("RPCNET_STORE", &url)]).with_server(|server| server).bind().await.unwrap();
    let ledger = Ledger(worker.postgres_store().unwrap());
    let worker = RunningApp::start(worker.service(BankServer::new(ledger))).await;

    let (bank, id) = (BankClient::connect(&worker.rpc).await.unwrap(), Uuid::new_v4());
    assert_eq!((bank.pay(id).await.unwrap(), bank.pay(id).await.unwrap()), (1, 1));

    assert_eq!(postgres.sql("SELECT count(*) FROM payments"), "1");
    assert_eq!(postgres.sql("SELECT kept_for = interval '48 h' FROM rpcnet_bank.records"), "t");
    assert_eq!(warnings.lines_with("RPCNET_STORE"), [""; 0]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_app_does_not_return_a_store_that_its_code_has_replaced() {
    let postgres = TestPostgres::spawn();
    let url = format!("{}&timeout=60s", postgres.url());
    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();

    let warnings = Warnings::capture();
    let settings = app(&[("RPCNET_STORE", &format!("{url}&window=48h"))]);
    let worker = settings.with_server(|server| server.store(store)).bind().await.unwrap();

    assert!(matches!(worker.postgres_store(), Err(StartError::NoPostgresStore)));
    assert_contains(warnings.text(), &["has replaced the store of RPCNET_STORE"]);
}

#[tokio::test]
async fn a_store_in_code_causes_a_warning_only_if_the_variable_is_set() {
    let folder = tempfile::tempdir().unwrap();
    let on_disk = format!("redb:{}", folder.path().join("variable").display());

    for (number, (url, count)) in [("", 0), ("memory?window=1h", 1), (&on_disk, 1)].into_iter().enumerate() {
        let store = RedbStore::open(folder.path().join(number.to_string()), Default::default()).unwrap();

        let warnings = Warnings::capture();
        let settings = app(&[("RPCNET_STORE", url)]).with_server(|server| server.store(store));
        let _worker = settings.bind().await.unwrap();

        assert_eq!(warnings.lines_with("has replaced the store").len(), count, "{url}");
        assert_eq!(warnings.lines_with("postgres_store"), [""; 0]);
    }
}

#[tokio::test]
async fn limits_in_code_cause_a_warning_only_if_they_replace_those_of_the_variable() {
    let limits = rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(60));

    let cases =
        [("", 0), ("memory", 0), ("memory?window=1m", 0), ("memory?window=5m", 1), ("memory?window=1h", 1)];
    for (url, count) in cases {
        let warnings = Warnings::capture();
        let settings = app(&[("RPCNET_STORE", url)]).with_server(move |server| server.cache_limits(limits));
        let _worker = settings.bind().await.unwrap();

        assert_eq!(warnings.lines_with("has replaced the settings of RPCNET_STORE").len(), count, "{url}");
    }
}

#[tokio::test]
async fn without_postgres_the_error_names_the_variable() {
    for worker in [app(&[]).bind().await.unwrap(), app(&[]).join().await.unwrap()] {
        assert_contains(worker.postgres_store().unwrap_err(), &["set RPCNET_STORE to `postgres://"]);
    }
}
