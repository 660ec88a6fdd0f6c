use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    #[rpc(read, idempotent)]
    async fn greet(&self, name: String) -> rpcnet::Result<String>;
}

fn main() {}
