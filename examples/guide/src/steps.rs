//! A durable checkout that stores its orders in PostgreSQL.

use std::{fmt::Display, future::pending};

use rpcnet_app::prelude::*;
use rpcnet_postgres::{PostgresStore, sqlx, test_server::TestPostgres};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
enum ShopError {
    Unavailable(String),
}

impl<E: Display> From<StepError<E>> for ShopError {
    fn from(error: StepError<E>) -> Self {
        Self::Unavailable(error.to_string())
    }
}

#[rpc_trait]
trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<String>;
}

struct Warehouse;

impl Shipping for Warehouse {
    async fn ship(&self, _request_id: Uuid, _cents: u64) -> rpcnet::Result<String> {
        Ok("parcel 9".to_owned())
    }
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError>;
}

struct Till {
    shipping: ShippingClient<AnyChannel>,
    store: PostgresStore,
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        // ANCHOR: complete
        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id, cents)).await?;

        let mut transaction = self.store.pool().begin().await.map_err(StepError::Failed)?;
        let insert = sqlx::query("INSERT INTO orders (parcel) VALUES ($1)").bind(&parcel);
        insert.execute(&mut *transaction).await.map_err(StepError::Failed)?;

        self.store.complete(&ctx, transaction, Ok(parcel)).await
        // ANCHOR_END: complete
    }
}

async fn wire(settings: AppBuilder) -> rpcnet::Result<App> {
    // ANCHOR: store
    let app = settings.bind().await?;
    let store = app.postgres_store()?;

    let shipping = ShippingClient::new(app.channel());
    let app = app.service(CheckoutServer::new(Till { shipping, store }));
    // ANCHOR_END: store

    Ok(app.service(ShippingServer::new(Warehouse)))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_order_is_stored_once_after_its_query_has_failed() -> rpcnet::Result<()> {
    let postgres = TestPostgres::spawn();
    let app = wire(App::from_vars([("RPCNET_STORE", postgres.url())])?).await?;
    let checkout = CheckoutClient::new(app.client());
    tokio::spawn(app.run_until(pending()));

    let id = Uuid::new_v4();
    let error = checkout.place(id, 500).await.unwrap_err();
    assert_eq!(error.reason(), Some(rpcnet::Reason::StepIncomplete));

    postgres.sql("CREATE TABLE orders (parcel text); UPDATE rpcnet.requests SET run_at = now()");
    assert_eq!(checkout.place(id, 500).await.ok().as_deref(), Some("parcel 9"));
    assert_eq!(postgres.sql("SELECT parcel FROM orders"), "parcel 9");

    // The statements of the reference end with the steps of a finished request.
    let reference = include_str!("../../../book/src/reference/durable.md");
    let statements = reference.split("```sql").nth(1).unwrap().split("```").next().unwrap();
    let output = postgres.sql(&statements.replace('…', &id.to_string()));
    assert!(output.contains("ship") && output.ends_with("\"parcel 9\""), "{output}");
    Ok(())
}
