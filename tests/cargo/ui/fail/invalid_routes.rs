use rpcnet::prelude::*;

#[rpc_trait]
pub trait Carts {
    #[rpc(route = "customer")]
    async fn clear(&self, user: String) -> rpcnet::Result<()>;

    #[rpc(route = "request_id")]
    async fn add(&self, request_id: Uuid, item: String) -> rpcnet::Result<()>;

    #[rpc(route = "user")]
    async fn count(&self, user: Option<String>) -> rpcnet::Result<u32>;

    #[rpc(read, hedge, route = "user")]
    async fn items(&self, user: String) -> rpcnet::Result<Vec<String>>;

    #[rpc(route)]
    async fn total(&self, user: String) -> rpcnet::Result<u64>;
}

fn main() {}
