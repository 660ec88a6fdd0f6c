use rpcnet::prelude::*;

#[rpc_trait]
pub trait Log {
    #[rpc(resume = "after")]
    async fn follow(&self, after: Option<String>) -> rpcnet::Result<Streaming<String>>;
}

fn main() {}
