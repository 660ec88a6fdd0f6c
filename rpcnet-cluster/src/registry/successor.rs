//! Decides whether the resumable streams of a worker should move to another one.

use std::net::SocketAddr;

use rpcnet::MethodName;

use super::{Selector, Worker, WorkerRegistry};

impl WorkerRegistry {
    /// Returns a condition that holds while the worker at `addr` is draining or not ready, and another one can take its calls.
    pub(crate) fn has_better_worker(
        &self,
        addr: SocketAddr,
        method: MethodName,
        selector: Option<Selector>,
    ) -> impl Fn() -> bool + Send + use<> {
        let snapshots = self.watch();
        let takes_calls = |worker: &Worker| worker.is_ready() && !worker.is_draining();

        move || {
            let workers = &snapshots.borrow().workers;
            let matches = |worker: &Worker| selector.as_ref().is_none_or(|it| it.matches(&worker.tags));

            // After a restart, the list can have two processes with this address.
            workers.iter().filter(|worker| worker.addr == addr).map(takes_calls).max() == Some(false)
                && workers
                    .iter()
                    .any(|other| takes_calls(other) && other.may_serve(&method) && matches(other))
        }
    }
}
