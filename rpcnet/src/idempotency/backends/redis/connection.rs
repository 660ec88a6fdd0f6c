//! The connection to the primary, which is replaced after each error.
//!
//! The errors that a new connection fixes are many: a broken socket, a timeout without an error of the socket, a primary that has
//! become a replica, a slot that has moved, a login that was revoked. `ConnectionManager` of redis-rs handles only the first.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use redis::{ErrorKind, RedisResult, ScriptInvocation, Value, aio::MultiplexedConnection};
use tokio::{sync::OnceCell, time::Instant};

use super::{
    discovery::{Discovery, Primary},
    location::Location,
    replication::{Replication, SharedWaits},
    settings::RedisSettings,
};

/// The minimum time between two attempts to connect, so that a lasting error does not cause a connection per call.
const CONNECT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A connection to the server that accepts writes.
pub(super) struct RedisConnection {
    discovery: Arc<Discovery>,
    replication: Replication,
    current: Mutex<Arc<Generation>>,
}

/// One attempt to connect. Concurrent operations share its result, and replace it only once.
struct Generation {
    not_before: Instant,
    connection: OnceCell<RedisResult<Primary>>,
    waits: SharedWaits,
}

impl RedisConnection {
    /// Creates a connection that is opened by its first command.
    pub(super) fn new(location: Location, settings: &RedisSettings) -> Self {
        let first = Generation {
            not_before: Instant::now(),
            connection: OnceCell::new(),
            waits: SharedWaits::default(),
        };
        Self {
            discovery: Discovery::new(location, settings),
            replication: Replication::new(settings),
            current: Mutex::new(Arc::new(first)),
        }
    }

    pub(super) async fn primary(&self) -> RedisResult<MultiplexedConnection> {
        Ok(self.connect(&self.current()).await?.connection)
    }

    /// Makes the next operation follow each failover that a sentinel had announced at `time`.
    pub(super) async fn follow_failovers_until(&self, time: Instant) {
        self.discovery.update_reports(time).await;
    }

    /// Runs a script, and waits for the replicas if it `writes`. After an error, repeats this once on a new connection.
    ///
    /// Sets `may_have_run` if Redis can have executed the script in an attempt that has failed.
    pub(super) async fn invoke(
        &self,
        script: &ScriptInvocation<'_>,
        writes: bool,
        may_have_run: &mut bool,
    ) -> RedisResult<Vec<Value>> {
        match self.attempt(script, writes, may_have_run).await {
            Err(_) => self.attempt(script, writes, may_have_run).await,
            reply => reply,
        }
    }

    async fn attempt(
        &self,
        script: &ScriptInvocation<'_>,
        writes: bool,
        may_have_run: &mut bool,
    ) -> RedisResult<Vec<Value>> {
        let generation = self.current();
        let primary = self.connect(&generation).await.inspect_err(|_| self.replace(&generation))?;
        if self.discovery.is_replaced(&primary) {
            self.replace(&generation);
            return Err((ErrorKind::Client, "the sentinels name another primary").into());
        }

        let mut connection = primary.connection;
        let reply = script.invoke_async(&mut connection).await.inspect_err(|error| {
            // An error with a code is a reply of Redis, which refuses a script before its first write.
            *may_have_run |= error.code().is_none();
            self.replace(&generation);
        })?;

        if !writes {
            return Ok(reply);
        }

        generation.waits.confirm(self.replication, &mut connection).await.inspect_err(|_| {
            *may_have_run = true;
            self.replace(&generation);
        })?;
        Ok(reply)
    }

    fn current(&self) -> Arc<Generation> {
        Arc::clone(&self.current.lock())
    }

    async fn connect(&self, generation: &Generation) -> RedisResult<Primary> {
        let connect = async || {
            if Instant::now() < generation.not_before {
                tokio::time::sleep_until(generation.not_before).await;
            }
            // Boxed, so that it does not enlarge the future of each call.
            Box::pin(self.discovery.connect_to_primary()).await
        };
        generation.connection.get_or_init(connect).await.clone()
    }

    fn replace(&self, failed: &Arc<Generation>) {
        let mut current = self.current.lock();
        if Arc::ptr_eq(&current, failed) {
            let not_before = (failed.not_before + CONNECT_INTERVAL_MIN).max(Instant::now());
            *current = Arc::new(Generation {
                not_before,
                connection: OnceCell::new(),
                waits: SharedWaits::default(),
            });
        }
    }
}
