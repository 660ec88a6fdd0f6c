//! The same payments with PostgreSQL, which stores the ledger and the records of the requests in one transaction.

use std::time::Duration;

use rpcnet_app::prelude::*;
use rpcnet_postgres::sqlx::{self, PgPool};
use tokio::time::sleep;

const CREATE_LEDGER: &str = "CREATE TABLE IF NOT EXISTS example_payments (number bigserial PRIMARY KEY, recipient text, cents bigint)";

// ANCHOR: service
#[rpc_trait]
trait Bank {
    /// Returns the number of the payment. Can run again, because an execution without a commit has no effect.
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, ctx: Context, request_id: Uuid, to: String, cents: i64) -> rpcnet::Result<i64>;
}

struct BankService {
    store: PostgresStore,
}

impl Bank for BankService {
    async fn pay(&self, ctx: Context, _request_id: Uuid, to: String, cents: i64) -> rpcnet::Result<i64> {
        sleep(Duration::from_millis(100)).await; // the work before the payment

        // Nothing is paid before the commit, so these errors are not recorded, and a retry can run.
        let failed = |error: sqlx::Error| {
            eprintln!("cannot write to the ledger: {error}");
            ctx.not_executed(AppError::msg("the ledger is unavailable"))
        };

        let mut transaction = self.store.pool().begin().await.map_err(failed)?;
        let insert = "INSERT INTO example_payments (recipient, cents) VALUES ($1, $2) RETURNING number";
        let insert = sqlx::query_scalar(insert).bind(to).bind(cents);
        let number = insert.fetch_one(&mut *transaction).await.map_err(failed)?;

        self.store.commit(&ctx, transaction, Ok(number)).await?
    }
}
// ANCHOR_END: service

/// Starts a server, and returns its client.
async fn start_server(url: &str) -> rpcnet::Result<BankClient> {
    let settings = App::from_vars(std::env::vars_os().chain([("RPCNET_STORE".into(), url.into())]))?;

    // ANCHOR: serve
    let app = settings.bind().await?; // `settings` is `App::from_env()?`
    let store = app.postgres_store()?;
    let app = app.service(BankServer::new(BankService { store }));
    // ANCHOR_END: serve

    let address = app.server().expect("`bind` starts a server").local_addr();
    tokio::spawn(app.run_until(std::future::pending()));
    Ok(BankClient::connect(address).await?)
}

pub(super) async fn run(url: &str) -> rpcnet::Result<()> {
    let (first, second) = (start_server(url).await?, start_server(url).await?);
    let pool = PgPool::connect(url).await?;
    sqlx::query(CREATE_LEDGER).execute(&pool).await?;

    // The table can contain the payments of earlier runs.
    let to = format!("alice-{}", Uuid::new_v4());
    let paid = async || {
        let sum = sqlx::query_scalar::<_, i64>(
            "SELECT sum(cents)::bigint FROM example_payments WHERE recipient = $1",
        );
        sum.bind(&to).fetch_one(&pool).await
    };

    let id = Uuid::new_v4();
    let number = first.pay(id, to.clone(), 500).await?;
    assert_eq!((second.pay(id, to.clone(), 500).await?, paid().await?), (number, 500));
    println!("retry at another server: same receipt, the method did not run again");

    let error = second.pay(id, to.clone(), 600).await.expect_err("the id belongs to another payment");
    assert_eq!(error.reason(), Some(Reason::RequestIdReused));
    println!("same request id with another amount: rejected");

    let id = Uuid::new_v4();
    let impatient = first.with(CallOptions::new().timeout(Duration::from_millis(20)));
    impatient.pay(id, to.clone(), 700).await.expect_err("the method takes 100 ms");
    second.pay(id, to.clone(), 700).await?;
    assert_eq!(paid().await?, 1200);
    println!("retry after a timeout: the payment was made once");

    let id = Uuid::new_v4();
    let numbers = tokio::try_join!(first.pay(id, to.clone(), 900), second.pay(id, to.clone(), 900))?;
    assert_eq!(numbers.0, numbers.1);
    println!("same request at both servers: one paid, and both returned its receipt");

    println!("summary: paid={}", paid().await?);
    Ok(())
}
