//! The tiers of the shop, and the services that checkout calls. No handler looks for an earlier row, so each repeated effect is visible.

use std::{fmt::Display, time::Duration};

use rpcnet::prelude::*;
use rpcnet_app::{App, AppBuilder, StartError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    checkout::{self, Release},
    history::{Effect, Event, Row},
    order::{Case, Order, PRICE_UNIT},
};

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
    /// The card is declined, the parcel cannot be delivered, or the offer has expired.
    #[error("the shop cannot serve the order")]
    Refused,
    /// Payment has failed without an effect, and has not marked the error.
    #[error("the bank is offline")]
    BankOffline,
    /// A step or the database has failed.
    #[error("{0}")]
    Failed(String),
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

/// The connection of one process to the rows, the log and the clock of the shop.
pub trait Database: Send + Sync + 'static {
    /// Adds a row in one transaction with the record of a keyed call.
    fn commit(&self, ctx: &Context, row: Row) -> impl Future<Output = Result<Row, ShopError>> + Send;

    /// Adds a row in one transaction with the result of a durable request.
    fn complete(&self, ctx: &Context, row: Row) -> impl Future<Output = Result<Row, ShopError>> + Send;

    /// Adds an event to the log. It must survive a kill of the process.
    fn log(&self, order: u32, event: Event);

    /// Returns the time on a clock that all processes share.
    fn now(&self) -> Duration;
}

#[rpc_trait]
pub(super) trait Payment {
    /// Each run of checkout sends another `time`.
    #[rpc(on_unknown = "rerun")]
    async fn book(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        effect: Effect,
        cents: u32,
        time: Duration,
    ) -> Result<Row, ShopError>;

    async fn charge_once(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        cents: u32,
    ) -> Result<Row, ShopError>;

    #[rpc(durable)]
    async fn charge_at_provider(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        cents: u32,
    ) -> Result<Row, ShopError>;

    #[rpc(read)]
    async fn price(&self) -> Result<u32, ShopError>;

    #[rpc(idempotent)]
    async fn set_note(&self, order: u32, note: String) -> Result<(), ShopError>;
}

#[rpc_trait]
pub(super) trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid, order: Order, cents: u32) -> Result<Row, ShopError>;

    #[rpc(on_unknown = "rerun")]
    async fn recall(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        cents: u32,
    ) -> Result<Row, ShopError>;
}

struct Handler<D>(D);

impl<D: Database> Handler<D> {
    async fn write(&self, ctx: &Context, order: Order, effect: Effect, cents: u32) -> Result<Row, ShopError> {
        if order.is_declined() {
            return Err(ShopError::Refused);
        }

        sleep(WORK).await;
        let row = self.0.commit(ctx, Row::new(order, effect, cents, ctx.request_id(), self.0.now())).await?;
        sleep(WORK).await;
        Ok(row)
    }
}

impl<D: Database> Payment for Handler<D> {
    async fn book(
        &self,
        ctx: Context,
        _: Uuid,
        order: Order,
        effect: Effect,
        cents: u32,
        _time: Duration,
    ) -> Result<Row, ShopError> {
        if order.case == Case::RecordedOutage && self.0.now() < order.stalls_until {
            return Err(ShopError::BankOffline);
        }
        self.write(&ctx, order, effect, cents).await
    }

    async fn charge_once(&self, ctx: Context, _: Uuid, order: Order, cents: u32) -> Result<Row, ShopError> {
        self.write(&ctx, order, Effect::Charge, cents).await
    }

    async fn charge_at_provider(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        cents: u32,
    ) -> Result<Row, ShopError> {
        if self.0.now() < order.stalls_until {
            return Err(ShopError::failed("the query of payment has failed"));
        }
        if order.is_declined() {
            return Err(ctx.final_error(ShopError::Refused));
        }

        let row = Row::new(order, Effect::Charge, cents, Some(request_id), self.0.now());
        let call_provider = async |id| {
            self.0.log(order.number, Event::Provided(id, row));
            sleep(WORK).await;
            row
        };
        Ok(ctx.run_infallible_step("provider", call_provider).await?)
    }

    async fn price(&self) -> Result<u32, ShopError> {
        Ok((1 + self.0.now().subsec_millis()) * PRICE_UNIT)
    }

    async fn set_note(&self, _: u32, _: String) -> Result<(), ShopError> {
        Ok(())
    }
}

impl<D: Database> Shipping for Handler<D> {
    async fn ship(&self, ctx: Context, _: Uuid, order: Order, cents: u32) -> Result<Row, ShopError> {
        if matches!(order.case, Case::Refund | Case::FailingFallback) {
            return Err(ShopError::Refused);
        }
        self.write(&ctx, order, Effect::Parcel, cents).await
    }

    async fn recall(&self, ctx: Context, _: Uuid, order: Order, cents: u32) -> Result<Row, ShopError> {
        self.write(&ctx, order, Effect::Recall, cents).await
    }
}

/// Returns the app of a tier. Only checkout depends on `release`.
pub async fn wire(
    settings: AppBuilder,
    tier: usize,
    release: Release,
    database: impl Database,
) -> Result<App, StartError> {
    let settings = settings.with_server(|server| server.allow_steps(["spiffe://shop/checkout/*"]));
    let app = Box::pin(settings.bind()).await?;

    let app = match tier {
        CHECKOUT => checkout::serve(app, release, database),
        PAYMENT => app.service(PaymentServer::new(Handler(database))),
        _ => app.service(ShippingServer::new(Handler(database))),
    };

    // The operator uses the client of a customer.
    let methods = ["*", "rpcnet/*", "rpcnet/change_request"];
    Ok(methods.into_iter().fold(app, |app, methods| app.allow(methods, ["spiffe://shop/*"])))
}
