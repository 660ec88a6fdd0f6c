//! A worker that calls other workers. Other recipes use its services.

use std::time::Duration;

use rpcnet_app::prelude::*;

#[rpc_trait]
pub(super) trait Inventory {
    #[rpc(read)]
    async fn count(&self, product: String) -> rpcnet::Result<u32>;
}

#[rpc_trait]
pub(super) trait Orders {
    #[rpc(read)]
    async fn can_order(&self, product: String, quantity: u32) -> rpcnet::Result<bool>;
}

// ANCHOR: service
pub(super) struct Desk {
    pub(super) inventory: InventoryClient<AnyChannel>,
}

impl Orders for Desk {
    async fn can_order(&self, product: String, quantity: u32) -> rpcnet::Result<bool> {
        Ok(self.inventory.count(product).await? >= quantity)
    }
}
// ANCHOR_END: service

// ANCHOR: main
async fn run_orders(settings: AppBuilder) -> rpcnet::Result<()> {
    let app = settings.bind().await?; // `settings` is `App::from_env()?`
    let desk = Desk { inventory: InventoryClient::new(app.channel()) };

    app.service(OrdersServer::new(desk)).run().await?;
    Ok(())
}
// ANCHOR_END: main

/// Has the same number of each product.
pub(super) struct Warehouse(pub(super) u32);

impl Inventory for Warehouse {
    async fn count(&self, _product: String) -> rpcnet::Result<u32> {
        Ok(self.0)
    }
}

/// Starts a worker with three of each product. Returns the settings of other nodes of its cluster.
pub(super) async fn start_inventory() -> rpcnet::Result<impl Fn() -> AppBuilder> {
    // Otherwise the app would print its logs.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let app = App::from_vars([("RPCNET_LABEL", "inventory")])?.bind().await?;
    let seed = app.node().local_addr().to_string();
    tokio::spawn(app.service(InventoryServer::new(Warehouse(3))).run_until(std::future::pending()));

    Ok(move || App::from_vars([("RPCNET_SEEDS", &seed)]).expect("the seed is valid"))
}

/// Repeats a call until its workers have started, which can take long on a busy machine.
pub(crate) async fn when_ready<T>(mut call: impl AsyncFnMut() -> Result<T, CallError>) -> T {
    let repeat = async {
        loop {
            if let Ok(response) = call().await {
                return response;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), repeat).await.expect("the workers start")
}

#[tokio::test]
async fn a_worker_calls_another_worker() -> rpcnet::Result<()> {
    let settings = start_inventory().await?;
    tokio::spawn(run_orders(settings()));

    let orders = OrdersClient::new(settings().join().await?.client());
    assert!(when_ready(async || orders.can_order("lamp".into(), 3).await).await);
    assert!(!orders.can_order("lamp".into(), 4).await?);
    Ok(())
}
