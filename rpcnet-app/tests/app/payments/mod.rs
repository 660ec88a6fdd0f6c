//! Keyed calls to apps with quotas, full tables, deployments and outages of their store.

mod rejections;
mod room;
mod shared_store;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{extract::ConnectInfo, http::Request};
use parking_lot::Mutex;
use rpcnet::{Executed, Reason, Status, layer::AuthorizeLayer, prelude::*};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};
use tower::Service as _;

use crate::support::{Warnings, assert_contains, discard_other_logs};

const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait]
trait Cards {
    /// Takes this time, and returns a receipt of 2 KB.
    async fn charge(&self, request_id: Uuid, seconds: u32) -> rpcnet::Result<String>;

    /// Panics, and refuses each rerun.
    #[rpc(on_unknown = "rerun")]
    async fn refund(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Bank {
    charges: Arc<Mutex<Vec<Uuid>>>,
    is_over_quota: Arc<AtomicBool>,
}

impl Cards for Bank {
    async fn charge(&self, request_id: Uuid, seconds: u32) -> rpcnet::Result<String> {
        self.charges.lock().push(request_id);
        sleep(seconds * SECOND).await;
        Ok("r".repeat(2000))
    }

    async fn refund(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        assert!(ctx.is_rerun(), "the first run crashes");
        Err(ctx.not_executed(rpcnet::AppError::msg("the ledger is unavailable")))
    }
}

impl Bank {
    fn quota(&self) -> AuthorizeLayer {
        let is_over_quota = Arc::clone(&self.is_over_quota);
        AuthorizeLayer::new(move |request| {
            match is_over_quota.load(Relaxed) && request.descriptor().is_some() {
                true => Err(Status::new(Reason::QuotaExceeded, Executed::No, "too many calls")
                    .with_retry_after(7 * SECOND)),
                false => Ok(()),
            }
        })
    }

    async fn wire(self, settings: AppBuilder) -> rpcnet::Result<App> {
        let quota = self.quota();
        Ok(settings
            .with_server(|server| server.layer_once(quota))
            .bind()
            .await?
            .service(CardsServer::new(self)))
    }

    async fn start(&self, app: TestAppBuilder) -> TestApp {
        app.start(|settings| Box::pin(self.clone().wire(settings))).await.unwrap()
    }

    fn charge_count(&self) -> usize {
        self.charges.lock().len()
    }
}

fn new_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}

fn id(number: u32) -> Uuid {
    Uuid::from_u128(u128::from(number) + 1)
}

async fn caller(cluster: &TestCluster, label: &str) -> CardsClient<ResilientClient> {
    CardsClient::new(cluster.app(label).connect().await.unwrap().client())
}

async fn gateway(cluster: &TestCluster) -> TestApp {
    let wire = |settings: AppBuilder| {
        let schema = rpcnet::schema::Schema::of::<CardsClient>();
        Box::pin(settings.with_http(|http| Ok(http.forwarded_services(schema))).join())
    };
    let gateway = cluster.app("gateway").start(wire).await.unwrap();
    cluster.converged().await;
    gateway
}

/// Returns the status, the headers and the body of the response.
async fn send(app: &TestApp, request: axum::http::request::Builder, body: &str) -> String {
    let request =
        request.header("host", "localhost").extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
    let request = request.header("content-type", "application/json").body(body.to_owned()).unwrap();
    let (head, body) = app.http().service().call(request).await.unwrap().into_parts();
    let body = axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.unwrap();
    format!("{} {:?} {}", head.status, head.headers, String::from_utf8_lossy(&body))
}

async fn charge_with_http(app: &TestApp, key: &str, is_retry: bool) -> String {
    let request = Request::post("/api/Cards/charge").header("idempotency-key", key);
    let request = if is_retry { request.header("rpcnet-retry-age-ms", "1") } else { request };
    send(app, request, r#"{"seconds": 0}"#).await
}

#[track_caller]
fn failure(result: Result<String, CallError>) -> (Reason, Executed) {
    let error = result.map(drop).unwrap_err();
    (error.reason().unwrap(), error.executed())
}
