//! The example code of the chapter on broadcasts.

use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;

use crate::apps;

// ANCHOR: broadcast
#[rpc_trait]
trait Cache {
    #[rpc(idempotent)]
    async fn invalidate(&self, user: u64) -> rpcnet::Result<()>;

    #[rpc(read)]
    async fn entries(&self) -> rpcnet::Result<u64>;
}

/// `client` comes from `App::from_env()?.connect()`, or from `app.client()` in a worker.
async fn invalidate_everywhere(client: &ResilientClient, user: u64) -> rpcnet::Result<()> {
    let results = client
        .broadcast("role=cache", |worker| async move { CacheClient::new(worker).invalidate(user).await })?
        .concurrency_max(32)
        .timeout(Duration::from_secs(5))
        .await;

    for (worker, result) in &results {
        if let Err(error) = result {
            eprintln!("{worker} may still have the old value: {error}");
        }
    }
    Ok(())
}
// ANCHOR_END: broadcast

// ANCHOR: sum
async fn total_entries(client: &ResilientClient) -> rpcnet::Result<u64> {
    let entries = |worker| async { CacheClient::new(worker).entries().await };

    let mut total = 0;
    for (_worker, result) in client.broadcast("role=cache", entries)?.await {
        total += result?;
    }
    Ok(total)
}
// ANCHOR_END: sum

struct Users(tokio::sync::Mutex<Vec<u64>>);

impl Cache for Users {
    async fn invalidate(&self, user: u64) -> rpcnet::Result<()> {
        self.0.lock().await.retain(|cached| *cached != user);
        Ok(())
    }

    async fn entries(&self) -> rpcnet::Result<u64> {
        Ok(self.0.lock().await.len() as u64)
    }
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_reaches_each_worker() -> rpcnet::Result<()> {
    let network = MemoryNetwork::new(1);
    for host in 1..=3 {
        let app = apps::settings(&network, host).tag("role", "cache").bind().await?;
        apps::spawn(app.service(CacheServer::new(Users(vec![17, 18].into()))));
    }
    let client = apps::settings(&network, 9).join().await?.client();
    apps::settle().await;

    assert_eq!(total_entries(&client).await?, 6);
    invalidate_everywhere(&client, 17).await?;
    assert_eq!(total_entries(&client).await?, 3);
    Ok(())
}
