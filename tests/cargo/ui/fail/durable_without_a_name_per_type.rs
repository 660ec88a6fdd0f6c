use rpcnet::prelude::*;

#[rpc_trait]
trait Repo<T> {
    #[rpc(durable)]
    async fn import(&self, request_id: Uuid, row: T) -> rpcnet::Result<()>;
}

fn main() {}
