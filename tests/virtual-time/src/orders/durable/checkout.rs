//! The durable checkout in all its releases, and the call of its customers. The handler has `?` after each step and query.

use std::time::Duration;

use futures_util::future::join_all;
use rpcnet::prelude::*;
use rpcnet_app::{App, AppBuilder, StartError};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use super::events::{Answer, Event, KeyedStep};
use crate::orders::{
    customer::request_id,
    sellers::Sellers,
    services::{
        CHECKOUT, PAYMENT, PaymentClient, Row, SHIPPING, ShippingClient, ShopError, TIERS, WORK, number_of,
    },
};

/// The code of a process of checkout.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Release {
    /// Selects the steps and their order. Each version has other steps than the one before it.
    pub version: u32,
    /// Whether the handler panics between the charge and the parcel, except for each third order.
    pub has_bug: bool,
}

impl Release {
    /// The first version whose method has the argument `coupon`.
    pub const WITH_COUPON: u32 = 2;

    /// Returns whether it has a further step before the charge.
    pub fn checks_fraud(self) -> bool {
        self.version % 2 == 1
    }
}

/// The database of checkout, and its log.
pub trait CheckoutDatabase: Send + Sync + 'static {
    /// Makes a query of the handler itself, outside of any step.
    fn check_address(&self, order: u32) -> impl Future<Output = Result<(), ShopError>> + Send;

    /// Adds a row in one transaction with the result of the request.
    fn complete(&self, ctx: &Context, row: Row) -> impl Future<Output = Result<Row, ShopError>> + Send;

    /// Adds an event to the log. It must survive a kill of the process.
    fn log(&self, order: u32, event: Event);
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, order: u32) -> Result<Row, ShopError>;
}

#[rpc_trait(name = "Checkout")]
trait CheckoutWithCoupon {
    #[rpc(durable)]
    async fn place(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: u32,
        coupon: Option<String>,
    ) -> Result<Row, ShopError>;
}

struct Till<D> {
    release: Release,
    started_at: Instant,
    database: D,
    payment: PaymentClient<ResilientClient>,
    shipping: ShippingClient<ResilientClient>,
}

impl<D: CheckoutDatabase> Checkout for Till<D> {
    async fn place(&self, ctx: Context, _: Uuid, order: u32) -> Result<Row, ShopError> {
        CheckoutWithCoupon::place(self, ctx, request_id(order), order, None).await
    }
}

impl<D: CheckoutDatabase> CheckoutWithCoupon for Till<D> {
    async fn place(&self, ctx: Context, _: Uuid, order: u32, _: Option<String>) -> Result<Row, ShopError> {
        self.database.log(order, Event::RunStarted);
        let result = self.run_order(&ctx, order).await;
        self.database.log(order, Event::RunEnded);
        result
    }
}

impl<D: CheckoutDatabase> Till<D> {
    async fn run_order(&self, ctx: &Context, order: u32) -> Result<Row, ShopError> {
        let price = |_| {
            self.database.log(order, Event::Opened);
            self.payment.price()
        };
        let cents = ctx.run_step("price", price).await?;
        if self.release.checks_fraud() {
            let check = |_| {
                self.database.log(order, Event::FraudChecked);
                self.payment.set_note(order, "fraud check".to_owned())
            };
            ctx.run_step("fraud check", check).await?;
        }

        // Each run has another time in its arguments.
        let time = self.started_at.elapsed().as_millis() as u32;
        let charge = |id| self.logged(order, PAYMENT, id, self.payment.charge(id, order, cents, time));
        let Row { charge, .. } = match ctx.run_step("charge", charge).await {
            Err(StepError::Failed(CallError::App(ShopError::Declined))) => {
                self.database.log(order, Event::Declined);
                return Err(ctx.final_error(ShopError::Declined));
            }
            result => result?,
        };

        self.database.check_address(order).await?;
        if self.release.has_bug && !order.is_multiple_of(3) {
            // `resume_unwind` skips the panic hook, which would print a message for each run.
            std::panic::resume_unwind(Box::new("simulated bug"));
        }

        self.pay_sellers(ctx, order, cents).await?;
        self.deliver(ctx, order, charge, cents).await?;

        sleep(WORK).await;
        self.database.complete(ctx, Row { tier: TIERS[CHECKOUT].into(), order, charge, cents, step: 0 }).await
    }

    async fn pay_sellers(&self, ctx: &Context, order: u32, cents: u32) -> Result<(), ShopError> {
        let kind = Sellers::of_order(order);
        let sellers = kind.draw(self.release.version);
        let payments =
            Vec::from_iter(sellers.iter().map(|seller| self.pay_seller(ctx, order, cents, *seller)));

        if kind == Sellers::Parallel {
            return join_all(payments).await.into_iter().collect();
        }
        for payment in payments {
            payment.await?;
        }
        Ok(())
    }

    async fn pay_seller(&self, ctx: &Context, order: u32, cents: u32, seller: u32) -> Result<(), ShopError> {
        // If the step gets the hold of another one, the row of the capture has two different numbers.
        let hold = |id| async move {
            let hold = self.logged(order, PAYMENT, id, self.payment.hold(id, order, cents)).await;
            hold.map(|hold| Row { step: number_of(id), ..hold })
        };
        let hold = ctx.run_step(&format!("hold {seller}"), hold).await?;

        let capture = |id| self.logged(order, PAYMENT, id, self.payment.capture(id, seller, hold));
        ctx.run_step(&format!("capture {seller}"), capture).await?;
        Ok(())
    }

    /// Ships the parcel and writes the invoice, in the order of this version.
    async fn deliver(&self, ctx: &Context, order: u32, charge: u32, cents: u32) -> Result<(), ShopError> {
        let ship = |id| self.logged(order, SHIPPING, id, self.shipping.ship(id, order, charge, cents));
        let ship = ctx.run_step("ship", ship);
        let invoice = self.note(ctx, order, "invoice");

        match self.release.version % 3 {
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
                shipped?;
                invoiced?;
            }
        }
        Ok(())
    }

    async fn note(&self, ctx: &Context, order: u32, name: &str) -> Result<(), ShopError> {
        Ok(ctx.run_step(name, |_| self.payment.set_note(order, name.to_owned())).await?)
    }

    /// Makes a keyed call, and logs its start and its end.
    async fn logged(
        &self,
        order: u32,
        tier: usize,
        id: Uuid,
        call: impl Future<Output = Result<Row, CallError<ShopError>>>,
    ) -> Result<Row, CallError<ShopError>> {
        let step = KeyedStep { tier, id: number_of(id) };

        self.database.log(order, Event::CallStarted(step));
        let result = call.await;
        self.database.log(order, Event::CallEnded(step, Answer::of(&result)));
        result
    }
}

/// Returns the app of a checkout.
pub async fn wire(
    settings: AppBuilder,
    release: Release,
    database: impl CheckoutDatabase,
) -> Result<App, StartError> {
    let app = Box::pin(settings.bind()).await?;

    let (payment, shipping) = (PaymentClient::new(app.client()), ShippingClient::new(app.client()));
    let till = Till { release, started_at: Instant::now(), database, payment, shipping };
    let app = if release.version < Release::WITH_COUPON {
        app.service(CheckoutServer::new(till))
    } else {
        app.service(CheckoutWithCouponServer::new(till))
    };
    Ok(app.allow("*", ["spiffe://shop/*"]))
}

/// An order that its customer has sent.
#[derive(Debug, Clone)]
pub struct PlacedOrder {
    /// The number of the order.
    pub number: u32,
    /// `None` if the customer has left before the call returned.
    pub result: Option<Result<Row, CallError<ShopError>>>,
}

impl PlacedOrder {
    /// Returns whether the customer has got a receipt, or has learned that the card was declined.
    pub fn has_succeeded(&self) -> bool {
        matches!(self.result, Some(Ok(_) | Err(CallError::App(ShopError::Declined))))
    }
}

/// Sends an order in a single attempt, and leaves after `patience`. The clients belong to the customers in turn.
pub async fn place_once(clients: &[ResilientClient], number: u32, patience: Duration) -> PlacedOrder {
    let client = clients[number as usize % clients.len()].attempts_max(1);
    let id = request_id(number);

    let call = async {
        if number.is_multiple_of(5) {
            let checkout = CheckoutWithCouponClient::new(client.clone());
            match checkout.place(id, number, Some("spring".into())).await {
                // No worker knows coupons yet, so the customer orders without one.
                Err(error) if error.reason() == Some(rpcnet::Reason::IncompatibleMethod) => {}
                result => return result,
            }
        }
        CheckoutClient::new(client).place(id, number).await
    };
    PlacedOrder { number, result: tokio::time::timeout(patience, call).await.ok() }
}
