//! Tests a service with the test kit: in a cluster in this process, with stopped, killed and disconnected workers.

use std::time::Duration;

use rpcnet_app::{
    cluster::{ClusterEvent, reason::NO_WORKERS},
    prelude::*,
    testkit::TestApp,
};
use tokio::time::{Instant, sleep, timeout_at};

#[rpc_trait]
trait Stock {
    #[rpc(read)]
    async fn available(&self, item: String) -> rpcnet::Result<u32>;

    /// Not idempotent, so a call that may have run is not retried.
    async fn reserve(&self, item: String) -> rpcnet::Result<u32>;
}

struct StockService;

impl Stock for StockService {
    async fn available(&self, item: String) -> rpcnet::Result<u32> {
        match item.as_str() {
            "bolt" => Ok(3),
            _ => Err(AppError::msg("unknown item")),
        }
    }

    async fn reserve(&self, _item: String) -> rpcnet::Result<u32> {
        sleep(Duration::from_secs(1)).await;
        Ok(2)
    }
}

async fn stock_app(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(StockServer::new(StockService)))
}

/// Starts three workers, and a member without services that calls them.
async fn start_cluster() -> rpcnet::Result<(TestCluster, TestApp, Vec<TestApp>)> {
    let cluster = TestCluster::new(1);
    let client = cluster.app("client").start(AppBuilder::join).await?;

    let mut workers = Vec::new();
    for label in ["worker-1", "worker-2", "worker-3"] {
        workers.push(cluster.app(label).start(stock_app).await?);
    }

    cluster.converged().await;
    Ok((cluster, client, workers))
}

#[tokio::test]
async fn an_in_process_client_needs_no_cluster() {
    let stock = StockClient::in_process(StockService);
    assert_eq!(stock.available("bolt".into()).await.unwrap(), 3);
    assert_eq!(stock.available("nut".into()).await.unwrap_err().to_string(), "unknown item");
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_after_a_worker_stops() -> rpcnet::Result<()> {
    let (_cluster, client, workers) = start_cluster().await?;

    workers[0].drain().await?;
    assert_eq!(StockClient::new(client.client()).available("bolt".into()).await?, 3);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_killed_worker_is_reported_once_within_eight_seconds() -> rpcnet::Result<()> {
    let (_cluster, client, workers) = start_cluster().await?;
    let mut events = client.node().subscribe();

    workers[0].kill();
    let end = Instant::now() + Duration::from_secs(8);

    let mut failed = Vec::new();
    while let Ok(Some(event)) = timeout_at(end, events.recv()).await {
        if let ClusterEvent::NodeFailed(node) = event {
            failed.push(node.label.to_string());
        }
    }
    assert_eq!(failed, ["worker-1"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_have_run_is_not_retried() -> rpcnet::Result<()> {
    let (_cluster, client, workers) = start_cluster().await?;
    let stock = StockClient::new(client.client());

    let reservation = tokio::spawn(async move { stock.reserve("bolt".into()).await });
    sleep(Duration::from_millis(500)).await;
    workers.iter().for_each(TestApp::kill);

    let error = reservation.await?.unwrap_err();
    assert_eq!(error.executed(), Executed::Unknown, "{error}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_client_reports_that_the_call_did_not_run() -> rpcnet::Result<()> {
    let (cluster, client, _workers) = start_cluster().await?;
    let stock = StockClient::new(client.client());

    client.cut_off();
    while client.node().visible_nodes().len() > 1 {
        sleep(Duration::from_millis(100)).await;
    }
    let error = stock.reserve("bolt".into()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(NO_WORKERS), Executed::No), "{error}");

    cluster.heal();
    cluster.converged().await;
    assert_eq!(stock.reserve("bolt".into()).await?, 2);
    Ok(())
}
