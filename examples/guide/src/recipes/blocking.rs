//! Calls workers from code that is not asynchronous.

use rpcnet_app::prelude::*;
use tokio::runtime::{Builder, Runtime};

use super::shop::{InventoryClient, InventoryServer, Warehouse};

// ANCHOR: client
struct BlockingInventory {
    client: InventoryClient<ResilientClient>,
    runtime: Runtime,
}

impl BlockingInventory {
    fn connect(settings: AppBuilder) -> rpcnet::Result<Self> {
        // The list of workers and the keepalive continue on this thread between the calls.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = InventoryClient::new(runtime.block_on(settings.connect())?);
        Ok(Self { client, runtime })
    }

    fn count(&self, product: &str) -> Result<u32, CallError> {
        self.runtime.block_on(self.client.count(product.to_owned()))
    }
}
// ANCHOR_END: client

#[test]
fn a_synchronous_program_calls_a_worker() -> rpcnet::Result<()> {
    // Otherwise the app would print its logs.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let worker_runtime = Runtime::new()?;
    let app = worker_runtime.block_on(App::from_vars([("RPCNET_LABEL", "inventory")])?.bind())?;
    let address = app.server().expect("a worker has a server").local_addr().to_string();
    worker_runtime.spawn(app.service(InventoryServer::new(Warehouse(3))).run_until(std::future::pending()));

    let inventory = BlockingInventory::connect(App::from_vars([("RPCNET_RPC_SEEDS", address)])?)?;
    assert_eq!(inventory.count("lamp")?, 3);
    Ok(())
}
