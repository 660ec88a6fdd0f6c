use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    #[rpc(priority = "urgent")]
    async fn greet(&self, name: String) -> rpcnet::Result<String>;

    #[rpc(priority)]
    async fn welcome(&self, name: String) -> rpcnet::Result<String>;
}

fn main() {}
