//! A checkout that undoes a cancelled order, and a web front that cancels it.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::delete,
};
use rpcnet::{
    Code, RequestStatus,
    requests::{RequestState, RequestsClient, UndoState},
};
use rpcnet_app::prelude::*;
use tokio::time::sleep;

use crate::status::send;

#[rpc_trait]
trait Partners {
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    async fn refund(&self, request_id: Uuid, charge: u64) -> rpcnet::Result<()>;
    #[rpc(on_unknown = "rerun")]
    async fn confirm(&self, request_id: Uuid, charge: u64) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<String>;
    async fn recall(&self, request_id: Uuid, parcel: String) -> rpcnet::Result<()>;
}

/// Lists the effects of all orders. Each one takes 1 s.
#[derive(Clone, Default)]
struct Ledger {
    effects: Arc<Mutex<Vec<&'static str>>>,
    is_shipping_down: bool,
    has_no_shipping_worker: bool,
    has_parcel_left: bool,
    /// Whether the provider's response to the first charge is lost.
    loses_response: bool,
}

impl Ledger {
    async fn add(&self, effect: &'static str) {
        sleep(Duration::from_secs(1)).await;
        self.effects.lock().unwrap().push(effect);
    }

    fn effects(&self) -> Vec<&'static str> {
        self.effects.lock().unwrap().clone()
    }
}

impl Partners for Ledger {
    async fn charge(&self, _request_id: Uuid, _cents: u64) -> rpcnet::Result<u64> {
        if self.effects().is_empty() {
            self.add("charge").await;
            if self.loses_response {
                return Err("the provider has timed out".into());
            }
        } else {
            assert!(self.loses_response, "the card is charged twice");
        }
        Ok(17)
    }

    async fn refund(&self, _request_id: Uuid, _charge: u64) -> rpcnet::Result<()> {
        self.add("refund").await;
        Ok(())
    }

    async fn confirm(&self, _request_id: Uuid, _charge: u64) -> rpcnet::Result<()> {
        self.add("mail").await;
        Ok(())
    }
}

impl Shipping for Ledger {
    async fn ship(&self, ctx: Context, _request_id: Uuid, _cents: u64) -> rpcnet::Result<String> {
        if self.is_shipping_down {
            return Err(ctx.not_executed(AppError::msg("the carrier is down")));
        }

        self.add("ship").await;
        Ok("parcel 9".to_owned())
    }

    async fn recall(&self, _request_id: Uuid, _parcel: String) -> rpcnet::Result<()> {
        if self.has_parcel_left {
            return Err("the parcel has left".into());
        }

        self.add("recall").await;
        Ok(())
    }
}

struct Till {
    payment: PartnersClient<AnyChannel>,
    mail: PartnersClient<AnyChannel>,
    shipping: ShippingClient<AnyChannel>,
}

// ANCHOR: handler
#[rpc_trait]
trait Checkout {
    #[rpc(durable, undo)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<String>;
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, cents: u64) -> rpcnet::Result<String> {
        // The second `?` passes on a refusal. The order then stays open until it is cancelled.
        let charge = ctx.run_call("charge", |id| self.payment.charge(id, cents)).await??;
        ctx.run_call("mail", |id| self.mail.confirm(id, charge)).await??;
        ctx.run_call("ship", |id| self.shipping.ship(id, cents)).await?
    }

    async fn undo_place(&self, ctx: Context, _request_id: Uuid, _cents: u64) -> rpcnet::Result<()> {
        let charge = ctx.step_value::<u64>("charge")?;
        let parcel = ctx.step_value::<String>("ship")?;
        ctx.keep_steps(["mail"]);

        if let Some(parcel) = parcel {
            let recalled = ctx.run_call("recall", |id| self.shipping.recall(id, parcel)).await?;
            recalled.map_err(|refusal| ctx.final_error(refusal))?;
        }
        if let Some(charge) = charge {
            ctx.run_step("refund", |id| self.payment.refund(id, charge)).await?;
        }
        Ok(())
    }
}
// ANCHOR_END: handler

async fn wire(settings: AppBuilder, ledger: Ledger) -> rpcnet::Result<App> {
    let app =
        settings.with_server(|server| server.allow_steps(["spiffe://prod/workers/shop"])).bind().await?;

    let client = || PartnersClient::new(app.channel());
    let till = Till { payment: client(), mail: client(), shipping: ShippingClient::new(app.channel()) };

    // ANCHOR: right
    let app = app
        .service(CheckoutServer::new(till))
        .allow("Checkout/*", ["spiffe://prod/clients/web"])
        .allow("rpcnet/feed", ["spiffe://prod/clients/*"]) // the list of workers
        .allow("rpcnet/requests", ["spiffe://prod/clients/web"]) // `show`
        .allow("rpcnet/change_request", ["spiffe://prod/clients/web"]); // `cancel`
    // ANCHOR_END: right

    let app =
        app.service(PartnersServer::new(ledger.clone())).allow("Partners/*", ["spiffe://prod/workers/shop"]);
    if ledger.has_no_shipping_worker {
        return Ok(app);
    }
    Ok(app.service(ShippingServer::new(ledger)).allow("Shipping/*", ["spiffe://prod/workers/shop"]))
}

// ANCHOR: front
/// `channel` is `app.channel()`.
fn router(channel: AnyChannel) -> Router {
    Router::new()
        .route("/orders/{id}", delete(cancel))
        .with_state(RequestsClient::new(channel, "Checkout/place"))
}

async fn cancel(State(orders): State<RequestsClient<AnyChannel>>, Path(id): Path<Uuid>) -> StatusCode {
    match orders.cancel(id).await {
        Ok(_) => StatusCode::ACCEPTED,
        Err(error) if error.code() == Some(Code::NotFound) => StatusCode::CONFLICT,
        Err(error) => {
            tracing::warn!(%id, %error, "cannot cancel an order");
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}
// ANCHOR_END: front

/// Starts the shop, and returns the app of its front.
async fn start_shop(cluster: &TestCluster, ledger: &Ledger) -> rpcnet::Result<TestApp> {
    let shop = cluster.app("shop").identity("spiffe://prod/workers/shop").store(&cluster.store());
    shop.start(|settings| wire(settings, ledger.clone())).await?;

    cluster.app("web").identity("spiffe://prod/clients/web").connect().await
}

// ANCHOR: test
#[tokio::test(start_paused = true)]
async fn a_cancel_during_each_step_undoes_the_order() -> rpcnet::Result<()> {
    for (cancel_after_ms, effects) in [
        (500, &["charge", "refund"][..]),
        (1_500, &["charge", "mail", "refund"]),
        (2_500, &["charge", "mail", "ship", "recall", "refund"]),
    ] {
        let (cluster, ledger) = (TestCluster::new(1), Ledger::default());
        cluster.store().interrupt_after_each_step();

        let web = start_shop(&cluster, &ledger).await?;
        let (checkout, id) = (CheckoutClient::new(web.client()), cluster.request_id());
        checkout.start().place(id, 500).await?;

        sleep(Duration::from_millis(cancel_after_ms)).await;
        RequestsClient::new(web.client(), "Checkout").cancel(id).await?;
        assert!(matches!(checkout.status().place(id).await?, RequestStatus::Cancelled));

        sleep(Duration::from_secs(60)).await;
        assert_eq!(cluster.store().open_requests(), 0);
        assert_eq!(ledger.effects(), effects);
    }
    Ok(())
}
// ANCHOR_END: test

#[tokio::test(start_paused = true)]
async fn the_front_cancels_an_order_that_waits_for_shipping() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger { is_shipping_down: true, ..Ledger::default() });
    let web = start_shop(&cluster, &ledger).await?;
    let other = cluster.app("other").identity("spiffe://prod/clients/other").connect().await?;

    let id = cluster.request_id();
    CheckoutClient::new(web.client()).start().place(id, 500).await?;

    sleep(Duration::from_millis(2_500)).await;

    let denied = RequestsClient::new(other.client(), "Checkout").cancel(id).await.unwrap_err();
    assert_eq!(denied.reason(), Some(Reason::PermissionDenied));

    let front = router(AnyChannel::new(web.client()));
    for _ in 0..2 {
        assert_eq!(send(&front, "DELETE", id, "").await.0, 202);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(ledger.effects(), ["charge", "mail", "refund"]);
    }

    let order = RequestsClient::new(web.client(), "Checkout").show(id).await?.unwrap();
    assert_eq!(order.undo, Some(UndoState::Done));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_shipping_delays_no_refund() -> rpcnet::Result<()> {
    let times = (0..8).map(|number| 2_500 + number * 1_437).chain([10_010]);

    for (cancel_after_ms, has_no_worker) in times.flat_map(|time| [(time, false), (time, true)]) {
        let ledger =
            Ledger { is_shipping_down: true, has_no_shipping_worker: has_no_worker, ..Ledger::default() };
        let cluster = TestCluster::new(1);
        let (web, id) = (start_shop(&cluster, &ledger).await?, cluster.request_id());

        CheckoutClient::new(web.client()).start().place(id, 500).await?;
        sleep(Duration::from_millis(cancel_after_ms)).await;
        RequestsClient::new(web.client(), "Checkout").cancel(id).await?;

        sleep(Duration::from_secs(15)).await;
        assert_eq!(ledger.effects(), ["charge", "mail", "refund"], "{cancel_after_ms} ms, {has_no_worker}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_charge_whose_provider_has_timed_out_is_refunded() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger { loses_response: true, ..Ledger::default() });
    let (web, id) = (start_shop(&cluster, &ledger).await?, cluster.request_id());

    CheckoutClient::new(web.client()).start().place(id, 500).await?;
    sleep(Duration::from_millis(500)).await;
    RequestsClient::new(web.client(), "Checkout").cancel(id).await?;

    sleep(Duration::from_secs(60)).await;
    assert_eq!(ledger.effects(), ["charge", "refund"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_front_cannot_cancel_a_finished_or_unknown_order() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger::default());
    let web = start_shop(&cluster, &ledger).await?;

    let finished = cluster.request_id();
    CheckoutClient::new(web.client()).place(finished, 500).await?;

    for id in [finished, cluster.request_id()] {
        assert_eq!(send(&router(AnyChannel::new(web.client())), "DELETE", id, "").await.0, 409);
    }
    sleep(Duration::from_secs(60)).await;
    assert_eq!(ledger.effects(), ["charge", "mail", "ship"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_order_whose_parcel_has_left_is_held_without_a_refund() -> rpcnet::Result<()> {
    let (cluster, ledger) = (TestCluster::new(1), Ledger { has_parcel_left: true, ..Ledger::default() });
    let web = start_shop(&cluster, &ledger).await?;
    let (orders, id) = (RequestsClient::new(web.client(), "Checkout"), cluster.request_id());

    CheckoutClient::new(web.client()).start().place(id, 500).await?;
    sleep(Duration::from_millis(2_500)).await;
    orders.cancel(id).await?;

    sleep(Duration::from_secs(60)).await;
    assert_eq!(orders.show(id).await?.unwrap().state, RequestState::Held);

    orders.cancel_without_undo(id).await?;
    assert_eq!(cluster.store().open_requests(), 0);
    assert_eq!(ledger.effects(), ["charge", "mail", "ship"]);
    Ok(())
}
