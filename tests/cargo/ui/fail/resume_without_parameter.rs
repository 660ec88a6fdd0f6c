use rpcnet::prelude::*;

#[rpc_trait]
pub trait Log {
    #[rpc(read, resume = "after")]
    async fn follow(&self, topic: String) -> rpcnet::Result<Streaming<String>>;
}

fn main() {}
