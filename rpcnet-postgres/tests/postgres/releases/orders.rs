//! The open orders in the fixtures that have only a log of steps: their step `charge` has run, and their step `ship` has not.
//!
//! Their method had `on_unknown = "rerun"` and `Context::step`. The handler here is its upgrade, with the same names.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use rpcnet::{
    CallError, Context, InProcessChannel, Result, Server, ServerBuilder,
    prelude::Uuid,
    requests::RequestState,
    rpc_trait,
    store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture},
};
use rpcnet_postgres::PostgresStore;

use super::operator::{CALLERS, Operator, assert_needs_operator, options_of};

/// The Unix time of the first runs. The script `generate` has set the clock to it.
const PLACED_AT: Duration = Duration::from_secs(1_577_836_800);

/// Allows for pauses of a busy machine between the readings of two clocks.
const TIME_TOLERANCE: Duration = Duration::from_secs(60);

const ORDER_TO_FINISH: Uuid = Uuid::from_u128(1);
const ORDER_TO_REFUSE: Uuid = Uuid::from_u128(2);
const ORDER_WITH_EXPIRED_LOG: Uuid = Uuid::from_u128(3);

/// Retries the orders in `store`, which checkout and payment share.
pub(super) async fn check_retries(store: PostgresStore) {
    let shop = TestShop::start(&store).await;

    check_orders_finish(&shop).await;
    check_lost_payments_are_not_repeated(&shop).await;
}

async fn check_orders_finish(shop: &TestShop) {
    for (number, caller) in (1..).zip(CALLERS) {
        assert_eq!(shop.place_and_release(caller, ORDER_TO_FINISH).await, None, "{caller:?}");

        for _ in 0..2 {
            let receipt = shop.place(caller, ORDER_TO_FINISH).await.expect("the order has finished");
            assert_eq!((receipt, shop.charges_and_parcels()), ((number, number), (0, number)), "{caller:?}");
        }

        // The retry is not marked, so checkout has this time only from the log of the steps.
        let sent_at = shop.shipping_store.first_sent_at.lock().take().expect("the step is marked as a retry");
        assert!(sent_at.abs_diff(PLACED_AT) < TIME_TOLERANCE, "{caller:?}: first sent at {sent_at:?}");
    }
}

/// The payment of these orders has started without its records. Only the log of the steps shows that they are older than that.
async fn check_lost_payments_are_not_repeated(shop: &TestShop) {
    let before = shop.charges_and_parcels();

    for order in [ORDER_TO_REFUSE, ORDER_WITH_EXPIRED_LOG] {
        for caller in CALLERS {
            let state = shop.place_and_release(caller, order).await;
            assert_eq!(
                (state, shop.charges_and_parcels()),
                (Some(RequestState::Refused), before),
                "{caller:?} {order}"
            );
        }
    }
}

/// Checkout, payment and shipping, each with its own server.
struct TestShop {
    checkout: InProcessChannel,
    operator: Operator,
    charges: Arc<AtomicU64>,
    parcels: Arc<AtomicU64>,
    shipping_store: ShippingStore,
}

impl TestShop {
    async fn start(store: &PostgresStore) -> Self {
        let serve = |builder: ServerBuilder| builder.in_process().expect("valid settings");
        let with_store = || Server::builder().store(store.clone());

        let charges = Arc::default();
        let payment = || PaymentServer::new(PaymentService { charges: Arc::clone(&charges) });

        let parcels = Arc::default();
        let shipping_store = ShippingStore::default();
        let shipping = ShippingServer::new(ShippingService { parcels: Arc::clone(&parcels) });
        let shipping = Server::builder().store(shipping_store.clone()).service(shipping);

        let checkout = CheckoutService {
            payment: PaymentClient::new(serve(with_store().service(payment()))),
            forgetful_payment: PaymentClient::new(serve(Server::builder().service(payment()))),
            shipping: ShippingClient::new(serve(shipping)),
        };
        let checkout = || with_store().service(CheckoutServer::new(checkout.clone()));

        Self {
            checkout: serve(checkout()),
            operator: Operator::start(checkout()).await,
            charges,
            parcels,
            shipping_store,
        }
    }

    async fn place(&self, caller: Option<&str>, order: Uuid) -> Result<(u64, u64), CallError> {
        CheckoutClient::new(self.checkout.clone()).with(options_of(caller)).place(order, 2500).await
    }

    /// A log does not show which steps have run, so the order is held first. Returns its state after the retry of an operator.
    async fn place_and_release(&self, caller: Option<&str>, order: Uuid) -> Option<RequestState> {
        let before = self.charges_and_parcels();
        assert_needs_operator(&self.place(caller, order).await.expect_err("the order is held"));
        assert_eq!(self.charges_and_parcels(), before, "{caller:?} {order}");

        self.operator.release(caller, order).await
    }

    fn charges_and_parcels(&self) -> (u64, u64) {
        (self.charges.load(Relaxed), self.parcels.load(Relaxed))
    }
}

#[rpc_trait]
trait Checkout {
    /// Returns the numbers of the charge and of the parcel.
    #[rpc(durable, timeout = "120s")]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<(u64, u64)>;
}

#[derive(Clone)]
struct CheckoutService {
    payment: PaymentClient<InProcessChannel>,
    forgetful_payment: PaymentClient<InProcessChannel>,
    shipping: ShippingClient<InProcessChannel>,
}

impl Checkout for CheckoutService {
    async fn place(&self, ctx: Context, order: Uuid, cents: u64) -> Result<(u64, u64)> {
        let payment = if order == ORDER_TO_FINISH { &self.payment } else { &self.forgetful_payment };

        let charge = ctx.run_step("charge", |id| payment.charge(id, cents)).await?;
        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id)).await?;
        Ok((charge, parcel))
    }
}

#[rpc_trait]
trait Payment {
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<u64>;
}

struct PaymentService {
    charges: Arc<AtomicU64>,
}

impl Payment for PaymentService {
    async fn charge(&self, _: Uuid, _: u64) -> Result<u64> {
        Ok(self.charges.fetch_add(1, Relaxed) + 1)
    }
}

#[rpc_trait]
trait Shipping {
    async fn ship(&self, request_id: Uuid) -> Result<u64>;
}

struct ShippingService {
    parcels: Arc<AtomicU64>,
}

impl Shipping for ShippingService {
    async fn ship(&self, _: Uuid) -> Result<u64> {
        Ok(self.parcels.fetch_add(1, Relaxed) + 1)
    }
}

/// Lets each request run. A real store would reject the step of an order that is older than its records.
#[derive(Debug, Clone, Default)]
struct ShippingStore {
    /// The Unix time of the first attempt, if the last request was a retry.
    first_sent_at: Arc<Mutex<Option<Duration>>>,
}

impl RecordStore for ShippingStore {
    fn secret(&self) -> [u8; 16] {
        [7; 16]
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        *self.first_sent_at.lock() = claim.first_attempt_age().map(|age| now.saturating_sub(age));

        Box::pin(async { Ok(ClaimResult::Run { fence: 1, is_rerun: false }) })
    }

    fn finish<'a>(&'a self, _: RecordId, _: u64, _: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }
}
