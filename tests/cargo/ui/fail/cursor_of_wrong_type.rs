use rpcnet::prelude::*;

#[derive(serde::Serialize, serde::Deserialize)]
pub struct Line {
    number: u64,
}

#[rpc_trait]
pub trait Log {
    #[rpc(read, resume = "after", cursor = "number")]
    async fn follow(&self, after: u64) -> rpcnet::Result<Streaming<Line>>;
}

fn main() {}
