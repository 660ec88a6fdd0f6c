//! Decides when a resumable stream or a keyed call continues on another worker, mostly because the cluster reports its own as failed.
//!
//! The connection can still be open: a worker that is cut off from the cluster may reply to pings, and yet get no further events.

use std::{net::SocketAddr, sync::Arc};

use rpcnet::{Executed, Reason, Response, Status};

use super::call::Call;
use crate::{
    endpoint::Endpoint,
    registry::{Snapshot, Worker},
};

/// Completes when the worker has failed, and another one can take the call.
pub(super) fn wait_for_failure(call: &Call<'_>, addr: SocketAddr) -> impl Future<Output = ()> + use<> {
    let mut snapshots = call.shared.registry.watch();
    let is_successor = is_successor(call);

    async move {
        // Without another worker, the stream stays: only gossip may have failed.
        let must_move = |snapshot: &Arc<Snapshot>| {
            has_failed(snapshot, addr) && snapshot.workers.iter().any(&is_successor)
        };
        if snapshots.wait_for(must_move).await.is_err() {
            // The source of the registry has ended.
            std::future::pending::<()>().await;
        }
    }
}

#[cold]
pub(super) fn end_if_worker_fails(call: &Call<'_>, response: Response, endpoint: &Arc<Endpoint>) -> Response {
    let (method, endpoint) = (call.request.name.clone(), Arc::clone(endpoint));
    let has_failed = wait_for_failure(call, endpoint.addr());

    if let Some(mark) = call.request.options.get_resume_mark() {
        mark.move_when(has_better_worker(call, endpoint.addr()));
    }

    let failure = async move {
        has_failed.await;

        let message = format!("{method}: the cluster has reported {endpoint} as failed");
        Status::new(Reason::ConnectionLost, Executed::Yes, message)
    };
    Response { items: response.items.map(|items| items.abort_on(failure)), ..response }
}

/// Compares addresses, not node ids: after a restart, the endpoint of the old process leads to the new one.
fn has_failed(snapshot: &Snapshot, addr: SocketAddr) -> bool {
    snapshot.failed_workers.iter().any(|failed| failed.addr() == Some(addr))
        && snapshot.workers.iter().all(|worker| worker.addr != addr)
}

/// Returns a condition that holds while another worker has the key of a routed call. For other calls, it holds while the worker at
/// `addr` is draining or not ready, and another one is ready.
fn has_better_worker(call: &Call<'_>, addr: SocketAddr) -> impl Fn() -> bool + Send + use<> {
    let snapshots = call.shared.registry.watch();
    let is_successor = is_successor(call);
    let (method, key) = (call.request.method, call.route_key());

    move || {
        let workers = &snapshots.borrow().workers;
        let mut successors = workers.iter().filter(|worker| is_successor(worker));

        if let Some(key) = key {
            let can_serve = |worker: &&Worker| {
                !worker.endpoint().lacks_method(method) && worker.endpoint().probe_if_failed()
            };
            let owner = successors
                .filter(can_serve)
                .min_by_key(|worker| (!worker.is_ready(), worker.endpoint().route_order(key)));
            return owner.is_some_and(|owner| owner.addr != addr);
        }

        // After a restart, the list can have two processes with this address.
        let own = workers.iter().filter(|worker| worker.addr == addr);
        own.map(|worker| worker.is_ready() && !worker.is_draining()).max() == Some(false)
            && successors.any(Worker::is_ready)
    }
}

fn is_successor(call: &Call<'_>) -> impl Fn(&Worker) -> bool + use<> {
    let (method, selector) = (call.request.name.clone(), call.shared.selection.selector().cloned());
    move |worker| {
        !worker.is_draining()
            && worker.may_serve(&method)
            && selector.as_ref().is_none_or(|selector| selector.matches(&worker.tags))
    }
}
