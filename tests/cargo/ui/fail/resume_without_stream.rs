use rpcnet::prelude::*;

#[rpc_trait]
pub trait Log {
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<String>) -> rpcnet::Result<String>;
}

fn main() {}
