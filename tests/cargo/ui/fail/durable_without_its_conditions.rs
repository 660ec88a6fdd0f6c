use rpcnet::prelude::*;

#[rpc_trait]
pub trait Orders {
    #[rpc(keyed, durable)]
    async fn place(&self, cents: u64) -> rpcnet::Result<u64>;

    #[rpc(durable, route = "user")]
    async fn order(&self, request_id: Uuid, user: String) -> rpcnet::Result<u64>;

    #[rpc(durable, blocking)]
    fn print(&self, request_id: Uuid) -> rpcnet::Result<u64>;
}

fn main() {}
