//! The tiers of the shop. No handler looks for an earlier row, so each repeated effect is visible.

#![expect(deprecated, reason = "tests `step` and `record_step`")]

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use rpcnet::prelude::*;
use rpcnet_app::{App, AppBuilder, StartError};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::sellers::{HOLD, Sellers, capture_tier};

/// The services of the shop, in the order of their calls.
pub const TIERS: [&str; 3] = ["checkout", "payment", "shipping"];
/// The index of checkout in [`TIERS`].
pub const CHECKOUT: usize = 0;
/// The index of payment.
pub const PAYMENT: usize = 1;
/// The index of shipping.
pub const SHIPPING: usize = 2;

/// The time before and after a commit, in which a fault can hit.
pub(super) const WORK: Duration = Duration::from_millis(30);

/// The error of each method.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum ShopError {
    /// The card is not accepted.
    #[error("the card was declined")]
    Declined,
    /// A nested call or the database has failed.
    #[error("{0}")]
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

impl<E: Display> From<StepError<E>> for ShopError {
    fn from(error: StepError<E>) -> Self {
        Self::failed(error)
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
    /// The service that has written the row, or else `hold`, or `capture` and the seller.
    pub tier: String,
    /// The number of the order.
    pub order: u32,
    /// The order for which the card was charged, or the number of the hold that was created or captured.
    pub charge: u32,
    /// The price, which changes over time. All rows of an order must have the same one.
    pub cents: u32,
    /// For a hold and its capture, the number of the request id of the step that holds. Otherwise 0.
    pub step: u32,
}

/// Stores the rows.
pub trait Database: Send + Sync + 'static {
    /// Adds a row in one transaction with the record of the call.
    fn commit(&self, ctx: &Context, row: Row) -> impl Future<Output = Result<Row, ShopError>> + Send;
}

pub(super) fn is_declined(order: u32) -> bool {
    order % 11 == 10
}

/// Returns a number that differs between the request ids of the steps of an order.
pub fn number_of(request_id: Uuid) -> u32 {
    request_id.as_fields().0
}

#[rpc_trait]
pub(super) trait Checkout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid, order: u32) -> Result<Row, ShopError>;
}

#[rpc_trait]
pub(super) trait Payment {
    #[rpc(on_unknown = "rerun")]
    async fn charge(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: u32,
        cents: u32,
        time: u32,
    ) -> Result<Row, ShopError>;

    #[rpc(on_unknown = "rerun")]
    async fn hold(&self, ctx: Context, request_id: Uuid, order: u32, cents: u32) -> Result<Row, ShopError>;

    #[rpc(on_unknown = "rerun")]
    async fn capture(&self, ctx: Context, request_id: Uuid, seller: u32, hold: Row)
    -> Result<Row, ShopError>;

    #[rpc(read)]
    async fn price(&self) -> Result<u32, ShopError>;

    #[rpc(idempotent)]
    async fn set_note(&self, order: u32, note: String) -> Result<(), ShopError>;
}

#[rpc_trait]
pub(super) trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: u32,
        charge: u32,
        cents: u32,
    ) -> Result<Row, ShopError>;
}

struct Handler<D> {
    tier: String,
    /// Selects the steps of checkout. Each worker has another version than the one before it.
    version: u32,
    started_at: Instant,
    database: D,
    client: ResilientClient,
    is_broken: Arc<AtomicBool>,
}

impl<D: Database> Handler<D> {
    fn clock(&self) -> u32 {
        self.started_at.elapsed().as_millis() as u32
    }

    async fn write(&self, ctx: &Context, order: u32, charge: u32, cents: u32) -> Result<Row, ShopError> {
        self.write_row(ctx, Row { tier: self.tier.clone(), order, charge, cents, step: 0 }).await
    }

    async fn write_row(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        sleep(WORK).await;
        if self.is_broken.load(Relaxed) {
            return Err(ctx.not_executed(ShopError::Failed(format!("{} is broken", self.tier))));
        }

        let row = self.database.commit(ctx, row).await?;
        sleep(WORK).await;
        Ok(row)
    }

    async fn pay_sellers(&self, ctx: &Context, order: u32, cents: u32) -> Result<(), ShopError> {
        let kind = Sellers::of_order(order);
        let sellers = kind.draw(self.version);

        let payments = sellers.iter().map(|seller| self.pay_seller(ctx, order, cents, *seller));
        let payments = Vec::from_iter(payments);
        if kind == Sellers::Parallel {
            join_all(payments).await.into_iter().collect::<Result<(), _>>()?;
        } else {
            for payment in payments {
                payment.await?;
            }
        }

        // This step makes no call for an order without sellers.
        let payment = PaymentClient::new(self.client.clone());
        let notify = |_| async {
            for seller in &sellers {
                payment.set_note(order, format!("seller {seller} is paid")).await?;
            }
            Ok(())
        };
        Ok(ctx.step("notify sellers", notify).await?)
    }

    async fn pay_seller(&self, ctx: &Context, order: u32, cents: u32, seller: u32) -> Result<(), ShopError> {
        let payment = PaymentClient::new(self.client.clone());

        let mut step = 0;
        let hold = |id| {
            step = number_of(id);
            payment.hold(id, order, cents)
        };
        let hold = ctx.step(&format!("hold {seller}"), hold).await?;

        // If the step has got the hold of another one, the row of the capture has two different numbers.
        let hold = Row { step, ..hold };
        ctx.step(&format!("capture {seller}"), |id| payment.capture(id, seller, hold.clone())).await?;
        Ok(())
    }
}

impl<D: Database> Checkout for Handler<D> {
    async fn place(&self, ctx: Context, _: Uuid, order: u32) -> Result<Row, ShopError> {
        let payment = PaymentClient::new(self.client.clone());
        let shipping = ShippingClient::new(self.client.clone());

        let note = |name: String| {
            let (ctx, payment) = (&ctx, &payment);
            async move { ctx.step(&name, |_| payment.set_note(order, name.clone())).await }
        };

        let cents = ctx.step("price", |_| payment.price()).await?;
        if order.is_multiple_of(7) {
            // This step repeats the read above in one version, and makes no call in the next one.
            let quote = |_| async { if self.version % 2 == 1 { payment.price().await } else { Ok(0) } };
            ctx.step("quote", quote).await?;
        }
        for item in 0..order % 3 {
            note(format!("item {item}")).await?;
        }
        if self.version % 2 == 1 {
            note("fraud check".into()).await?;
        }

        // A rerun has other arguments, unless a step has recorded the time.
        let Row { charge, .. } = if order % 4 < 2 {
            ctx.step("charge", |id| payment.charge(id, order, cents, self.clock())).await?
        } else {
            let time =
                ctx.record_step("time", |_| async { Ok(self.clock()) }).await.map_err(ShopError::failed)?;
            ctx.step("charge", |id| payment.charge(id, order, cents, time)).await?
        };
        self.pay_sellers(&ctx, order, cents).await?;

        let (ship, invoice) =
            (ctx.step("ship", |id| shipping.ship(id, order, charge, cents)), note("invoice".into()));
        match self.version {
            0 => {
                ship.await?;
                invoice.await?;
            }
            1 => {
                invoice.await?;
                ship.await?;
            }
            _ => {
                let (shipped, invoiced) = tokio::join!(ship, invoice);
                shipped.and(invoiced)?;
            }
        }
        self.write(&ctx, order, charge, cents).await
    }
}

impl<D: Database> Payment for Handler<D> {
    async fn charge(
        &self,
        ctx: Context,
        _: Uuid,
        order: u32,
        cents: u32,
        _time: u32,
    ) -> Result<Row, ShopError> {
        if is_declined(order) {
            Err(ShopError::Declined)
        } else {
            self.write(&ctx, order, order, cents).await
        }
    }

    async fn hold(&self, ctx: Context, request_id: Uuid, order: u32, cents: u32) -> Result<Row, ShopError> {
        let number = number_of(request_id);
        self.write_row(&ctx, Row { tier: HOLD.into(), order, charge: number, cents, step: number }).await
    }

    async fn capture(&self, ctx: Context, _: Uuid, seller: u32, hold: Row) -> Result<Row, ShopError> {
        self.write_row(&ctx, Row { tier: capture_tier(seller), ..hold }).await
    }

    async fn price(&self) -> Result<u32, ShopError> {
        Ok(self.clock())
    }

    async fn set_note(&self, _: u32, _: String) -> Result<(), ShopError> {
        Ok(())
    }
}

impl<D: Database> Shipping for Handler<D> {
    async fn ship(
        &self,
        ctx: Context,
        _: Uuid,
        order: u32,
        charge: u32,
        cents: u32,
    ) -> Result<Row, ShopError> {
        self.write(&ctx, order, charge, cents).await
    }
}

/// Returns the app of the tier in the label, such as `payment-2`.
pub async fn wire(
    settings: AppBuilder,
    database: impl Database,
    is_broken: Arc<AtomicBool>,
) -> Result<App, StartError> {
    let settings = settings.with_server(|server| server.allow_steps(["spiffe://shop/checkout/*"]));
    let app = Box::pin(settings.bind()).await?;

    let label = app.label();
    let (tier, number) = label.split_once('-').unwrap_or_default();
    let (tier, version) = (tier.to_owned(), number.parse().unwrap_or(0) % 4);
    let handler =
        Handler { tier, version, started_at: Instant::now(), database, client: app.client(), is_broken };
    let app = match &*handler.tier {
        "checkout" => app.service(CheckoutServer::new(handler)),
        "payment" => app.service(PaymentServer::new(handler)),
        _ => app.service(ShippingServer::new(handler)),
    };
    Ok(app.allow("*", ["spiffe://shop/*"]))
}
