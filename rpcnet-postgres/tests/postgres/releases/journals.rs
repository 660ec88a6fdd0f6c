//! The open orders in the fixtures whose steps are in journals.
//!
//! Their method had `on_unknown = "rerun"`, `Context::step` and `record_step`. The handler here is its upgrade, with the same names.
//! The retries meet another price, coupon and time than the first runs, so only a journal leads to the first values.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use rpcnet::{
    CallError, Context, InProcessChannel, Result, Server, ServerBuilder, prelude::Uuid,
    requests::RequestState, rpc_trait,
};
use rpcnet_postgres::PostgresStore;

use super::operator::{CALLERS, Operator, assert_needs_operator, options_of};

/// Its journal has the response of the charge.
const CHARGED_ORDER: Uuid = Uuid::from_u128(1);

/// Their cards are charged, but their journals have only the arguments of the call.
const UNANSWERED_ORDER_TO_FINISH: Uuid = Uuid::from_u128(2);
const UNANSWERED_ORDER_TO_REFUSE: Uuid = Uuid::from_u128(3);

const FIRST_CENTS: u64 = 2500;
const FIRST_COUPON: u64 = 10;

const LATER_CENTS: u64 = 3000;
const LATER_COUPON: u64 = 20;
const LATER_TIME: u64 = 2;

/// Retries the orders in `store`, which checkout and payment share. It must not report a loss since their first runs.
pub(super) async fn check_retries(store: PostgresStore) {
    let shop = TestShop::start(&store).await;

    check_order_finishes(&shop, CHARGED_ORDER).await;
    check_order_finishes(&shop, UNANSWERED_ORDER_TO_FINISH).await;
    check_lost_charge_is_not_repeated(&shop).await;
}

/// Retries an order whose step `price` makes further calls after the recorded one, as a loop does.
pub(super) async fn check_loop(store: PostgresStore) {
    let shop = TestShop::start(&store).await;
    shop.backend.further_prices.store(2, Relaxed);

    let [cents, ..] = shop.place(None, CHARGED_ORDER).await.expect("the order can finish");
    assert_eq!(cents, FIRST_CENTS + 2 * LATER_CENTS);
}

/// Retries an order, and returns whether it has got the recorded price.
pub(super) async fn has_first_price(store: PostgresStore) -> bool {
    let [cents, ..] =
        TestShop::start(&store).await.place(None, CHARGED_ORDER).await.expect("the order can finish");
    cents == FIRST_CENTS
}

/// Retries an order whose journal is lost.
pub(super) async fn check_held(store: PostgresStore) {
    let shop = TestShop::start(&store).await;

    assert_needs_operator(&shop.place(None, CHARGED_ORDER).await.expect_err("the order is held"));
    assert_eq!(shop.coupons_charges_and_parcels(), [0, 0, 0]);
}

/// Retries an order in a store that has lost writes since its first run.
pub(super) async fn check_gap(store: PostgresStore) {
    let shop = TestShop::start(&store).await;

    for caller in CALLERS {
        assert_needs_operator(&shop.place(caller, CHARGED_ORDER).await.expect_err("the order is held"));

        // The parcel can have left during the gap, and the records of shipping are younger than that.
        let state = shop.operator.release(caller, CHARGED_ORDER).await;
        assert_eq!(
            (state, shop.coupons_charges_and_parcels()),
            (Some(RequestState::Refused), [0, 0, 0]),
            "{caller:?}"
        );
    }
}

/// Shipping is younger than the order, and runs its step only because the journal shows that no earlier run has.
async fn check_order_finishes(shop: &TestShop, order: Uuid) {
    let [_, _, earlier_parcels] = shop.coupons_charges_and_parcels();

    for (number, caller) in (1..).zip(CALLERS) {
        for _ in 0..2 {
            let receipt = shop.place(caller, order).await.expect("the order can finish");
            let parcel = earlier_parcels + number;

            assert_eq!(receipt, [FIRST_CENTS, FIRST_COUPON, number, parcel], "{caller:?} {order}");
            assert_eq!(shop.coupons_charges_and_parcels(), [0, 0, parcel], "{caller:?} {order}");
        }
    }
}

async fn check_lost_charge_is_not_repeated(shop: &TestShop) {
    let before = shop.coupons_charges_and_parcels();

    for caller in CALLERS {
        let result = shop.place(caller, UNANSWERED_ORDER_TO_REFUSE).await;

        assert_eq!(shop.coupons_charges_and_parcels(), before, "{caller:?}: {result:?}");
        assert_needs_operator(&result.expect_err("the number of the charge is lost"));
    }
}

/// Checkout, payment and shipping, each with its own server.
struct TestShop {
    checkout: InProcessChannel,
    operator: Operator,
    backend: Backend,
}

impl TestShop {
    async fn start(store: &PostgresStore) -> Self {
        let serve = |builder: ServerBuilder| builder.in_process().expect("valid settings");
        let with_store = || Server::builder().store(store.clone());

        let backend = Backend::default();
        let payment = || PaymentServer::new(backend.clone());

        let checkout = CheckoutService {
            payment: PaymentClient::new(serve(with_store().service(payment()))),
            forgetful_payment: PaymentClient::new(serve(Server::builder().service(payment()))),
            shipping: ShippingClient::new(serve(
                Server::builder().service(ShippingServer::new(backend.clone())),
            )),
            backend: backend.clone(),
        };
        let checkout = || with_store().service(CheckoutServer::new(checkout.clone()));

        Self { checkout: serve(checkout()), operator: Operator::start(checkout()).await, backend }
    }

    async fn place(&self, caller: Option<&str>, order: Uuid) -> Result<[u64; 4], CallError> {
        CheckoutClient::new(self.checkout.clone()).with(options_of(caller)).place(order).await
    }

    fn coupons_charges_and_parcels(&self) -> [u64; 3] {
        let Backend { coupons, charges, parcels, .. } = &self.backend;
        [coupons, charges, parcels].map(|count| count.load(Relaxed))
    }
}

#[rpc_trait]
trait Checkout {
    /// Returns the price, the coupon, and the numbers of the charge and of the parcel.
    #[rpc(durable, timeout = "120s")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> Result<[u64; 4]>;
}

#[derive(Clone)]
struct CheckoutService {
    payment: PaymentClient<InProcessChannel>,
    /// Has started without the records of the first runs.
    forgetful_payment: PaymentClient<InProcessChannel>,
    shipping: ShippingClient<InProcessChannel>,
    backend: Backend,
}

impl Checkout for CheckoutService {
    async fn place(&self, ctx: Context, order: Uuid) -> Result<[u64; 4]> {
        let issue_coupon = |_| async {
            self.backend.coupons.fetch_add(1, Relaxed);
            Result::<_>::Ok(LATER_COUPON)
        };

        // Payment replays its record only for the arguments of the first run.
        let payment =
            if order == UNANSWERED_ORDER_TO_FINISH { &self.payment } else { &self.forgetful_payment };

        let add_prices = |_| async {
            let mut cents = payment.price().await?;
            for _ in 0..self.backend.further_prices.load(Relaxed) {
                cents += payment.price().await?;
            }
            Ok::<_, CallError>(cents)
        };

        let cents = ctx.run_step("price", add_prices).await?;
        let coupon = ctx.run_step("coupon", issue_coupon).await?;
        let charge = ctx.run_step("charge", |id| payment.charge(id, cents, LATER_TIME)).await?;
        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id)).await?;
        Ok([cents, coupon, charge, parcel])
    }
}

#[rpc_trait]
trait Payment {
    #[rpc(read)]
    async fn price(&self) -> Result<u64>;

    async fn charge(&self, request_id: Uuid, cents: u64, time: u64) -> Result<u64>;
}

#[rpc_trait]
trait Shipping {
    async fn ship(&self, request_id: Uuid) -> Result<u64>;
}

#[derive(Clone, Default)]
struct Backend {
    coupons: Arc<AtomicU64>,
    charges: Arc<AtomicU64>,
    parcels: Arc<AtomicU64>,
    /// The number of further calls in the step `price`.
    further_prices: Arc<AtomicU64>,
}

impl Payment for Backend {
    async fn price(&self) -> Result<u64> {
        Ok(LATER_CENTS)
    }

    async fn charge(&self, _: Uuid, _: u64, _: u64) -> Result<u64> {
        Ok(self.charges.fetch_add(1, Relaxed) + 1)
    }
}

impl Shipping for Backend {
    async fn ship(&self, _: Uuid) -> Result<u64> {
        Ok(self.parcels.fetch_add(1, Relaxed) + 1)
    }
}
