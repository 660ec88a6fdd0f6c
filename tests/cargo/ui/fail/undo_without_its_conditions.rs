use rpcnet::prelude::*;

#[rpc_trait]
pub trait Orders {
    #[rpc(undo)]
    async fn hold(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;

    #[rpc(durable, undo)]
    async fn ship(&self, request_id: Uuid) -> rpcnet::Result<()>;

    #[rpc(durable, undo)]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;

    async fn undo_place(&self, order: Uuid) -> rpcnet::Result<()>;
}

fn main() {}
