//! The example code of the chapter on broadcasts.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_cluster::prelude::*;

#[rpc_trait]
trait Cache {
    async fn invalidate(&self, user: u64) -> rpcnet::Result<()>;
}

struct EmptyCache;

impl Cache for EmptyCache {
    async fn invalidate(&self, _user: u64) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_broadcast_returns_the_result_of_each_worker() -> Result<(), Box<dyn std::error::Error>> {
    let server = Server::builder().service(CacheServer::new(EmptyCache)).bind("127.0.0.1:0").await?;
    let registry =
        WorkerRegistry::static_list([server.local_addr().to_string()]).tag("role", "cache").build();
    tokio::spawn(server.serve());
    let user = 17;
    // ANCHOR: broadcast
    let client = ResilientClient::new(registry);
    let results = client
        .broadcast("role=cache", |worker| async { CacheClient::new(worker).invalidate(user).await })?
        .concurrency_max(32)
        .timeout(Duration::from_secs(5))
        .await;
    for (worker, result) in &results {
        if let Err(error) = result {
            eprintln!("{worker} may still have the old value: {error}");
        }
    }
    // ANCHOR_END: broadcast
    assert!(matches!(results[..], [(_, Ok(()))]));
    Ok(())
}
