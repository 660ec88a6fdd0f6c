//! A web front that accepts an order at once and shows its status, and a payout with one request per account.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Path, State},
    http::{Request, StatusCode},
    routing::put,
};
use rpcnet::RequestStatus;
use rpcnet_app::prelude::*;
use tokio::time::sleep;

// ANCHOR: service
#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, item: String) -> rpcnet::Result<String>;
}
// ANCHOR_END: service

struct Till;

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, item: String) -> rpcnet::Result<String> {
        if item != "lamp" {
            return Err(ctx.final_error(AppError::msg("sold out")));
        }

        ctx.run_infallible_step("ship", |_| sleep(Duration::from_secs(8))).await?;
        Ok("parcel 9".to_owned())
    }
}

// ANCHOR: accept
/// `channel` is `app.channel()`.
fn router(channel: AnyChannel) -> Router {
    let checkout = CheckoutClient::new(channel);
    Router::new().route("/orders/{id}", put(accept).get(show)).with_state(checkout)
}

async fn accept(
    State(checkout): State<CheckoutClient<AnyChannel>>,
    Path(id): Path<Uuid>,
    item: String,
) -> StatusCode {
    let checkout = checkout.with(CallOptions::new().timeout(Duration::from_secs(1)));

    match checkout.start().place(id, item).await {
        Ok(()) => StatusCode::ACCEPTED,
        Err(error) => failure(&error),
    }
}

fn failure(error: &CallError) -> StatusCode {
    tracing::warn!(%error, "a call of Checkout has failed");
    error.status().map_or(StatusCode::INTERNAL_SERVER_ERROR, rpcnet_app::http::status_code)
}
// ANCHOR_END: accept

// ANCHOR: show
async fn show(
    State(checkout): State<CheckoutClient<AnyChannel>>,
    Path(id): Path<Uuid>,
) -> Result<String, StatusCode> {
    let status = checkout.status_within(Duration::from_secs(5)).place(id).await;

    Ok(match status.map_err(|error| failure(&error))? {
        RequestStatus::Unknown => return Err(StatusCode::NOT_FOUND),
        RequestStatus::Open { step } => format!("in progress: {}", step.as_deref().unwrap_or("accepted")),
        RequestStatus::Cancelled => "cancelled".to_owned(),
        RequestStatus::Finished(Ok(parcel)) => format!("shipped: {parcel}"),
        RequestStatus::Finished(Err(refusal)) => format!("refused: {refusal}"),
    })
}
// ANCHOR_END: show

// ANCHOR: customer
/// `customer` is from your login, and `order` from the path.
fn request_id(customer: Uuid, order: Uuid) -> Uuid {
    Uuid::new_v5(&customer, order.as_bytes())
}
// ANCHOR_END: customer

async fn start_shop(cluster: &TestCluster) -> rpcnet::Result<TestApp> {
    let wire = async |settings: AppBuilder| {
        rpcnet::Result::<_>::Ok(settings.bind().await?.service(CheckoutServer::new(Till)))
    };
    cluster.app("shop").identity("spiffe://prod/workers/shop").store(&cluster.store()).start(wire).await
}

async fn start_front(cluster: &TestCluster, label: &str, name: &str) -> rpcnet::Result<Router> {
    let app = cluster.app(label).identity(&format!("spiffe://prod/clients/{name}")).connect().await?;
    Ok(router(AnyChannel::new(app.client())))
}

/// Returns the status code and the body of the response.
pub(super) async fn send(front: &Router, method: &str, id: Uuid, body: &'static str) -> (u16, String) {
    let request = Request::builder().method(method).uri(format!("/orders/{id}"));
    let request = request.body(Body::from(body)).unwrap();
    let response = tower::Service::call(&mut front.clone(), request).await.unwrap();

    let code = response.status().as_u16();
    let body = to_bytes(response.into_body(), 1024).await.unwrap();
    (code, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn the_front_accepts_an_order_and_shows_its_status() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    start_shop(&cluster).await?;
    let front = start_front(&cluster, "web", "web").await?;

    let id = cluster.request_id();
    assert_eq!(send(&front, "GET", id, "").await.0, 404);
    for (item, code) in [("lamp", 202), ("lamp", 202), ("piano", 422)] {
        assert_eq!(send(&front, "PUT", id, item).await.0, code);
    }
    assert_eq!(send(&front, "GET", id, "").await.1, "in progress: ship");
    assert_eq!(send(&front, "GET", id, "").await.1, "shipped: parcel 9");

    let refused = cluster.request_id();
    assert_eq!(send(&front, "PUT", refused, "piano").await.0, 202);
    assert_eq!(send(&front, "GET", refused, "").await.1, "refused: sold out");
    assert_eq!(send(&front, "PUT", Uuid::nil(), "lamp").await.0, 400);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_repeat_after_a_failed_start_stores_the_order() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    start_shop(&cluster).await?;
    let front = start_front(&cluster, "web", "web").await?;

    let id = cluster.request_id();
    cluster.store().set_latency(Duration::from_secs(2));
    assert_eq!(send(&front, "PUT", id, "lamp").await.0, 504);

    cluster.store().set_latency(Duration::ZERO);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(send(&front, "PUT", id, "lamp").await.0, 202);

    sleep(Duration::from_secs(60)).await;
    assert_eq!(send(&front, "GET", id, "").await.1, "shipped: parcel 9");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_the_same_identity_and_customer_find_an_order() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    start_shop(&cluster).await?;
    let front = start_front(&cluster, "web-1", "web").await?;
    let replica = start_front(&cluster, "web-2", "web").await?;
    let other = start_front(&cluster, "other", "other").await?;

    let [ann, bob, order] = [(); 3].map(|()| cluster.request_id());
    assert_eq!(send(&front, "PUT", request_id(ann, order), "lamp").await.0, 202);

    for (front, customer, code) in [(&replica, ann, 200), (&replica, bob, 404), (&other, ann, 404)] {
        assert_eq!(send(front, "GET", request_id(customer, order), "").await.0, code);
    }
    Ok(())
}

// ANCHOR: payout
#[rpc_trait]
trait Payouts {
    #[rpc(durable)]
    async fn pay_all(&self, ctx: Context, request_id: Uuid, due: BTreeMap<String, u64>)
    -> rpcnet::Result<()>;

    #[rpc(durable)]
    async fn pay(&self, ctx: Context, request_id: Uuid, account: String, cents: u64) -> rpcnet::Result<()>;
}

impl Payouts for Treasury {
    async fn pay_all(&self, ctx: Context, _id: Uuid, due: BTreeMap<String, u64>) -> rpcnet::Result<()> {
        // `self.payouts` is a client of this service.
        for (account, cents) in due {
            ctx.run_step(&format!("pay {account}"), |id| self.payouts.start().pay(id, account, cents))
                .await?;
        }
        Ok(())
    }

    async fn pay(&self, ctx: Context, _id: Uuid, account: String, cents: u64) -> rpcnet::Result<()> {
        Ok(ctx.run_step("transfer", |id| self.bank.transfer(id, &account, cents)).await?)
    }
}
// ANCHOR_END: payout

struct Treasury {
    payouts: PayoutsClient<AnyChannel>,
    bank: Bank,
}

/// Has the transfers by their idempotency keys.
#[derive(Clone, Default)]
struct Bank(Arc<Mutex<BTreeMap<Uuid, u64>>>);

impl Bank {
    async fn transfer(&self, key: Uuid, account: &str, cents: u64) -> rpcnet::Result<()> {
        if account == "broken" {
            return Err("the bank of this account does not respond".into());
        }

        self.0.lock().unwrap().insert(key, cents);
        Ok(())
    }
}

async fn wire_treasury(settings: AppBuilder, bank: Bank) -> rpcnet::Result<App> {
    let app = settings.bind().await?;
    let payouts = PayoutsClient::new(app.channel());
    Ok(app.service(PayoutsServer::new(Treasury { payouts, bank })))
}

#[tokio::test(start_paused = true)]
async fn a_broken_account_delays_only_its_own_transfer() -> rpcnet::Result<()> {
    let (cluster, bank) = (TestCluster::new(1), Bank::default());
    let store = cluster.store();
    store.interrupt_after_each_step();

    let app = cluster.app("treasury").store(&store).start(|settings| wire_treasury(settings, bank.clone()));
    let payouts = PayoutsClient::new(app.await?.client());

    let due = ["ann", "broken", "cid", "dan"].map(|account| (account.to_owned(), 500));
    payouts.pay_all(cluster.request_id(), due.into()).await?;

    sleep(Duration::from_secs(60)).await;
    assert_eq!(bank.0.lock().unwrap().values().sum::<u64>(), 1_500);
    assert_eq!(store.open_requests(), 1);
    Ok(())
}
