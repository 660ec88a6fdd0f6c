//! The durable checkout with all its cases and versions.

mod undo;

use std::time::Duration;

use futures_util::future::join_all;
use rpcnet::{Executed, Reason, prelude::*};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    history::{Effect, Event, Row},
    order::{Case, Order, REBATE, Version},
    services::{Database, PaymentClient, ShippingClient, ShopError, WORK},
};

pub(super) const SELLERS: [u32; 3] = [0, 1, 2];

/// The careless cases end an order after this time. Most first runs are earlier, and each further run is later.
const OFFER_TIME: Duration = Duration::from_millis(500);

/// The timeout of the step whose provider hangs.
const MAIL_TIMEOUT: Duration = Duration::from_secs(60);

/// The code of a process of checkout.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Release {
    /// Selects the steps and types of each case.
    pub version: Version,
    /// Whether the handler panics between the charge and the parcel, except for each third order.
    pub has_bug: bool,
}

#[rpc_trait(name = "Checkout")]
trait CheckoutWithoutUndo {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, order: Order) -> Result<Row, ShopError>;
}

#[rpc_trait]
pub(super) trait Checkout {
    #[rpc(durable, undo)]
    async fn place(&self, ctx: Context, request_id: Uuid, order: Order) -> Result<Row, ShopError>;
}

#[rpc_trait(name = "Checkout")]
pub(super) trait NewCheckout {
    #[rpc(durable, undo)]
    async fn place(
        &self,
        ctx: Context,
        request_id: Uuid,
        order: Order,
        discount: Option<u32>,
    ) -> Result<Row, ShopError>;
}

#[derive(Serialize, Deserialize)]
struct Quote {
    cents: u32,
    #[serde(default)]
    rebate: u32,
}

#[derive(Serialize, Deserialize)]
struct RenamedQuote {
    cents: u32,
    #[serde(default)]
    reduction: u32,
}

#[derive(Serialize, Deserialize)]
struct ExtendedQuote {
    cents: u32,
    #[serde(default)]
    rebate: u32,
    #[serde(default)]
    catalog: String,
}

struct Till<D> {
    release: Release,
    database: D,
    payment: PaymentClient<ResilientClient>,
    shipping: ShippingClient<ResilientClient>,
}

pub(super) fn serve(app: App, release: Release, database: impl Database) -> App {
    let (payment, shipping) = (PaymentClient::new(app.client()), ShippingClient::new(app.client()));
    let till = Till { release, database, payment, shipping };

    match release.version {
        Version::WithoutUndo => app.service(CheckoutWithoutUndoServer::new(till)),
        Version::Old => app.service(CheckoutServer::new(till)),
        Version::New | Version::Mended => app.service(NewCheckoutServer::new(till)),
    }
}

impl<D: Database> CheckoutWithoutUndo for Till<D> {
    async fn place(&self, ctx: Context, request_id: Uuid, order: Order) -> Result<Row, ShopError> {
        NewCheckout::place(self, ctx, request_id, order, None).await
    }
}

impl<D: Database> Checkout for Till<D> {
    async fn place(&self, ctx: Context, request_id: Uuid, order: Order) -> Result<Row, ShopError> {
        NewCheckout::place(self, ctx, request_id, order, None).await
    }

    async fn undo_place(&self, ctx: Context, request_id: Uuid, order: Order) -> Result<(), ShopError> {
        NewCheckout::undo_place(self, ctx, request_id, order, None).await
    }
}

impl<D: Database> NewCheckout for Till<D> {
    async fn place(
        &self,
        ctx: Context,
        _: Uuid,
        order: Order,
        discount: Option<u32>,
    ) -> Result<Row, ShopError> {
        let run = Run { till: self, ctx: &ctx, order };

        run.log(Event::RunStarted);
        let result = Box::pin(run.place(discount.unwrap_or(0))).await;
        run.log(Event::RunEnded);
        result
    }

    async fn undo_place(&self, ctx: Context, _: Uuid, order: Order, _: Option<u32>) -> Result<(), ShopError> {
        let run = Run { till: self, ctx: &ctx, order };

        run.log(Event::RunStarted);
        run.log(Event::UndoStarted);
        let result = Box::pin(run.undo()).await;
        run.log(Event::RunEnded);
        result
    }
}

/// One run of the handler, or of its undo.
struct Run<'a, D> {
    till: &'a Till<D>,
    ctx: &'a Context,
    order: Order,
}

type CallResult = Result<Row, CallError<ShopError>>;

impl<D: Database> Run<'_, D> {
    async fn place(&self, discount: u32) -> Result<Row, ShopError> {
        let Order { number, case, stalls_early, .. } = self.order;

        let cents = self.quote().await? - discount;
        if self.checks_fraud() {
            self.ctx.run_step("fraud check", async |_| self.query(stalls_early)).await?;
        }
        self.query(stalls_early)?;

        Box::pin(self.pay(cents)).await?;
        self.query(!stalls_early)?;
        if self.till.release.has_bug && !number.is_multiple_of(3) {
            // `resume_unwind` skips the panic hook, which would print a message for each run.
            std::panic::resume_unwind(Box::new("simulated bug"));
        }

        Box::pin(self.deliver(cents)).await?;
        match case {
            Case::Parallel => self.pay_sellers(cents).await?,
            Case::HangingProvider => self.send_mail().await?,
            Case::Authorization if self.is_new() => _ = self.book("capture", Effect::Capture, cents).await?,
            _ => {}
        }

        sleep(WORK).await;
        let receipt = Row::new(self.order, Effect::Receipt, cents, None, self.now());
        self.till.database.complete(self.ctx, receipt).await
    }

    /// Returns the price, without the discount of the arguments.
    async fn quote(&self) -> Result<u32, ShopError> {
        let (ctx, payment) = (self.ctx, &self.till.payment);
        let rebate = if self.order.case == Case::RenamedField { REBATE } else { 0 };

        match self.order.case {
            Case::RenamedField if self.is_new() => {
                let quote = |cents| RenamedQuote { cents, reduction: rebate };
                let quote = ctx.run_step("price", async |_| payment.price().await.map(quote)).await?;
                Ok(quote.cents - quote.reduction)
            }
            Case::AddedField if self.is_new() => {
                let quote = |cents| ExtendedQuote { cents, rebate, catalog: "spring".to_owned() };
                let quote = ctx.run_step("price", async |_| payment.price().await.map(quote)).await?;
                Ok(quote.cents - quote.rebate)
            }
            _ => {
                let quote = |cents| Quote { cents, rebate };
                let quote = ctx.run_step("price", async |_| payment.price().await.map(quote)).await?;
                Ok(quote.cents - quote.rebate)
            }
        }
    }

    fn checks_fraud(&self) -> bool {
        match self.order.case {
            Case::InsertedStep => self.is_new(),
            Case::PatchedInsertion => self.is_new() && self.ctx.patched("add fraud check"),
            Case::RemovedStep => !self.is_new(),
            Case::PatchedRemoval => !(self.is_new() && self.ctx.patched("remove fraud check")),
            _ => false,
        }
    }

    async fn pay(&self, cents: u32) -> Result<(), ShopError> {
        let (ctx, order, payment) = (self.ctx, self.order, &self.till.payment);
        let is_mended = self.till.release.version == Version::Mended;

        let (name, effect) = match order.case {
            Case::RenamedStep if self.is_new() => ("charge card", Effect::Charge),
            Case::PatchedRename if self.is_new() && ctx.patched("use charge card") => {
                ("charge card", Effect::Charge)
            }
            Case::Authorization if self.is_new() => ("authorize", Effect::Hold),
            Case::NestedStep if is_mended => ("pay by card", Effect::Charge),
            _ => ("charge", Effect::Charge),
        };
        let charge = async || self.book(name, effect, cents).await.map(drop);

        match order.case {
            Case::SpawnedCall => self.charge_in_task(cents).await,
            Case::DurableCallee => {
                self.call(name, |id| payment.charge_at_provider(id, order, cents)).await.map(drop)
            }
            Case::WithoutRerun => self.call(name, |id| payment.charge_once(id, order, cents)).await.map(drop),
            Case::NestedStep if !is_mended => match ctx.run_step("pay by card", |_| charge()).await {
                Err(StepError::Failed(error)) => Err(error),
                result => Ok(result?),
            },
            // Only parallel steps fit each order in which earlier runs have begun them.
            Case::UnstableLoop if is_mended => {
                let (charged, first, second) =
                    tokio::join!(charge(), self.note("reserve 1"), self.note("reserve 2"));
                first.and(second).and(charged)
            }
            Case::UnstableLoop => self.pay_in_loop(cents).await,
            Case::CheckInBranch => {
                let checked_charge = async {
                    if !is_mended {
                        self.check_offer()?;
                    }
                    charge().await
                };
                let (charged, reserved) = tokio::join!(checked_charge, self.note("reserve"));
                reserved.and(charged)
            }
            _ => charge().await,
        }
    }

    async fn pay_in_loop(&self, cents: u32) -> Result<(), ShopError> {
        let mut is_paid = false;
        for name in shuffled(["charge", "reserve 1", "reserve 2"]) {
            if name == "charge" {
                self.book(name, Effect::Charge, cents).await?;
                is_paid = true;
                continue;
            }

            self.note(name).await?;
            if !is_paid {
                self.check_offer()?;
            }
        }
        Ok(())
    }

    async fn charge_in_task(&self, cents: u32) -> Result<(), ShopError> {
        let (order, payment, time) = (self.order, self.till.payment.clone(), self.now());

        let charge = async |id| {
            let task =
                tokio::spawn(async move { payment.book(id, order, Effect::Charge, cents, time).await });
            match self.logged(async { task.await.expect("the call does not panic") }).await {
                Ok(_) if self.is_stalled() => {
                    self.log(Event::LeftInDoubt);
                    Err(ShopError::failed("the audit log is full"))
                }
                Ok(row) => Ok(Some(row)),
                Err(CallError::App(ShopError::Refused)) => Ok(None),
                Err(error) => Err(ShopError::failed(error)),
            }
        };
        let is_paid = self.ctx.run_step("charge", charge).await?.is_some();
        if is_paid { Ok(()) } else { Err(self.give_up()) }
    }

    async fn deliver(&self, cents: u32) -> Result<(), ShopError> {
        let ship = |id| self.logged(self.till.shipping.ship(id, self.order, cents));

        let is_shipped = match self.order.case {
            Case::Refund => self.ctx.run_call("ship", ship).await?.is_ok(),
            Case::FailingFallback => {
                let ship_or_book = async |id| match ship(id).await {
                    Err(CallError::App(ShopError::Refused)) => self.book_courier(id, cents),
                    result => result,
                };
                self.ctx.run_step("ship", ship_or_book).await.is_ok()
            }
            _ => {
                let (shipped, invoiced) = tokio::join!(self.ctx.run_step("ship", ship), self.note("invoice"));
                shipped?;
                return invoiced;
            }
        };

        if is_shipped {
            return Ok(());
        }
        self.book("refund", Effect::Refund, cents).await?;
        Err(self.give_up())
    }

    fn book_courier(&self, id: Uuid, cents: u32) -> CallResult {
        let row = Row::new(self.order, Effect::Parcel, cents, Some(id), self.now());
        self.log(Event::Provided(id, row));

        if self.is_stalled() {
            return Err(CallError::App(ShopError::failed("the courier has not responded")));
        }
        Ok(row)
    }

    async fn pay_sellers(&self, cents: u32) -> Result<(), ShopError> {
        let pay = |seller| async move {
            let payout = self.book(&format!("payout {seller}"), Effect::Payout(seller), cents).await?;

            // A step that has got the value of another one books a seller twice.
            let Effect::Payout(paid) = payout.effect else { return Err(ShopError::failed("not a payout")) };
            self.book(&format!("booking {seller}"), Effect::Booking(paid), cents).await.map(drop)
        };
        join_all(shuffled(SELLERS).map(pay)).await.into_iter().collect()
    }

    async fn send_mail(&self) -> Result<(), ShopError> {
        let send = async |_| {
            if self.is_stalled() {
                std::future::pending::<()>().await;
            }
            Ok::<_, ShopError>(())
        };
        Ok(self.ctx.run_step_within("mail", MAIL_TIMEOUT, send).await?)
    }

    async fn book(&self, name: &str, effect: Effect, cents: u32) -> Result<Row, ShopError> {
        self.call(name, |id| self.till.payment.book(id, self.order, effect, cents, self.now())).await
    }

    /// Runs a step with a keyed call, and ends the order if the service refuses it. The orders take turns with the two ways to do so.
    async fn call<F>(&self, name: &str, call: impl FnOnce(Uuid) -> F) -> Result<Row, ShopError>
    where
        F: Future<Output = CallResult>,
    {
        let call = |id| self.logged(call(id));

        // `run_call` would store the outage, and an operator could not help.
        if self.order.number.is_multiple_of(2) && self.order.case != Case::RecordedOutage {
            return match self.ctx.run_call(name, call).await? {
                Err(ShopError::Refused) => Err(self.give_up()),
                result => result,
            };
        }
        match self.ctx.run_step(name, call).await {
            Err(StepError::Failed(CallError::App(ShopError::Refused))) => Err(self.give_up()),
            result => Ok(result?),
        }
    }

    async fn note(&self, name: &str) -> Result<(), ShopError> {
        Ok(self
            .ctx
            .run_step(name, |_| self.till.payment.set_note(self.order.number, name.to_owned()))
            .await?)
    }

    /// Makes a keyed call, and logs the errors that can explain the need for an operator.
    async fn logged(&self, call: impl Future<Output = CallResult>) -> CallResult {
        let result = call.await;
        match &result {
            // The services mark these errors as not executed.
            Ok(_) | Err(CallError::App(ShopError::Failed(_))) => {}
            Err(error) if error.reason() == Some(Reason::DedupWindowExceeded) => {
                self.log(Event::WindowExceeded);
            }
            Err(error) if error.executed() == Executed::No => {}
            Err(_) => self.log(Event::LeftInDoubt),
        }
        result
    }

    /// Makes a query, which fails while the order stalls at this place.
    fn query(&self, is_place_of_stall: bool) -> Result<(), ShopError> {
        use Case::{DurableCallee, FailingFallback, HangingProvider, RecordedOutage, SpawnedCall};
        let fails_elsewhere = matches!(
            self.order.case,
            FailingFallback | SpawnedCall | DurableCallee | HangingProvider | RecordedOutage
        );

        if is_place_of_stall && self.is_stalled() && !fails_elsewhere {
            return Err(ShopError::failed("the query has failed"));
        }
        Ok(())
    }

    fn check_offer(&self) -> Result<(), ShopError> {
        if self.now() > self.order.placed_at + OFFER_TIME { Err(self.give_up()) } else { Ok(()) }
    }

    fn give_up(&self) -> ShopError {
        self.log(Event::GaveUp);
        self.ctx.final_error(ShopError::Refused)
    }

    fn is_new(&self) -> bool {
        matches!(self.till.release.version, Version::New | Version::Mended)
    }

    fn is_stalled(&self) -> bool {
        self.now() < self.order.stalls_until
    }

    fn now(&self) -> Duration {
        self.till.database.now()
    }

    fn log(&self, event: Event) {
        self.till.database.log(self.order.number, event);
    }
}

/// Returns another order in each run, as a `HashMap` does. In virtual time, the generator of the thread has the seed of the shop.
fn shuffled<T, const N: usize>(mut items: [T; N]) -> [T; N] {
    fastrand::shuffle(&mut items);
    items
}
