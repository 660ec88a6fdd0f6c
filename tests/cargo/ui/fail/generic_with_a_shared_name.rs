use rpcnet::prelude::*;

trait Entity {
    const SERVICE: &'static str;
}

const NAME: &str = "Queue";

#[rpc_trait(name = "repo.v2")]
pub trait Repo<T> {
    #[rpc(durable)]
    async fn import(&self, request_id: Uuid, row: T) -> rpcnet::Result<()>;
}

#[rpc_trait(name = NAME)]
trait Queue<T> {
    async fn push(&self, item: T) -> rpcnet::Result<()>;
}

#[rpc_trait(name = K::SERVICE)]
trait Store<K: Entity, V = String> {
    async fn put(&self, key: K, value: V) -> rpcnet::Result<()>;
}

#[rpc_trait(name = T::SERVICE)]
trait Batches<T: Entity, const N: usize> {
    async fn add(&self, rows: Vec<T>) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Shard<const N: usize> {
    async fn delete(&self, id: u64) -> rpcnet::Result<()>;
}

fn main() {}
