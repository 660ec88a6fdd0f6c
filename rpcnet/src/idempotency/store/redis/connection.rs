//! The connection to Redis, which is replaced if it breaks or does not respond.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use redis::{
    Client, RedisResult, ScriptInvocation, Value,
    aio::{ConnectionManager, ConnectionManagerConfig},
};

use super::RedisSettings;

/// A connection to Redis.
///
/// A `ConnectionManager` reconnects after errors of its socket, but not after timeouts. If a firewall drops the connection,
/// or the host of Redis fails over, the socket reports no error for many minutes.
pub(super) struct RedisConnection {
    client: Client,
    config: ConnectionManagerConfig,
    /// The address of the `Arc` identifies the connection, so that concurrent timeouts replace it only once.
    current: Mutex<Arc<ConnectionManager>>,
}

impl RedisConnection {
    /// Creates a connection that is opened by its first command.
    pub(super) fn new(url: &str, settings: &RedisSettings) -> RedisResult<Self> {
        let (client, config) = (Client::open(url)?, connection_config(settings));
        let manager = ConnectionManager::new_lazy_with_config(client.clone(), config.clone())?;
        Ok(Self { client, config, current: Mutex::new(Arc::new(manager)) })
    }

    pub(super) fn current(&self) -> ConnectionManager {
        ConnectionManager::clone(&self.current.lock())
    }

    /// Runs a script. Repeats it once on a new connection if the current one breaks or does not respond.
    pub(super) async fn invoke(&self, script: &ScriptInvocation<'_>) -> RedisResult<Vec<Value>> {
        let used = Arc::clone(&self.current.lock());
        match script.invoke_async(&mut ConnectionManager::clone(&used)).await {
            Err(error) if error.is_timeout() => self.replace(&used)?,
            Err(error) if error.is_connection_dropped() => {}
            reply => return reply,
        }
        script.invoke_async(&mut self.current()).await
    }

    fn replace(&self, unresponsive: &Arc<ConnectionManager>) -> RedisResult<()> {
        let mut current = self.current.lock();
        if Arc::ptr_eq(&current, unresponsive) {
            *current =
                Arc::new(ConnectionManager::new_lazy_with_config(self.client.clone(), self.config.clone())?);
        }
        Ok(())
    }
}

fn connection_config(settings: &RedisSettings) -> ConnectionManagerConfig {
    /// The number of retries to connect. It is low because a call is waiting, which can be rejected with an error.
    const RETRIES: usize = 1;
    let timeout = (!settings.timeout.is_zero()).then_some(settings.timeout);
    ConnectionManagerConfig::new()
        .set_number_of_retries(RETRIES)
        .set_min_delay(Duration::from_millis(20))
        .set_max_delay(Duration::from_millis(200))
        .set_connection_timeout(timeout)
        .set_response_timeout(timeout)
}
