//! A client calls only the workers of its own cluster.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{self, Poll},
    time::Duration,
};

use futures_core::Stream;
use rpcnet::{Executed, layer::AuthorizeLayer, prelude::*};
use rpcnet_app::{AppBuilder, StartError, testkit::*};
use rpcnet_cluster::{ListedWorker, LoadBalancing, ResilientClient};
use tokio::time::{Instant, sleep};

use crate::support::*;

/// Each method returns the cluster of its worker.
#[rpc_trait]
trait Shop {
    async fn ship(&self) -> rpcnet::Result<String>;

    /// Also returns a new id.
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<(String, Uuid)>;

    #[rpc(route = "customer")]
    async fn add_to_cart(&self, customer: u32) -> rpcnet::Result<String>;
}

struct ShopOf(&'static str);

impl Shop for ShopOf {
    async fn ship(&self) -> rpcnet::Result<String> {
        Ok(self.0.to_owned())
    }

    async fn charge(&self, _: Uuid) -> rpcnet::Result<(String, Uuid)> {
        Ok((self.0.to_owned(), Uuid::new_v4()))
    }

    async fn add_to_cart(&self, _: u32) -> rpcnet::Result<String> {
        Ok(self.0.to_owned())
    }
}

struct TestWorker {
    app: TestApp,
    /// Includes the queries of handovers, and RpcNet's own methods.
    received: Arc<AtomicUsize>,
}

impl TestWorker {
    async fn start(app: TestAppBuilder, name: &'static str) -> Self {
        let received = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&received);
        let count = AuthorizeLayer::new(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });

        let app = app.var("RPCNET_CLUSTER", name).start(async move |settings: AppBuilder| {
            let app = settings.with_server(|server| server.layer(count)).bind().await?;
            Ok::<_, StartError>(app.service(ShopServer::new(ShopOf(name))))
        });
        Self { app: app.await.unwrap(), received }
    }

    async fn without_gossip(cluster: &TestCluster, label: &str, name: &'static str) -> Self {
        Self::start(cluster.app(label).var("RPCNET_WORKERS", "10.9.9.9:7001"), name).await
    }

    fn received(&self) -> usize {
        self.received.load(Ordering::Relaxed)
    }
}

struct OneList(Option<Vec<ListedWorker>>);

impl Stream for OneList {
    type Item = Vec<ListedWorker>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.take())
    }
}

fn list_of(workers: &[&TestWorker]) -> String {
    Vec::from_iter(workers.iter().map(|worker| worker.app.rpc_addr().to_string())).join(",")
}

async fn staging_caller(cluster: &TestCluster, label: &str, workers: &[&TestWorker]) -> ResilientClient {
    let app = cluster.app(label).var("RPCNET_CLUSTER", "staging").var("RPCNET_WORKERS", list_of(workers));
    let app = app.connect_with(|settings| settings.balancing(LoadBalancing::RoundRobin).connect());
    app.await.unwrap().client()
}

async fn assert_stays_in_staging(client: ResilientClient) {
    let shop = ShopClient::new(client);

    let mut elsewhere = 0;
    for _ in 0..60 {
        elsewhere += usize::from(shop.ship().await.unwrap() != "staging");
        sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(elsewhere, 0, "{elsewhere} of 60 calls of staging ran in production");
}

#[tokio::test(start_paused = true)]
async fn a_caller_does_not_use_a_listed_worker_of_another_cluster() {
    let warnings = Warnings::capture();
    let cluster = TestCluster::new(1);
    let production = TestWorker::start(cluster.app("production"), "production").await;
    let staging = TestWorker::without_gossip(&cluster, "staging", "staging").await;

    assert_stays_in_staging(staging_caller(&cluster, "caller", &[&production, &staging]).await).await;
    assert_eq!(production.received(), 0);

    let [line] = &warnings.lines_with("`production`")[..] else { panic!("{}", warnings.text()) };
    assert_contains(line, &[&list_of(&[&production]), "`staging`", "RPCNET_CLUSTER"]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_and_a_source_of_the_program_do_not_use_a_worker_of_another_cluster() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let production = TestWorker::without_gossip(&cluster, "production", "production").await;
    let staging = TestWorker::without_gossip(&cluster, "staging", "staging").await;

    let worker = cluster.app("worker").var("RPCNET_WORKERS", list_of(&[&production, &staging]));
    assert_stays_in_staging(TestWorker::start(worker, "staging").await.app.client()).await;

    let list = Vec::from([&production, &staging].map(|worker| ListedWorker::new(worker.app.rpc_addr())));
    let caller = cluster.app("caller").var("RPCNET_CLUSTER", "staging");
    let caller = caller.connect_with(|settings| settings.workers(OneList(Some(list))).connect());
    assert_stays_in_staging(caller.await.unwrap().client()).await;

    assert_eq!(production.received(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_both_clusters_the_address_and_the_fix() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let production = TestWorker::without_gossip(&cluster, "production", "production").await;
    let shop = ShopClient::new(staging_caller(&cluster, "caller", &[&production]).await);

    let plain = shop.ship().await.expect_err("the call of staging ran in production");
    let keyed = shop.charge(cluster.request_id()).await.expect_err("the call of staging ran in production");
    for error in [plain, keyed] {
        assert_eq!(error.executed(), Executed::No);
        assert_contains(error, &["`production`", "`staging`", &list_of(&[&production]), "RPCNET_CLUSTER"]);
    }
    assert_eq!(production.received(), 0);
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_routed_calls_and_broadcasts_do_not_wait_for_the_other_cluster() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let first = TestWorker::start(cluster.app("first"), "staging").await;
    let second = TestWorker::start(cluster.app("second"), "staging").await;
    let production = TestWorker::without_gossip(&cluster, "production", "production").await;

    let client = staging_caller(&cluster, "caller", &[&first, &production, &second]).await;
    let shop = ShopClient::new(client.clone());
    let member = ShopClient::new(first.app.client());
    sleep(Duration::from_secs(5)).await;

    for customer in 0..30 {
        let started_at = Instant::now();
        let id = cluster.request_id();
        let receipt = shop.charge(id).await.unwrap();
        assert_eq!(receipt.0, "staging", "production has charged a customer of staging");
        assert_eq!(shop.add_to_cart(customer).await.unwrap(), "staging");
        assert!(started_at.elapsed() < Duration::from_millis(100), "{:?}", started_at.elapsed());

        assert_eq!(member.charge(id).await.unwrap(), receipt);
        sleep(Duration::from_secs(1)).await;
    }

    let ship = |worker| async move { ShopClient::new(worker).ship().await };
    let results = client.broadcast("!role", ship).unwrap().await;
    assert_eq!(results.len(), 3);
    for (worker, result) in results {
        if worker.addr == production.app.rpc_addr() {
            assert_eq!(result.unwrap_err().executed(), Executed::No);
        } else {
            assert_eq!(result.unwrap(), "staging");
        }
    }
    assert_eq!(production.received(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_leaves_an_address_while_another_cluster_has_it() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let stays = TestWorker::start(cluster.app("stays"), "staging").await;
    let ends = TestWorker::start(cluster.app("reused"), "staging").await;

    let listed = staging_caller(&cluster, "listed", &[&stays, &ends]).await;
    let only = ShopClient::new(staging_caller(&cluster, "only", &[&ends]).await);
    let follower = cluster.app("follower").var("RPCNET_CLUSTER", "staging").connect().await.unwrap();
    assert_eq!(only.ship().await.unwrap(), "staging");
    sleep(Duration::from_secs(5)).await;

    // Gossip still lists the killed worker.
    ends.app.kill();
    let production = TestWorker::without_gossip(&cluster, "reused", "production").await;
    assert_eq!(production.app.rpc_addr(), ends.app.rpc_addr());
    sleep(Duration::from_millis(100)).await;

    tokio::join!(
        assert_stays_in_staging(listed),
        assert_stays_in_staging(stays.app.client()),
        assert_stays_in_staging(follower.client())
    );
    assert_eq!(only.ship().await.unwrap_err().executed(), Executed::No);
    assert_eq!(production.received(), 0);

    production.app.kill();
    let _back = TestWorker::start(cluster.app("reused"), "staging").await;
    assert_eq!(only.ship().await.unwrap(), "staging");
}

#[tokio::test(start_paused = true)]
async fn a_second_client_with_the_name_of_another_cluster_calls_it() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let billing = TestWorker::without_gossip(&cluster, "billing", "billing").await;

    let caller =
        cluster.app("shop").var("RPCNET_CLUSTER", "billing").var("RPCNET_WORKERS", list_of(&[&billing]));
    let client = caller.connect().await.unwrap().client();
    assert_eq!(ShopClient::new(client).ship().await.unwrap(), "billing");
}
