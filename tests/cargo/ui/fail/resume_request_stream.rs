use rpcnet::prelude::*;

#[rpc_trait]
pub trait Log {
    #[rpc(read, resume = "after")]
    async fn follow(&self, topics: Streaming<String>, after: Option<String>) -> rpcnet::Result<Streaming<String>>;
}

fn main() {}
