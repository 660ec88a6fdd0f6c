//! Orders of a durable method, which the workers finish without their caller.

mod backlog;
mod callers;
mod calls;
mod changed_steps;
mod changes;
mod commits;
mod costs;
mod errors;
mod gateways;
mod limits;
mod operator;
mod outages;
mod parallel;
mod start;
mod steps;
mod undo;
mod visibility;

use std::{fmt::Display, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{
    Code, Reason, Service,
    prelude::*,
    requests::{Obstacle, RequestsClient, StepState},
    transport::BoxFuture,
};
use rpcnet_app::{AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Warnings, assert_contains, discard_other_logs};

const ID: Uuid = Uuid::from_u128(7);
const OTHER_ID: Uuid = Uuid::from_u128(8);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The amount that the bank declines.
const DECLINED: u64 = 0;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum ShopError {
    Declined,
    Unavailable(String),
}

impl Display for ShopError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl<E: Display> From<StepError<E>> for ShopError {
    fn from(error: StepError<E>) -> Self {
        Self::Unavailable(error.to_string())
    }
}

type Outcome = Result<u64, ShopError>;

#[rpc_trait]
trait Backend {
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid) -> Result<(), ShopError>;
    async fn refund(&self, request_id: Uuid) -> Result<(), ShopError>;
    #[rpc(keyed, on_unknown = "rerun")]
    async fn tip(&self, cents: u64) -> Result<u64, ShopError>;
    #[rpc(read)]
    async fn check_express(&self) -> Result<(), ShopError>;
    #[rpc(read)]
    async fn stock(&self, ctx: Context) -> Result<u64, ShopError>;
}

#[derive(Default)]
struct Books {
    charges: Vec<u64>,
    parcels: usize,
    refunds: usize,
    is_warehouse_down: bool,
    /// The start of each run of checkout.
    runs: Vec<Instant>,
}

#[derive(Clone, Default)]
struct Services(Arc<Mutex<Books>>);

impl Backend for Services {
    async fn charge(&self, _: Uuid, cents: u64) -> Outcome {
        if cents == DECLINED {
            return Err(ShopError::Declined);
        }
        self.0.lock().charges.push(cents);
        Ok(cents)
    }

    async fn ship(&self, ctx: Context, _: Uuid) -> Result<(), ShopError> {
        self.stock(ctx).await?;
        self.0.lock().parcels += 1;
        Ok(())
    }

    async fn refund(&self, _: Uuid) -> Result<(), ShopError> {
        self.0.lock().refunds += 1;
        Ok(())
    }

    async fn tip(&self, cents: u64) -> Outcome {
        self.charge(ID, cents).await
    }

    async fn check_express(&self) -> Result<(), ShopError> {
        if self.0.lock().is_warehouse_down { Err(ShopError::Declined) } else { Ok(()) }
    }

    async fn stock(&self, ctx: Context) -> Outcome {
        if self.0.lock().is_warehouse_down {
            return Err(ctx.not_executed(ShopError::Unavailable("the warehouse is down".into())));
        }
        Ok(3)
    }
}

type Tiers = BackendClient<ResilientClient>;

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
}

struct Script(Box<dyn Fn(Context, u64) -> BoxFuture<'static, Outcome> + Send + Sync>);

impl Checkout for Script {
    async fn place(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
        self.0(ctx, cents).await
    }
}

async fn plain_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    let charged = ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(charged)
}

async fn provider_is_down() -> Outcome {
    Err(ShopError::Unavailable("the provider is down".into()))
}

struct Shop {
    cluster: TestCluster,
    services: Services,
    /// The store of checkout. The backend has another one.
    store: TestStore,
    checkouts: Vec<TestApp>,
    client: ResilientClient,
    backend: TestApp,
    /// The identity of the next checkout.
    identity: Option<&'static str>,
}

impl Shop {
    async fn start() -> Self {
        discard_other_logs();
        let cluster = TestCluster::new(1);
        let services = Services::default();

        let service = BackendServer::new(services.clone());
        let backend = start_app(cluster.app("backend").store(&cluster.store()), |_| service).await;
        let web = cluster.app("web").start(|settings| Box::pin(settings.join())).await.unwrap();

        // The windows are short, so that the outages of the tests can exceed them.
        let store = TestStore::new("checkout");
        store.set_window(5 * MINUTE);
        cluster.store().set_window(5 * MINUTE);

        Self {
            cluster,
            services,
            store,
            checkouts: Vec::new(),
            client: web.client(),
            backend,
            identity: None,
        }
    }

    /// Starts a shop whose warehouse is down, and places an order that stays open.
    async fn with_open_order() -> Self {
        let mut shop = Self::start().await;
        shop.set_warehouse_down(true);
        shop.deploy(plain_order).await;

        shop.assert_continued(5).await;
        shop
    }

    /// Kills the checkout, and starts one with this handler.
    async fn deploy<F>(&mut self, handler: impl Fn(Context, Tiers, u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.kill();
        self.add_checkout(handler).await;
    }

    async fn add_checkout<F>(&mut self, handler: impl Fn(Context, Tiers, u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let script = self.script(handler);
        self.add_service(|tiers| CheckoutServer::new(script(tiers))).await;
    }

    fn script<F, H>(&self, handler: H) -> Box<dyn FnOnce(Tiers) -> Script + Send>
    where
        F: Future<Output = Outcome> + Send + 'static,
        H: Fn(Context, Tiers, u64) -> F + Send + Sync + 'static,
    {
        let services = self.services.clone();
        Box::new(|tiers| {
            Script(Box::new(move |ctx, cents| {
                services.0.lock().runs.push(Instant::now());
                Box::pin(handler(ctx, tiers.clone(), cents))
            }))
        })
    }

    async fn add_service<S: Service>(&mut self, service: impl FnOnce(Tiers) -> S + Send + 'static) {
        let checkout = match self.identity {
            Some(identity) => start_as(identity, self.next_checkout(), service).await,
            None => start_app(self.next_checkout(), service).await,
        };
        self.checkouts.push(checkout);
        self.cluster.converged().await;
    }

    fn next_checkout(&self) -> TestAppBuilder {
        self.cluster.app(&format!("checkout-{}", self.checkouts.len())).store(&self.store)
    }

    fn kill(&self) {
        self.checkouts.iter().for_each(TestApp::kill);
    }

    fn set_warehouse_down(&self, is_down: bool) {
        self.services.0.lock().is_warehouse_down = is_down;
    }

    fn runs(&self) -> usize {
        self.services.0.lock().runs.len()
    }

    async fn place(&self, cents: u64) -> Result<u64, CallError<ShopError>> {
        CheckoutClient::new(self.client.clone()).place(ID, cents).await
    }

    /// Places the order, and returns the message with which it stays open.
    async fn assert_continued(&self, cents: u64) -> String {
        let error = self.place(cents).await.unwrap_err();

        assert_eq!(error.reason(), Some(Reason::StepIncomplete), "{error}");
        assert_contains(error.to_string(), &["the workers continue this request"]);
        assert_eq!(self.store.open_requests(), 1);
        error.to_string()
    }

    /// Places the order, and leaves after its charge.
    async fn place_and_leave(&self) {
        tokio::time::timeout(SECOND / 2, self.place(5)).await.unwrap_err();
        self.assert_books(&[5], 0);
    }

    async fn assert_declined(&self, cents: u64) {
        for _ in 0..2 {
            assert!(matches!(self.place(cents).await, Err(CallError::App(ShopError::Declined))));
        }
        assert_eq!(self.store.open_requests(), 0);
    }

    /// Lets the workers run the order of 5 cents, and checks that it then needs other code or an operator. Returns its error.
    async fn assert_waits(&self, parts: &[&str]) -> String {
        sleep(2 * MINUTE).await;
        let error = self.place(5).await.unwrap_err();

        assert_contains(&error, parts);
        assert_eq!(
            (error.code(), self.store.open_requests()),
            (Some(Code::FailedPrecondition), 1),
            "{error}"
        );
        error.to_string()
    }

    /// Waits without a call until no request is open.
    async fn assert_finished_within(&self, time: Duration) {
        let deadline = Instant::now() + time;
        while self.store.open_requests() > 0 {
            assert!(Instant::now() < deadline, "{} requests are open", self.store.open_requests());
            sleep(SECOND / 10).await;
        }
    }

    #[track_caller]
    fn assert_books(&self, charges: &[u64], parcels: usize) {
        let books = self.services.0.lock();
        assert_eq!((&*books.charges, books.parcels), (charges, parcels));
    }

    /// Ends the outage of the warehouse, and checks that the workers finish the order of 5 cents.
    async fn assert_finishes(&self) {
        self.set_warehouse_down(false);
        self.assert_finished_within(MINUTE + 5 * SECOND).await;
        self.assert_books(&[5], 1);
    }
}

async fn start_app<S: Service>(
    app: TestAppBuilder,
    service: impl FnOnce(Tiers) -> S + Send + 'static,
) -> TestApp {
    let wire = |settings: AppBuilder| async move {
        let app = settings.bind().await?;
        let service = service(BackendClient::new(app.client()));
        rpcnet::Result::<_>::Ok(app.service(service))
    };
    app.start(|settings| Box::pin(wire(settings))).await.unwrap()
}

const OPERATOR: &str = "spiffe://shop/ops";
const MONITOR: &str = "spiffe://shop/monitor";
const CUSTOMER: &str = "spiffe://shop/web";
const WORKER: &str = "spiffe://shop/worker";
const REPLICA: &str = "spiffe://shop/replica";

type Requests = RequestsClient<ResilientClient>;

/// A shop whose apps have identities.
impl Shop {
    async fn secured() -> Self {
        discard_other_logs();
        let (cluster, services) = (TestCluster::new(1), Services::default());

        let service = BackendServer::new(services.clone());
        let backend = start_secured(cluster.app("backend").store(&cluster.store()), |_| service).await;
        let web =
            cluster.app("web").identity(CUSTOMER).start(|settings| Box::pin(settings.join())).await.unwrap();

        let store = TestStore::new("checkout");
        Self {
            cluster,
            services,
            store,
            checkouts: Vec::new(),
            client: web.client(),
            backend,
            identity: Some(WORKER),
        }
    }

    /// Starts a shop whose order of 5 cents waits for the warehouse.
    async fn secured_with_open_order() -> (Self, Requests) {
        let mut shop = Self::secured().await;
        shop.set_warehouse_down(true);
        shop.deploy(plain_order).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        (shop, requests)
    }

    async fn client_as(&self, identity: &str) -> ResilientClient {
        let label = identity.rsplit('/').next().unwrap();
        let app = self
            .cluster
            .app(label)
            .identity(identity)
            .start(|settings| Box::pin(settings.join()))
            .await
            .unwrap();
        self.cluster.converged().await;
        app.client()
    }

    async fn requests_as(&self, identity: &str) -> Requests {
        RequestsClient::new(self.client_as(identity).await, "Checkout")
    }
}

async fn start_secured<S: Service>(
    app: TestAppBuilder,
    service: impl FnOnce(Tiers) -> S + Send + 'static,
) -> TestApp {
    start_as(WORKER, app, service).await
}

async fn start_as<S: Service>(
    identity: &str,
    app: TestAppBuilder,
    service: impl FnOnce(Tiers) -> S + Send + 'static,
) -> TestApp {
    let wire = |settings: AppBuilder| async move {
        let app = settings.with_server(|server| server.allow_steps([WORKER, REPLICA])).bind().await?;
        let service = service(BackendClient::new(app.client()));

        let app = app.service(service).allow("*", ["spiffe://shop/*"]);
        rpcnet::Result::<_>::Ok(
            app.allow("rpcnet/*", [OPERATOR, MONITOR]).allow("rpcnet/change_request", [OPERATOR]),
        )
    };
    app.identity(identity).start(|settings| Box::pin(wire(settings))).await.unwrap()
}

/// Returns the client of a checkout in this process, for tests in which the gossip of a cluster would take most of the time.
fn local_checkout<F>(
    store: impl rpcnet::store::RecordStore,
    handler: impl Fn(Context, u64) -> F + Send + Sync + 'static,
) -> CheckoutClient<rpcnet::InProcessChannel>
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let script = Script(Box::new(move |ctx, cents| Box::pin(handler(ctx, cents))));
    CheckoutClient::new(
        Server::builder().service(CheckoutServer::new(script)).store(store).in_process().unwrap(),
    )
}
