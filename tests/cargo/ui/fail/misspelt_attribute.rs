use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    #[rpc(idempotnet)]
    async fn greet(&self, name: String) -> rpcnet::Result<String>;
}

fn main() {}
