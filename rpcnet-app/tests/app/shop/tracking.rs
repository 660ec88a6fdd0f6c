//! A service with long calls, which the example lacks.

use rpcnet::prelude::*;
use tokio::time::sleep;

use super::{Fault, SECOND};

#[rpc_trait]
pub(super) trait Tracking {
    /// A long poll. Each fourth parcel moves soon.
    #[rpc(read, timeout = "30s")]
    async fn wait(&self, parcel: u32) -> rpcnet::Result<bool>;

    /// A subscription, which ends at its deadline.
    #[rpc(read, resume = "after", timeout = "60s")]
    async fn follow(&self, after: Option<u32>) -> rpcnet::Result<Streaming<u32>>;

    /// A download.
    #[rpc(read, timeout = "20s")]
    async fn labels(&self) -> rpcnet::Result<Streaming<u32>>;
}

pub(super) struct Scanner;

impl Tracking for Scanner {
    async fn wait(&self, parcel: u32) -> rpcnet::Result<bool> {
        let has_moved = parcel.is_multiple_of(4);
        sleep(if has_moved { 2 * SECOND } else { 25 * SECOND }).await;
        Ok(has_moved)
    }

    async fn follow(&self, after: Option<u32>) -> rpcnet::Result<Streaming<u32>> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move {
            let mut scan = after.map_or(0, |scan| scan + 1);
            while sender.send(scan).await.is_ok() {
                scan += 1;
                sleep(7 * SECOND).await;
            }
        });
        Ok(items)
    }

    async fn labels(&self) -> rpcnet::Result<Streaming<u32>> {
        let (sender, items) = Streaming::channel(1);
        sender.send(1).await?;

        if Fault::StuckStream.is_planted() {
            tokio::spawn(async move { sender.closed().await });
        } else {
            sender.finish();
        }
        Ok(items)
    }
}
