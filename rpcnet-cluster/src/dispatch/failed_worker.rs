//! Waits until the cluster reports the worker of a call as failed, so that a resumable stream or a keyed call continues on another one.
//!
//! The connection can still be open: a worker that is cut off from the cluster may reply to pings, and yet get no further events.

use std::{net::SocketAddr, sync::Arc};

use rpcnet::{Executed, MethodName, Reason, Response, Status};

use super::call::Call;
use crate::{
    endpoint::Endpoint,
    registry::{Selector, Snapshot},
};

/// Completes when the worker has failed, and another one can take the call.
pub(super) fn wait_for_failure(call: &Call<'_>, addr: SocketAddr) -> impl Future<Output = ()> + use<> {
    let mut snapshots = call.shared.registry.watch();
    let (method, selector) = (call.request.name.clone(), call.shared.selection.selector().cloned());

    async move {
        let must_move = |snapshot: &Arc<Snapshot>| {
            has_failed(snapshot, addr) && has_successor(snapshot, &method, selector.as_ref())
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
        let selector = call.shared.selection.selector().cloned();
        mark.move_when(call.shared.registry.has_better_worker(endpoint.addr(), method.clone(), selector));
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

/// Without another worker, the stream stays: only gossip may have failed.
fn has_successor(snapshot: &Snapshot, method: &MethodName, selector: Option<&Selector>) -> bool {
    snapshot.workers.iter().any(|worker| {
        !worker.is_draining()
            && worker.may_serve(method)
            && selector.is_none_or(|selector| selector.matches(&worker.tags))
    })
}
