//! Calls workers from code that is not asynchronous.

use rpcnet::{AnyChannel, CallError};
use rpcnet_app::{App, AppBuilder};
use tokio::runtime::{Builder, Runtime};

use super::shop::{InventoryClient, start_inventory, when_ready};

// ANCHOR: client
struct BlockingInventory {
    client: InventoryClient<AnyChannel>,
    app: App,
    runtime: Runtime,
}

impl BlockingInventory {
    fn join(settings: AppBuilder) -> rpcnet::Result<Self> {
        // Gossip and keepalive continue on this thread between the calls.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let app = runtime.block_on(settings.join())?;
        Ok(Self { client: InventoryClient::new(app.channel()), app, runtime })
    }

    fn count(&self, product: &str) -> Result<u32, CallError> {
        self.runtime.block_on(self.client.count(product.to_owned()))
    }
}

impl Drop for BlockingInventory {
    fn drop(&mut self) {
        self.runtime.block_on(self.app.node().leave());
    }
}
// ANCHOR_END: client

#[test]
fn a_synchronous_program_calls_a_worker() -> rpcnet::Result<()> {
    let worker_runtime = Runtime::new()?;
    let settings = worker_runtime.block_on(start_inventory())?;

    let inventory = BlockingInventory::join(settings())?;
    inventory.runtime.block_on(when_ready(async || inventory.client.count("lamp".into()).await));
    assert_eq!(inventory.count("lamp")?, 3);
    Ok(())
}
