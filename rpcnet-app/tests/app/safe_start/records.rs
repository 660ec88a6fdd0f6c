//! A deployed worker states where its records are, for how long, and to which cluster they belong.
//!
//! If a worker starts, its test runs the scenario in which the missing setting does harm.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::prelude::*;
use rpcnet_app::{AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::sleep;

use crate::support::{assert_contains, discard_other_logs};

const ID: Uuid = Uuid::from_u128(7);
const MINUTE: Duration = Duration::from_secs(60);

#[rpc_trait]
trait Payments {
    /// Returns the receipt.
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<String>;
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

/// The outside world, as the workers of one environment reach it.
#[derive(Clone, Default)]
struct Shop {
    environment: &'static str,
    effects: Arc<Mutex<Vec<&'static str>>>,
    is_shipping_down: Arc<AtomicBool>,
}

impl Payments for Shop {
    async fn charge(&self, _: Uuid) -> rpcnet::Result<String> {
        self.effects.lock().push("charge");
        Ok(self.environment.to_owned())
    }
}

impl Checkout for Shop {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        ctx.run_step("charge", |_| async { self.perform("charge") }).await?;
        ctx.run_step("ship", |_| async { self.perform("ship") }).await?;
        Ok(())
    }
}

impl Shop {
    fn new(environment: &'static str) -> Self {
        Self { environment, ..Self::default() }
    }

    fn perform(&self, effect: &'static str) -> rpcnet::Result<()> {
        if effect == "ship" && self.is_shipping_down.load(Relaxed) {
            return Err(AppError::msg("shipping is down"));
        }
        self.effects.lock().push(effect);
        Ok(())
    }

    fn effects(&self) -> Vec<&'static str> {
        self.effects.lock().clone()
    }

    async fn start_payments(&self, app: TestAppBuilder) -> rpcnet::Result<TestApp> {
        let service = PaymentsServer::new(self.clone());
        let wire = async |settings: AppBuilder| settings.bind().await.map(|app| app.service(service));
        app.start(|settings| Box::pin(wire(settings))).await
    }

    async fn start_checkout(&self, app: TestAppBuilder) -> rpcnet::Result<TestApp> {
        let service = CheckoutServer::new(self.clone());
        let wire = async |settings: AppBuilder| settings.bind().await.map(|app| app.service(service));
        app.start(|settings| Box::pin(wire(settings))).await
    }
}

fn new_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}

/// Returns a deployed process that joins no other one. An empty `name` counts as unset.
fn deployed(cluster: &TestCluster, label: &str, name: &str) -> TestAppBuilder {
    cluster.app(label).var("RPCNET_ALLOW_PLAINTEXT", true).var("RPCNET_CLUSTER", name).var("RPCNET_SEEDS", "")
}

/// Returns a new client, which remembers no request id.
async fn client_of(cluster: &TestCluster, worker: &TestApp, name: &str) -> ResilientClient {
    let label = format!("caller-{}", Uuid::new_v4());
    deployed(cluster, &label, name).var("RPCNET_WORKERS", worker.rpc_addr()).connect().await.unwrap().client()
}

async fn charge(cluster: &TestCluster, worker: &TestApp, name: &str) -> String {
    PaymentsClient::new(client_of(cluster, worker, name).await).charge(ID).await.unwrap()
}

async fn place_while_shipping_is_down(cluster: &TestCluster, shop: &Shop, worker: &TestApp, name: &str) {
    shop.is_shipping_down.store(true, Relaxed);
    CheckoutClient::new(client_of(cluster, worker, name).await).place(ID).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_keyed_method_needs_a_store() {
    let (cluster, shop) = (new_cluster(), Shop::default());
    let started = shop.start_payments(deployed(&cluster, "old", "shop")).await;

    if let Ok(old) = &started {
        charge(&cluster, old, "shop").await;
        let new = shop.start_payments(deployed(&cluster, "new", "shop")).await.unwrap();
        old.drain().await.unwrap();

        charge(&cluster, &new, "shop").await;
        assert_eq!(shop.effects(), ["charge"], "the message was delivered again after a deployment");
    }
    assert_contains(started.unwrap_err(), &["RPCNET_STORE=postgres://", "Payments/charge", "memory?window="]);
}

#[tokio::test(start_paused = true)]
async fn a_durable_method_needs_postgres() {
    for store in ["", "memory?window=1h"] {
        let (cluster, shop) = (new_cluster(), Shop::default());
        let worker = |label| deployed(&cluster, label, "shop").var("RPCNET_STORE", store);
        let started = shop.start_checkout(worker("old")).await;

        if let Ok(old) = &started {
            place_while_shipping_is_down(&cluster, &shop, old, "shop").await;
            shop.start_checkout(worker("new")).await.unwrap();
            old.drain().await.unwrap();

            shop.is_shipping_down.store(false, Relaxed);
            sleep(60 * MINUTE).await;
            assert_eq!(shop.effects(), ["charge", "ship"], "the worker was replaced");
        }

        let error = started.unwrap_err().to_string();
        assert_contains(&error, &["RPCNET_STORE=postgres://", "Checkout/place is durable"]);
        assert!(!error.contains("memory?window="), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn records_in_memory_need_a_window() {
    let error = start_and_repeat_late("memory").await;
    assert_contains(error, &["RPCNET_STORE=memory?window="]);
}

#[tokio::test(start_paused = true)]
async fn a_misspelled_window_is_no_window() {
    let error = start_and_repeat_late("memory?windw=168h").await;
    assert_contains(error, &["parameter 1 of the URL is unknown", "window"]);
}

/// Returns the error of the start.
async fn start_and_repeat_late(store: &str) -> AppError {
    let (cluster, shop) = (new_cluster(), Shop::default());
    let started = shop.start_payments(deployed(&cluster, "worker", "shop").var("RPCNET_STORE", store)).await;

    if let Ok(worker) = &started {
        charge(&cluster, worker, "shop").await;
        sleep(10 * MINUTE).await;

        charge(&cluster, worker, "shop").await;
        assert_eq!(shop.effects(), ["charge"], "the request was repeated after 10 min");
    }
    started.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_needs_a_name() {
    let (cluster, production, staging) = (new_cluster(), Shop::new("production"), Shop::new("staging"));
    let database = cluster.store();
    let started = production.start_checkout(deployed(&cluster, "production", "").store(&database)).await;

    if let Ok(worker) = &started {
        staging.start_checkout(deployed(&cluster, "staging", "").store(&database)).await.unwrap();
        place_while_shipping_is_down(&cluster, &production, worker, "").await;

        worker.drain().await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(staging.effects(), [""; 0], "staging has continued the order of production");
    }
    assert_contains(started.unwrap_err(), &["RPCNET_CLUSTER=NAME"]);
}

#[tokio::test(start_paused = true)]
async fn a_store_has_one_owner() {
    let (cluster, production, staging) = (new_cluster(), Shop::new("production"), Shop::new("staging"));
    let database = cluster.store();
    let worker = |name| deployed(&cluster, name, name).store(&database);

    let owner = production.start_payments(worker("production")).await.unwrap();
    let started = staging.start_payments(worker("staging")).await;

    if let Ok(other) = &started {
        charge(&cluster, other, "staging").await;
        assert_eq!(
            charge(&cluster, &owner, "production").await,
            "production",
            "the receipt of another cluster"
        );
    }
    assert_contains(
        started.unwrap_err(),
        &["namespace=NAME", "\"production\"", "\"staging\"", "`owner=production`"],
    );
}
