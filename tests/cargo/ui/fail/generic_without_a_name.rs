use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Category {
    id: u64,
    name: String,
}

#[derive(Serialize, Deserialize)]
struct Tag {
    id: u64,
    name: String,
}

#[rpc_trait]
trait Repo<T> {
    async fn get(&self, id: u64) -> rpcnet::Result<Option<T>>;
    async fn delete(&self, id: u64) -> rpcnet::Result<()>;
}

// Under one name, the first call could reach a worker of the tags.
async fn delete(categories: RepoClient<Category>, tags: RepoClient<Tag>) -> Result<(), CallError> {
    categories.delete(7).await?;
    tags.delete(8).await
}

fn main() {}
