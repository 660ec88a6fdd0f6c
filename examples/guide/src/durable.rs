//! A durable checkout with a loop, a refund and parallel steps.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, Mutex},
    time::SystemTime,
};

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum ShopError {
    #[error("the order was declined")]
    Declined,
    #[error("{0}")]
    Unavailable(String),
}

impl<E: Display> From<StepError<E>> for ShopError {
    fn from(error: StepError<E>) -> Self {
        Self::Unavailable(error.to_string())
    }
}

#[rpc_trait]
trait Partners {
    async fn hold(&self, request_id: Uuid, item: String, count: u32) -> Result<(), ShopError>;
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    async fn refund(&self, request_id: Uuid, charge: u64) -> Result<(), ShopError>;
    async fn ship(&self, request_id: Uuid, cents: u64) -> Result<String, ShopError>;
    async fn send(&self, request_id: Uuid, parcel: String) -> Result<(), ShopError>;
    async fn book(&self, request_id: Uuid, charge: u64, paid_at: SystemTime) -> Result<(), ShopError>;
}

/// Lists the effects of all orders.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Vec<String>>>);

impl Ledger {
    fn add(&self, effect: &str) {
        self.0.lock().unwrap().push(effect.to_owned());
    }

    fn count(&self, effect: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|entry| *entry == effect).count()
    }
}

impl Partners for Ledger {
    async fn hold(&self, _request_id: Uuid, _item: String, _count: u32) -> Result<(), ShopError> {
        self.add("hold");
        Ok(())
    }

    async fn charge(&self, _request_id: Uuid, _cents: u64) -> Result<u64, ShopError> {
        self.add("charge");
        Ok(17)
    }

    async fn refund(&self, _request_id: Uuid, _charge: u64) -> Result<(), ShopError> {
        self.add("refund");
        Ok(())
    }

    async fn ship(&self, _request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        if cents > 100_000 {
            return Err(ShopError::Declined);
        }

        self.add("ship");
        Ok("parcel 9".to_owned())
    }

    async fn send(&self, _request_id: Uuid, _parcel: String) -> Result<(), ShopError> {
        self.add("mail");
        Ok(())
    }

    async fn book(&self, _request_id: Uuid, _charge: u64, _paid_at: SystemTime) -> Result<(), ShopError> {
        self.add("invoice");
        Ok(())
    }
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(
        &self,
        ctx: Context,
        request_id: Uuid,
        cart: BTreeMap<String, u32>,
        cents: u64,
    ) -> Result<String, ShopError>;
}

struct Till {
    stock: PartnersClient<AnyChannel>,
    payment: PartnersClient<AnyChannel>,
    shipping: PartnersClient<AnyChannel>,
    mail: PartnersClient<AnyChannel>,
    invoices: PartnersClient<AnyChannel>,
}

impl Checkout for Till {
    async fn place(
        &self,
        ctx: Context,
        _request_id: Uuid,
        cart: BTreeMap<String, u32>,
        cents: u64,
    ) -> Result<String, ShopError> {
        // ANCHOR: loop
        // `cart` is a `BTreeMap<String, u32>`.
        for (item, count) in cart {
            ctx.run_step(&format!("hold {item}"), |id| self.stock.hold(id, item, count)).await?;
        }
        // ANCHOR_END: loop

        let charge = ctx.run_step("charge", |id| self.payment.charge(id, cents)).await?;

        // ANCHOR: clock
        let paid_at = ctx.run_infallible_step("paid at", async |_| SystemTime::now()).await?;
        // ANCHOR_END: clock

        // ANCHOR: refund
        let parcel = match ctx.run_call("ship", |id| self.shipping.ship(id, cents)).await? {
            Ok(parcel) => parcel,
            Err(refusal) => {
                ctx.run_step("refund", |id| self.payment.refund(id, charge)).await?;
                return Err(ctx.final_error(refusal));
            }
        };
        // ANCHOR_END: refund

        // ANCHOR: parallel
        let (mailed, booked) = tokio::join!(
            ctx.run_step("mail", |id| self.mail.send(id, parcel.clone())),
            ctx.run_step("invoice", |id| self.invoices.book(id, charge, paid_at)),
        );
        mailed?;
        booked?;
        // ANCHOR_END: parallel

        Ok(parcel)
    }
}

async fn wire(settings: AppBuilder, ledger: Ledger) -> rpcnet::Result<App> {
    let app = settings.bind().await?;

    let client = || PartnersClient::new(app.channel());
    let till =
        Till { stock: client(), payment: client(), shipping: client(), mail: client(), invoices: client() };
    Ok(app.service(CheckoutServer::new(till)).service(PartnersServer::new(ledger)))
}

// ANCHOR: test
#[tokio::test(start_paused = true)]
async fn an_order_survives_a_crash_after_each_step() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger::default());
    let store = cluster.store();
    store.interrupt_after_each_step();

    cluster.app("shop").store(&store).start(|settings| wire(settings, ledger.clone())).await?;
    let checkout = CheckoutClient::new(cluster.app("web").connect().await?.client());

    let cart = BTreeMap::from([("tea".to_owned(), 2), ("cup".to_owned(), 1)]);
    checkout.place(cluster.request_id(), cart, 500).await?;
    assert_eq!([ledger.count("hold"), ledger.count("charge"), ledger.count("ship")], [2, 1, 1]);
    Ok(())
}
// ANCHOR_END: test

#[tokio::test(start_paused = true)]
async fn a_refused_parcel_is_refunded_once() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger::default());
    let store = cluster.store();
    store.interrupt_after_each_step();

    cluster.app("shop").store(&store).start(|settings| wire(settings, ledger.clone())).await?;
    let checkout = CheckoutClient::new(cluster.app("web").connect().await?.client());

    let result = checkout.place(cluster.request_id(), BTreeMap::new(), 200_000).await;
    assert!(matches!(result, Err(CallError::App(ShopError::Declined))), "{result:?}");
    assert_eq!(["charge", "refund", "ship", "mail"].map(|effect| ledger.count(effect)), [1, 1, 0, 0]);
    assert_eq!(store.open_requests(), 0);
    Ok(())
}
