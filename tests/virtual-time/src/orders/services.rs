//! The tiers of the shop. No handler looks for an earlier row, so each repeated effect is visible.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{prelude::*, store::RecordStore};
use rpcnet_app::{App, AppBuilder, StartError};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The services of the shop, in the order of their calls.
pub const TIERS: [&str; 3] = ["checkout", "payment", "shipping"];

/// The time before and after a commit, in which a fault can hit.
const WORK: Duration = Duration::from_millis(30);

/// The error of each method.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ShopError {
    /// The card is not accepted.
    Declined,
    /// A nested call or the database has failed.
    Failed(String),
}

impl From<CallError<Self>> for ShopError {
    fn from(error: CallError<Self>) -> Self {
        match error {
            CallError::App(error) => error,
            other => Self::Failed(format!("{other:?}")),
        }
    }
}

impl ShopError {
    /// Converts the error of a database.
    pub fn failed(error: impl ToString) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The effect of a method. It is also its response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Row {
    /// The service that has written the row.
    pub tier: String,
    /// The number of the order.
    pub order: u32,
    /// The order for which the card was charged.
    pub charge: u32,
}

/// Stores the rows.
pub trait Database: Send + Sync + 'static {
    /// Adds a row in one transaction with the record of the call.
    fn commit(&self, ctx: &Context, row: Row) -> impl Future<Output = Result<Row, ShopError>> + Send;
}

pub(super) fn is_declined(order: u32) -> bool {
    order % 11 == 10
}

#[rpc_trait]
pub(super) trait Checkout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid, order: u32) -> Result<Row, ShopError>;
}

#[rpc_trait]
trait Payment {
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, ctx: Context, request_id: Uuid, order: u32) -> Result<Row, ShopError>;
}

#[rpc_trait]
trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid, order: u32, charge: u32) -> Result<Row, ShopError>;
}

struct Handler<D> {
    tier: String,
    database: D,
    client: ResilientClient,
    is_broken: Arc<AtomicBool>,
}

impl<D: Database> Handler<D> {
    async fn write(&self, ctx: &Context, order: u32, charge: u32) -> Result<Row, ShopError> {
        sleep(WORK).await;
        if self.is_broken.load(Relaxed) {
            return Err(ctx.not_executed(ShopError::Failed(format!("{} is broken", self.tier))));
        }

        let row = self.database.commit(ctx, Row { tier: self.tier.clone(), order, charge }).await?;
        sleep(WORK).await;
        Ok(row)
    }
}

impl<D: Database> Checkout for Handler<D> {
    async fn place(&self, ctx: Context, _: Uuid, order: u32) -> Result<Row, ShopError> {
        let payment = PaymentClient::new(self.client.clone());
        let shipping = ShippingClient::new(self.client.clone());

        let charge = ctx.step("charge", |id| payment.charge(id, order)).await?.charge;
        ctx.step("ship", |id| shipping.ship(id, order, charge)).await?;
        self.write(&ctx, order, charge).await
    }
}

impl<D: Database> Payment for Handler<D> {
    async fn charge(&self, ctx: Context, _: Uuid, order: u32) -> Result<Row, ShopError> {
        if is_declined(order) { Err(ShopError::Declined) } else { self.write(&ctx, order, order).await }
    }
}

impl<D: Database> Shipping for Handler<D> {
    async fn ship(&self, ctx: Context, _: Uuid, order: u32, charge: u32) -> Result<Row, ShopError> {
        self.write(&ctx, order, charge).await
    }
}

/// Returns the app of the tier in the label, such as `payment-2`.
pub async fn wire(
    settings: AppBuilder,
    store: impl RecordStore,
    database: impl Database,
    is_broken: Arc<AtomicBool>,
) -> Result<App, StartError> {
    let settings =
        settings.with_server(|server| server.store(store).allow_steps(["spiffe://shop/checkout/*"]));
    let app = Box::pin(settings.bind()).await?;

    let tier = app.label().split('-').next().unwrap_or_default().to_owned();
    let handler = Handler { tier, database, client: app.client(), is_broken };
    let app = match &*handler.tier {
        "checkout" => app.service(CheckoutServer::new(handler)),
        "payment" => app.service(PaymentServer::new(handler)),
        _ => app.service(ShippingServer::new(handler)),
    };
    Ok(app.allow("*", ["spiffe://shop/*"]))
}
