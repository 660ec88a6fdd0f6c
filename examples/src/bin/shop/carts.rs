//! Carts in the memory of several workers.

use std::collections::HashMap;

use rpcnet::prelude::*;
use tokio::sync::Mutex;

// ANCHOR: carts
#[rpc_trait]
pub(crate) trait Carts {
    #[rpc(keyed, route = "user")]
    async fn add(&self, user: String, cents: u64) -> rpcnet::Result<()>;

    #[rpc(read, route = "user")]
    async fn total(&self, user: String) -> rpcnet::Result<u64>;
}

#[derive(Default)]
pub(crate) struct MemoryCarts(Mutex<HashMap<String, u64>>);

impl Carts for MemoryCarts {
    async fn add(&self, user: String, cents: u64) -> rpcnet::Result<()> {
        *self.0.lock().await.entry(user).or_default() += cents;
        Ok(())
    }

    async fn total(&self, user: String) -> rpcnet::Result<u64> {
        Ok(self.0.lock().await.get(&user).copied().unwrap_or(0))
    }
}
// ANCHOR_END: carts
