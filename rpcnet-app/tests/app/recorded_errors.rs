//! A keyed method records only the errors that it has decided.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{extract::ConnectInfo, http::Request};
use rpcnet::{AnyChannel, Channel, Executed, Reason, prelude::*};
use rpcnet_app::{AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tower::Service as _;

const SECOND: Duration = Duration::from_secs(1);
const ID: Uuid = Uuid::from_u128(7);

#[rpc_trait]
trait Cards {
    #[rpc(timeout = "1s")]
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<u32>;
}

/// Charges at once. While it is slow, it responds after the timeout.
#[derive(Clone, Default)]
struct Bank {
    charges: Arc<AtomicU32>,
    is_slow: Arc<AtomicBool>,
}

impl Cards for Bank {
    async fn charge(&self, _: Uuid) -> rpcnet::Result<u32> {
        let number = self.charges.fetch_add(1, Relaxed) + 1;
        if self.is_slow.load(Relaxed) {
            sleep(2 * SECOND).await;
        }
        Ok(number)
    }
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum OrderError {
    #[error("the payment has failed: {0}")]
    Payment(String),
}

impl From<CallError> for OrderError {
    fn from(error: CallError) -> Self {
        Self::Payment(error.to_string())
    }
}

#[rpc_trait]
trait Checkout {
    async fn order(&self, request_id: Uuid) -> rpcnet::Result<u32>;
    async fn typed_order(&self, request_id: Uuid) -> Result<u32, OrderError>;
    async fn hasty_order(&self, request_id: Uuid) -> rpcnet::Result<u32>;

    #[rpc(on_unknown = "rerun")]
    async fn rerun_order(&self, request_id: Uuid) -> rpcnet::Result<u32>;
    #[rpc(on_unknown = "rerun")]
    async fn typed_rerun_order(&self, request_id: Uuid) -> Result<u32, OrderError>;
}

#[derive(Clone)]
struct Till {
    cards: CardsClient<ResilientClient>,
    runs: Arc<AtomicU32>,
}

impl Till {
    async fn charge(&self, request_id: Uuid) -> Result<u32, CallError> {
        self.runs.fetch_add(1, Relaxed);
        self.cards.charge(request_id).await
    }
}

impl Checkout for Till {
    async fn order(&self, request_id: Uuid) -> rpcnet::Result<u32> {
        Ok(self.charge(request_id).await?)
    }

    async fn typed_order(&self, request_id: Uuid) -> Result<u32, OrderError> {
        Ok(self.charge(request_id).await?)
    }

    async fn hasty_order(&self, request_id: Uuid) -> rpcnet::Result<u32> {
        Ok(timeout(SECOND / 2, self.charge(request_id)).await??)
    }

    async fn rerun_order(&self, request_id: Uuid) -> rpcnet::Result<u32> {
        Ok(self.charge(request_id).await?)
    }

    async fn typed_rerun_order(&self, request_id: Uuid) -> Result<u32, OrderError> {
        Ok(self.charge(request_id).await?)
    }
}

#[derive(Debug, Clone, Copy)]
enum Path {
    Cluster,
    ClusterWithStore,
    Channel,
    InProcess,
    Http,
}

impl Path {
    /// A mounted HTTP port replaces the cause of an error with a trace id.
    fn shown_cause(self, cause: &str) -> &str {
        if matches!(self, Self::Http) { "trace id" } else { cause }
    }
}

const PATHS: [Path; 5] = [Path::Cluster, Path::ClusterWithStore, Path::Channel, Path::InProcess, Path::Http];

/// The error of an order, on any path.
#[derive(Debug)]
struct Failure {
    executed: Executed,
    is_outcome_unknown: bool,
    text: String,
}

impl<E: std::fmt::Display> From<CallError<E>> for Failure {
    fn from(error: CallError<E>) -> Self {
        let is_outcome_unknown = error.reason() == Some(Reason::OutcomeUnknown);
        Self { executed: error.executed(), is_outcome_unknown, text: error.to_string() }
    }
}

/// Two checkout workers, and their client. The bank has no worker at first.
struct TestShop {
    cluster: TestCluster,
    bank: Bank,
    runs: Arc<AtomicU32>,
    workers: Vec<TestApp>,
    /// `None` for HTTP.
    client: Option<CheckoutClient<AnyChannel>>,
}

impl TestShop {
    async fn start(path: Path) -> Self {
        let (cluster, store) = (TestCluster::new(1), TestStore::new("checkout"));
        let caller = cluster.app("caller").start(|settings| Box::pin(settings.join())).await.unwrap();
        let till = Till { cards: CardsClient::new(caller.client()), runs: Arc::default() };

        let mut workers = Vec::new();
        for label in ["checkout-1", "checkout-2"] {
            let app = cluster.app(label);
            let app = if matches!(path, Path::ClusterWithStore) { app.store(&store) } else { app };

            let service = CheckoutServer::new(till.clone());
            let wire = |settings: AppBuilder| async {
                rpcnet::Result::<_>::Ok(settings.bind().await?.service(service))
            };
            workers.push(app.start(wire).await.unwrap());
        }
        cluster.converged().await;

        let channel = Channel::builder(workers[0].rpc_addr()).transport(cluster.network().host(caller.ip()));
        let in_process = Server::builder().service(CheckoutServer::new(till.clone())).in_process().unwrap();
        let channel = match path {
            Path::Cluster | Path::ClusterWithStore => Some(AnyChannel::new(caller.client())),
            Path::Channel => Some(AnyChannel::new(channel.connect_lazy())),
            Path::InProcess => Some(AnyChannel::new(in_process)),
            Path::Http => None,
        };
        Self {
            cluster,
            bank: Bank::default(),
            runs: till.runs,
            workers,
            client: channel.map(CheckoutClient::new),
        }
    }

    async fn start_bank(&self) -> TestApp {
        let service = CardsServer::new(self.bank.clone());
        let wire =
            |settings: AppBuilder| async { rpcnet::Result::<_>::Ok(settings.bind().await?.service(service)) };

        let bank = self.cluster.app("bank").start(wire).await.unwrap();
        self.cluster.converged().await;
        bank
    }

    async fn call(&self, method: &str) -> Result<u32, Failure> {
        let Some(client) = &self.client else { return self.post(method).await };

        Ok(match method {
            "order" => client.order(ID).await?,
            "typed_order" => client.typed_order(ID).await?,
            "hasty_order" => client.hasty_order(ID).await?,
            "rerun_order" => client.rerun_order(ID).await?,
            _ => client.typed_rerun_order(ID).await?,
        })
    }

    async fn post(&self, method: &str) -> Result<u32, Failure> {
        let request = Request::post(format!("/api/Checkout/{method}"))
            .header("host", "localhost")
            .header("content-type", "application/json")
            .header("idempotency-key", "order-7")
            .extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
        let response = self.workers[0].http().service().call(request.body("{}".to_owned()).unwrap()).await;

        let (head, body) = response.unwrap().into_parts();
        let body = axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.unwrap();
        let text = String::from_utf8_lossy(&body).into_owned();
        if head.status.is_success() {
            return Ok(text.trim().parse().unwrap());
        }

        let executed = match head.headers["rpcnet-executed"].to_str().unwrap() {
            "no" => Executed::No,
            "yes" => Executed::Yes,
            _ => Executed::Unknown,
        };
        Err(Failure { executed, is_outcome_unknown: text.contains(r#""reason":"OutcomeUnknown""#), text })
    }

    /// Returns the numbers of runs and of charges.
    fn counts(&self) -> (u32, u32) {
        (self.runs.load(Relaxed), self.bank.charges.load(Relaxed))
    }
}

#[track_caller]
fn assert_unknown(failure: &Failure, case: impl std::fmt::Debug) {
    assert!(failure.is_outcome_unknown && failure.executed == Executed::Unknown, "{case:?}: {failure:?}");
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_nested_charge_is_an_unknown_outcome_for_each_caller() {
    for path in PATHS {
        for method in ["order", "typed_order", "hasty_order"] {
            let shop = TestShop::start(path).await;
            let _bank = shop.start_bank().await;
            shop.bank.is_slow.store(true, Relaxed);

            let first = shop.call(method).await.unwrap_err();
            assert_unknown(&first, (path, method));
            assert!(first.text.contains(path.shown_cause("deadline")), "{first:?}");

            sleep(5 * SECOND).await;
            assert_unknown(&shop.call(method).await.unwrap_err(), (path, method));
            assert_eq!(shop.counts(), (1, 1), "{path:?}, {method}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_gets_the_receipt_of_a_nested_charge_that_has_timed_out() {
    for path in PATHS {
        for method in ["rerun_order", "typed_rerun_order"] {
            let shop = TestShop::start(path).await;
            let _bank = shop.start_bank().await;
            shop.bank.is_slow.store(true, Relaxed);

            assert_unknown(&shop.call(method).await.unwrap_err(), (path, method));
            assert_eq!(shop.counts(), (1, 1), "{path:?}, {method}");

            sleep(5 * SECOND).await;
            assert_eq!(shop.call(method).await.unwrap(), 1, "{path:?}, {method}");
            assert_eq!(shop.counts(), (2, 1), "{path:?}, {method}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_in_a_new_process_does_not_repeat_a_charge_whose_record_has_expired() {
    let shop = TestShop::start(Path::Cluster).await;
    let _bank = shop.start_bank().await;
    let first_sent_at = tokio::time::Instant::now().into_std();
    shop.call("rerun_order").await.unwrap();
    tokio::time::sleep(Duration::from_secs(3600)).await;

    let process = shop.cluster.app("new").start(|settings| Box::pin(settings.join())).await.unwrap();
    let till = Till { cards: CardsClient::new(process.client()), runs: Arc::clone(&shop.runs) };
    let checkout = CheckoutClient::in_process(till).with(CallOptions::new().first_sent_at(first_sent_at));

    let error = checkout.rerun_order(ID).await.unwrap_err();
    assert_eq!((error.executed(), shop.counts()), (Executed::Unknown, (2, 1)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_rerun_method_runs_after_no_worker() {
    for path in PATHS {
        for method in ["rerun_order", "typed_rerun_order"] {
            let shop = TestShop::start(path).await;

            let first = shop.call(method).await.unwrap_err();
            assert_eq!(first.executed, Executed::Yes, "{path:?}");
            let cause = if method == "rerun_order" { path.shown_cause("worker") } else { "worker" };
            assert!(first.text.contains(cause), "{path:?}: {first:?}");
            assert_eq!(shop.counts(), (1, 0), "{path:?}, {method}: the client does not retry it");

            let _bank = shop.start_bank().await;
            for _ in 0..2 {
                assert_eq!(shop.call(method).await.unwrap(), 1, "{path:?}, {method}");
            }
            assert_eq!(shop.counts(), (2, 1), "{path:?}, {method}");
        }
    }
}
