//! The load of a server and of its methods, for metrics.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{Admission, now};
use crate::call::MethodName;

/// The current load of a server, returned by [`Server::load`](crate::Server::load).
///
/// The methods return current values as long as the server serves. A call counts until its handler has stopped, even if its
/// client gave up earlier. A call that returns a stream counts until its method has returned, not until the stream has ended.
/// Calls to RpcNet's own methods do not count.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
///
/// let server = Server::builder().bind("127.0.0.1:0").await?;
/// let load = server.load();
/// tokio::spawn(server.serve());
/// assert_eq!((load.running(), load.queued(), load.shed()), (0, 0, 0));
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct ServerLoad(pub(crate) Arc<Admission>);

/// The load of one method, returned by [`ServerLoad::methods`].
///
/// ```
/// fn log(load: &rpcnet::ServerLoad) {
///     for method in load.methods().iter().filter(|method| method.queued > 0) {
///         println!("{} calls wait for {}, whose limit is {:?}", method.queued, method.method, method.limit);
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MethodLoad {
    /// The full name, such as `Orders/get`.
    pub method: MethodName,
    /// The number of its [slots](crate::ServerBuilder::slots), or the limit that the server has found. `None` while it needs none.
    pub limit: Option<usize>,
    /// The number of running calls. While the method has a `limit`, this includes the response streams that count towards it.
    pub running: usize,
    /// The number of calls in the queue.
    pub queued: usize,
    /// The number of rejected calls. A call that tries another worker instead of waiting does not count.
    pub shed: u64,
    /// The number of calls that have started after a wait in the queue.
    pub waits: u64,
    /// The sum of these waits.
    pub wait_time: Duration,
}

impl ServerLoad {
    /// Returns the number of running calls.
    pub fn running(&self) -> usize {
        self.0.lock().scheduler.running
    }

    /// Returns the number of calls that are waiting in the queue.
    pub fn queued(&self) -> usize {
        self.0.lock().scheduler.queued
    }

    /// Returns the number of connections.
    pub fn connections(&self) -> usize {
        self.0.connections.load(Relaxed)
    }

    /// Returns the number of bytes that count towards [`request_bytes_max`](crate::ServerBuilder::request_bytes_max).
    pub fn request_bytes(&self) -> usize {
        self.0.memory.used()
    }

    /// Returns the number of calls that were rejected because the server was busy, since it was created.
    pub fn shed(&self) -> u64 {
        self.methods().iter().map(|method| method.shed).sum()
    }

    /// Returns the time in which any call was waiting in the queue, since the server was created.
    ///
    /// Its rate is the signal to scale on: near 0 while the server has room, and 1 while it is overloaded.
    pub fn saturated_time(&self) -> Duration {
        self.0.lock().scheduler.waiting_time(now())
    }

    /// Returns the load of each method, sorted by name. Empty until the server serves.
    pub fn methods(&self) -> Vec<MethodLoad> {
        let state = self.0.lock();
        let loads = self.0.methods.get().into_iter().flatten().enumerate().map(|(index, method)| {
            let (counts, queued, limit) = state.scheduler.method_load(now(), index);
            MethodLoad {
                method: method.name.clone(),
                limit,
                running: counts.running,
                queued,
                shed: counts.shed,
                waits: counts.waits,
                wait_time: counts.wait_time,
            }
        });

        let mut loads: Vec<_> = loads.collect();
        drop(state);
        loads.sort_unstable_by(|a, b| str::cmp(&a.method, &b.method));
        loads
    }
}
