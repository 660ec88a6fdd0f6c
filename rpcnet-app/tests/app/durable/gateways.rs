//! Orders whose first call came over HTTP, or from a gateway on behalf of a tenant. Their workers continue them as that caller.

use std::net::SocketAddr;

use axum::{extract::ConnectInfo, http::Request};
use rpcnet::{
    Identity,
    requests::{RequestState, id_of_key},
    schema::Schema,
};
use tower::Service as _;

use super::*;

const CHECKOUT: &str = "spiffe://test/workers/checkout";
const GATEWAY: &str = "spiffe://test/gateways/1";

/// The name and the token of each tenant, whose order has 5 or 6 cents.
const TENANTS: [(&str, &str); 2] = [("tenants/acme", "a"), ("tenants/globex", "g")];

/// Also has a client that may not order.
const TOKENS: [(&str, &str); 3] = [TENANTS[0], TENANTS[1], ("guests/eve", "e")];

/// Charges, ships, and returns the amount. It fails unless each run has the identity of the amount's tenant.
async fn tenant_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    let (tenant, _) = TENANTS[usize::from(cents != 5)];
    assert_eq!(ctx.identity().map(Identity::as_str), Some(tenant));

    plain_order(ctx, tiers, cents).await
}

impl Shop {
    /// Starts a shop whose warehouse is down, and whose backend accepts the steps of an authenticated checkout.
    async fn for_tenants() -> Self {
        let mut shop = Self::start().await;
        shop.set_warehouse_down(true);
        shop.backend.kill();

        let service = BackendServer::new(shop.services.clone());
        let wire = |settings: AppBuilder| async move {
            let app = settings.with_server(|server| server.allow_steps([CHECKOUT])).bind().await?;
            rpcnet::Result::<_>::Ok(app.service(service))
        };
        let backend = shop.cluster.app("secured-backend").identity("spiffe://test/workers/backend");
        let backend = backend.store(&shop.cluster.store()).start(|settings| Box::pin(wire(settings)));
        shop.backend = backend.await.unwrap();

        shop.deploy_for_tenants().await;
        shop
    }

    /// Kills the checkout, and starts one that accepts the tenants at its own HTTP port and from the gateway.
    async fn deploy_for_tenants(&mut self) {
        self.kill();

        let script = self.script(tenant_order);
        let wire = |settings: AppBuilder| async move {
            let settings = settings.with_server(|server| server.allow_on_behalf([GATEWAY]));
            let app = settings.with_http(|http| http.bearer_tokens(TOKENS)).bind().await?;

            let service = CheckoutServer::new(script(BackendClient::new(app.client())));
            let app = app.service(service).allow("Checkout/place", ["tenants/*"]);
            rpcnet::Result::<_>::Ok(
                app.allow("rpcnet/*", [OPERATOR]).allow("rpcnet/change_request", [OPERATOR]),
            )
        };
        let app = self.next_checkout().identity(CHECKOUT);

        self.checkouts.push(app.start(|settings| Box::pin(wire(settings))).await.unwrap());
        self.cluster.converged().await;
    }

    async fn start_gateway(&self) -> TestApp {
        let wire = |settings: AppBuilder| {
            let settings = settings.with_http(|http| {
                let http = http.forwarded_services(Schema::of::<CheckoutClient>());
                http.forward_identities().bearer_tokens(TOKENS)
            });
            Box::pin(settings.join())
        };

        let gateway = self.cluster.app("gateway").identity(GATEWAY).start(wire).await.unwrap();
        self.cluster.converged().await;
        gateway
    }

    /// Replaces the checkout, and checks that the new one finishes the orders of both tenants without a call.
    async fn assert_finishes_for_tenants(&mut self) {
        assert_eq!(self.store.open_requests(), 2);
        self.assert_books(&[5, 6], 0);
        self.deploy_for_tenants().await;

        self.set_warehouse_down(false);
        self.assert_finished_within(MINUTE + 5 * SECOND).await;
        self.assert_books(&[5, 6], 2);
    }
}

/// Places an order with the same key each time. Returns the status and the body of the response.
async fn post_order(app: &TestApp, token: Option<&str>, cents: u64) -> (u16, String) {
    let authorization = token.map(|token| format!("Bearer {token}"));
    let mut headers = vec![("idempotency-key", "order-1")];
    headers.extend(authorization.as_deref().map(|value| ("authorization", value)));

    post(app, "place", &headers, &format!(r#"{{"cents": {cents}}}"#)).await
}

async fn post(app: &TestApp, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let mut request = Request::post(format!("/api/Checkout/{path}"))
        .header("host", "localhost")
        .header("content-type", "application/json")
        .extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }

    let request = request.body(body.to_owned()).unwrap();
    let (head, body) = app.http().service().call(request).await.unwrap().into_parts();
    let body = axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.unwrap();
    (head.status.as_u16(), String::from_utf8(body.into()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn an_order_with_an_idempotency_key_continues_on_another_worker_and_its_key_gets_the_result() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(plain_order).await;

    let (status, body) = post_order(&shop.checkouts[0], None, 5).await;
    assert_eq!(status, 503, "{body}");
    assert_contains(body, &["StepIncomplete", "retry with the same `Idempotency-Key`"]);

    shop.deploy(plain_order).await;
    assert_eq!(post_order(&shop.checkouts[1], None, 6).await.0, 422);
    shop.assert_finishes().await;

    let runs = shop.runs();
    assert_eq!(post_order(&shop.checkouts[1], None, 5).await, (200, "5".to_owned()));
    assert_eq!(shop.runs(), runs);
}

#[tokio::test(start_paused = true)]
async fn the_orders_of_two_tenants_with_one_idempotency_key_continue_each_as_its_tenant() {
    let mut shop = Shop::for_tenants().await;
    let gateway = shop.start_gateway().await;

    for (port, token, cents) in [(&gateway, "a", 5), (&shop.checkouts[0], "g", 6)] {
        assert_contains(
            post_order(port, Some(token), cents).await.1,
            &["StepIncomplete", "retry with the same `Idempotency-Key`"],
        );
    }
    shop.assert_finishes_for_tenants().await;

    let runs = shop.runs();
    for port in [&gateway, &shop.checkouts[1]] {
        assert_eq!(post_order(port, Some("a"), 5).await, (200, "5".to_owned()));
        assert_eq!(post_order(port, Some("g"), 6).await, (200, "6".to_owned()));
    }
    assert_eq!(shop.runs(), runs);
}

#[tokio::test(start_paused = true)]
async fn the_orders_on_behalf_of_two_tenants_with_one_request_id_continue_each_as_its_tenant() {
    let mut shop = Shop::for_tenants().await;

    let gateway = shop.start_gateway().await;
    let place = async |tenant, cents| {
        let options = CallOptions::new().on_behalf_of(&Identity::new(tenant));
        CheckoutClient::new(gateway.client()).with(options).place(ID, cents).await
    };

    for ((tenant, _), cents) in TENANTS.into_iter().zip([5, 6]) {
        assert_contains(place(tenant, cents).await.unwrap_err(), &["the workers continue this request"]);
    }
    shop.assert_finishes_for_tenants().await;

    let runs = shop.runs();
    for ((tenant, _), cents) in TENANTS.into_iter().zip([5, 6]) {
        assert_eq!(place(tenant, cents).await.unwrap(), cents);
    }
    assert_eq!(shop.runs(), runs);
}

/// Returns the headers with which the first tenant names an order.
fn order_of_acme(key: &str) -> [(&str, &str); 2] {
    [("authorization", "Bearer a"), ("idempotency-key", key)]
}

#[tokio::test(start_paused = true)]
async fn an_operator_finds_and_cancels_an_order_by_the_key_of_an_authenticated_client() {
    let shop = Shop::for_tenants().await;
    let (gateway, requests) = (shop.start_gateway().await, shop.requests_as(OPERATOR).await);
    let uuid = ID.to_string();

    for (port, path, key, status) in [
        (&gateway, "place", "order-1", 503),
        (&gateway, "place/start", "order-2", 202),
        (&shop.checkouts[0], "place", "order-3", 503),
        (&shop.checkouts[0], "place/start", &uuid, 202),
    ] {
        let (headers, id) = (order_of_acme(key), id_of_key(key));
        assert_eq!(post(port, path, &headers, "[5]").await.0, status);
        assert_ne!(requests.show(id).await.unwrap().unwrap().state, RequestState::Cancelled);

        requests.cancel(id).await.unwrap();
        assert_eq!(
            post(port, "place/status", &headers, "").await,
            (200, r#"{"state":"cancelled"}"#.to_owned())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn start_and_status_have_the_access_rule_of_their_method() {
    let shop = Shop::for_tenants().await;
    let headers = [("authorization", "Bearer e"), ("idempotency-key", "order-1")];

    for port in [&shop.start_gateway().await, &shop.checkouts[0]] {
        for (path, body) in [("place/start", "[5]"), ("place/status", "")] {
            let (status, body) = post(port, path, &headers, body).await;
            assert_eq!(status, 403, "{body}");
        }
    }
    assert_eq!((shop.runs(), shop.store.open_requests()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_status_waits_beyond_the_default_timeout_but_not_beyond_that_of_its_client() {
    let shop = Shop::for_tenants().await;
    let (gateway, order) = (shop.start_gateway().await, order_of_acme("order-1"));
    let (open, minute) = ((200, r#"{"state":"open","step":"ship"}"#.to_owned()), r#"{"wait_ms": 60000}"#);
    assert_eq!(post(&gateway, "place/start", &order, "[5]").await.0, 202);

    for port in [&gateway, &shop.checkouts[0]] {
        let started_at = Instant::now();
        assert_eq!(post(port, "place/status", &order, minute).await, open);
        assert_eq!(started_at.elapsed().as_secs(), 60);

        for timeout in ["100", "600", "5000"] {
            let headers = [order[0], order[1], ("rpcnet-timeout-ms", timeout)];
            assert_eq!(post(port, "place/status", &headers, minute).await, open, "{timeout} ms");
        }
    }

    shop.set_warehouse_down(false);
    let (_, body) = post(&gateway, "place/status", &order, r#"{"wait_ms": 600000}"#).await;
    assert_eq!(body, r#"{"state":"succeeded","result":5}"#);
}
