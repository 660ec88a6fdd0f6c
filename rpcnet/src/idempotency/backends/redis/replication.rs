//! Waits until the replicas have the writes of a connection.
//!
//! `WAIT` blocks its connection for a round trip to the replicas, and covers all earlier writes. With one for each operation, a replica
//! that is 10 ms away would limit a server to 50 calls per second. Concurrent operations therefore share one, as in a group commit.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use redis::{ErrorKind, RedisResult, aio::MultiplexedConnection};
use tokio::sync::OnceCell;

use super::settings::{RedisSettings, millis};

/// The arguments of `WAIT`.
#[derive(Clone, Copy)]
pub(super) struct Replication {
    replicas: usize,
    /// Shorter than the timeout of the response.
    timeout: Duration,
}

impl Replication {
    pub(super) fn new(settings: &RedisSettings) -> Self {
        Self { replicas: settings.replicas, timeout: settings.timeout / 2 }
    }

    async fn wait(self, connection: &mut MultiplexedConnection) -> RedisResult<()> {
        let confirmed: usize =
            redis::cmd("WAIT").arg(self.replicas).arg(millis(self.timeout)).query_async(connection).await?;
        if confirmed < self.replicas {
            let detail = format!("{confirmed} of {} (`RedisSettings::replicas`)", self.replicas);
            return Err((ErrorKind::Client, "too few replicas have confirmed the operation", detail).into());
        }
        Ok(())
    }
}

/// The commands `WAIT` of one connection.
#[derive(Default)]
pub(super) struct SharedWaits {
    /// The result of the next one. An operation must not use one that was sent before its own reply.
    next: Mutex<Arc<OnceCell<RedisResult<()>>>>,
    /// Held while one is running.
    running: tokio::sync::Mutex<()>,
}

impl SharedWaits {
    /// Waits until the replicas have all writes of this connection, and all earlier ones. A replay needs this too: its record can
    /// be so new that a failover would lose it.
    pub(super) async fn confirm(
        &self,
        replication: Replication,
        connection: &mut MultiplexedConnection,
    ) -> RedisResult<()> {
        if replication.replicas == 0 {
            return Ok(());
        }

        let shared = Arc::clone(&self.next.lock());
        let wait = async || {
            let _running = self.running.lock().await;
            // The replies that the last command has held up arrive together.
            tokio::task::yield_now().await;

            *self.next.lock() = Arc::default();
            replication.wait(connection).await
        };
        shared.get_or_init(wait).await.clone()
    }
}
