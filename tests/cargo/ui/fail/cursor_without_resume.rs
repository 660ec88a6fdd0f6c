use rpcnet::prelude::*;

#[rpc_trait]
pub trait Log {
    #[rpc(read, cursor = "number")]
    async fn follow(&self, after: Option<u64>) -> rpcnet::Result<Streaming<String>>;
}

fn main() {}
