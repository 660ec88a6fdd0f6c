use rpcnet::prelude::*;

#[rpc_trait]
pub trait Greeter {
    const TIMES: u8;

    async fn greet(&self, name: String) -> rpcnet::Result<String>;
}

fn main() {}
