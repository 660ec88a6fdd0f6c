use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    async fn in_process(&self, name: String) -> rpcnet::Result<String>;
}

fn main() {}
