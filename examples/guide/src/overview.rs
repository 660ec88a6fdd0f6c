//! The example code of the overview: a worker that calls another service, and a caller.

use rpcnet_app::prelude::*;

// ANCHOR: services
#[rpc_trait]
trait Prices {
    #[rpc(read)]
    async fn cents(&self, item: String) -> rpcnet::Result<u64>;
}

#[rpc_trait]
trait Orders {
    /// Returns the total. A repeat with the same id places no second order.
    async fn place(&self, request_id: Uuid, item: String, pieces: u64) -> rpcnet::Result<u64>;
}

struct OrdersService {
    prices: PricesClient<AnyChannel>,
}

impl Orders for OrdersService {
    async fn place(&self, _request_id: Uuid, item: String, pieces: u64) -> rpcnet::Result<u64> {
        Ok(self.prices.cents(item).await?.saturating_mul(pieces))
    }
}
// ANCHOR_END: services

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
// ANCHOR: worker
async fn worker() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?; // opens the store and the ports, and joins the cluster
    let prices = PricesClient::new(app.channel()); // calls the workers that have `Prices`

    app.service(OrdersServer::new(OrdersService { prices })).run().await?;
    Ok(())
}
// ANCHOR_END: worker

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
// ANCHOR: caller
async fn caller() -> rpcnet::Result<()> {
    let orders = OrdersClient::new(App::from_env()?.connect().await?); // gets the list of workers

    let total = orders.place(Uuid::new_v4(), "lamp".to_owned(), 2).await?;
    println!("{total} cents");
    Ok(())
}
// ANCHOR_END: caller

/// Returns the default settings of an app that prints no logs.
pub(crate) fn quiet_settings() -> rpcnet_app::AppBuilder {
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
    App::from_vars([("RPCNET_LABEL", "shop")]).expect("the label is valid")
}

/// Runs a worker until the test ends, and returns a caller's client for it.
pub(crate) async fn run_and_connect(app: App) -> rpcnet::Result<ResilientClient> {
    let address = app.server().expect("a worker has a server").local_addr().to_string();
    tokio::spawn(app.run_until(std::future::pending()));

    Ok(App::from_vars([("RPCNET_RPC_SEEDS", address)])?.connect().await?)
}

struct PriceList;

impl Prices for PriceList {
    async fn cents(&self, _item: String) -> rpcnet::Result<u64> {
        Ok(1999)
    }
}

#[tokio::test]
async fn a_caller_reaches_a_worker_that_calls_another_service() -> rpcnet::Result<()> {
    let app = quiet_settings().bind().await?;
    let orders = OrdersServer::new(OrdersService { prices: PricesClient::new(app.channel()) });
    let client = run_and_connect(app.service(orders).service(PricesServer::new(PriceList))).await?;

    assert_eq!(OrdersClient::new(client).place(Uuid::new_v4(), "lamp".to_owned(), 2).await?, 3998);
    Ok(())
}
