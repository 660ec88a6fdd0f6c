//! Tests of a service: alone, in a cluster, and with many seeds.

use std::time::Duration;

use rpcnet_app::prelude::*;
use tokio::time::sleep;

#[rpc_trait]
trait Stock {
    #[rpc(read)]
    async fn available(&self, item: String) -> rpcnet::Result<u32>;
}

struct StockService;

impl Stock for StockService {
    async fn available(&self, item: String) -> rpcnet::Result<u32> {
        match item.as_str() {
            "bolt" => Ok(3),
            _ => Err(AppError::msg("unknown item")),
        }
    }
}

// ANCHOR: local
#[tokio::test]
async fn available_returns_the_stock_of_known_items() {
    let stock = StockClient::in_process(StockService);
    assert_eq!(stock.available("bolt".into()).await.ok(), Some(3));
    assert!(stock.available("nut".into()).await.is_err());
}
// ANCHOR_END: local

async fn load_stock() -> StockService {
    sleep(Duration::from_secs(10)).await;
    StockService
}

// ANCHOR: app
/// `main` calls `stock_app(App::from_env()?).await?.run().await`.
async fn stock_app(settings: AppBuilder) -> rpcnet::Result<App> {
    let stock = load_stock().await; // takes 10 s
    let app = settings.bind().await?;
    Ok(app.service(StockServer::new(stock)))
}
// ANCHOR_END: app

// ANCHOR: deployment
#[tokio::test(start_paused = true)]
async fn no_call_fails_during_a_deployment() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let old = cluster.app("old").start(stock_app).await?;
    let stock = StockClient::new(cluster.app("web").connect().await?.client());

    let deployment = tokio::spawn(async move {
        cluster.app("new").start(stock_app).await?;
        old.drain().await
    });
    while !deployment.is_finished() {
        assert_eq!(stock.available("bolt".into()).await?, 3);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(deployment.await??.calls_aborted, 0);
    Ok(())
}
// ANCHOR_END: deployment

// ANCHOR: seeds
#[test]
fn calls_succeed_while_a_worker_is_cut_off() {
    for_each_seed(0..10, |seed| async move {
        let cluster = TestCluster::new(seed);
        cluster.set_loss(0.05);
        let first = cluster.app("first").start(stock_app).await.unwrap();
        cluster.app("second").start(stock_app).await.unwrap();
        cluster.converged().await;
        let stock = StockClient::new(cluster.app("web").connect().await.unwrap().client());

        first.cut_off();
        for _ in 0..10 {
            assert_eq!(stock.available("bolt".into()).await.ok(), Some(3));
        }
    });
}
// ANCHOR_END: seeds
