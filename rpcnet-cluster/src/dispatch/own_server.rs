//! Sends the calls of a draining worker to its own server if no other worker can take them.
//!
//! A draining worker gets no calls. But a handler that it has accepted can need another service of the same process, and the
//! last worker of a cluster has no other place for this call.

use std::sync::{Arc, Weak};

use rpcnet::{
    Context, Executed, Identity, Request, Response, ServerHandle, Status, metrics::CallTimer,
    workspace::SentCall,
};
use tokio::time::Instant;

use super::call::ClientShared;
use crate::registry::Worker;

/// The server of this process, during its drain.
#[derive(Debug)]
pub(super) struct OwnServer {
    handle: ServerHandle,
    /// The identity that the server would see on a connection from this process.
    identity: Option<Identity>,
    /// Has one owner per running server of the program, whose requests the drain waits for too.
    other_servers: Weak<()>,
    /// Has one further owner per running call of this client.
    own_calls: Arc<()>,
}

impl OwnServer {
    pub(super) fn new(handle: ServerHandle, identity: Option<Identity>, other_servers: Weak<()>) -> Self {
        Self { handle, identity, other_servers, own_calls: Arc::default() }
    }

    /// Returns the entry of this process if it is the only worker that can take the call.
    pub(super) fn only_worker(&self, shared: &ClientShared, request: &Request) -> Option<Worker> {
        // Only a channel marks an attempt as older than the records.
        if request.tracking_id().is_some_and(|id| shared.request_ids.is_untraceable(id)) {
            return None;
        }

        let own_id = shared.registry.balancer().own_node?;
        let snapshot = shared.registry.snapshot();

        let has_method = |worker: &&Worker| shared.selection.serves(worker, request);
        let (mut own, others): (Vec<_>, Vec<_>) =
            snapshot.workers.iter().filter(has_method).partition(|worker| worker.id == own_id);

        // Another draining worker can have the record of a keyed call.
        let needs_handover = request.request_id.is_some() && self.handle.keyed_gauge().has_own_records();
        let is_alone =
            others.iter().all(|other| other.is_starting() || other.is_draining() && !needs_handover);
        own.pop().filter(|_| is_alone && self.accepts_call()).cloned()
    }

    /// Makes one attempt, without a connection.
    pub(super) async fn invoke(
        &self,
        shared: &ClientShared,
        worker: Worker,
        mut request: Request,
    ) -> Result<Response, Status> {
        let _running = Arc::clone(&self.own_calls);
        let (now, request_ids) = (Instant::now(), &shared.request_ids);

        // The server rejects a request id that has gone to another worker before.
        let id = request.tracking_id();
        let first_sent_at = request.options.get_first_sent_at();
        let prior = id
            .and_then(|id| request_ids.record_attempt(now.into_std(), id, worker.instance(), first_sent_at));
        request.prior_attempt = prior;

        let call = SentCall::of(&request);
        let mut timer = CallTimer::start(&mut request, now);
        let mut result = self.handle.invoke_own(worker.addr.into(), self.identity.clone(), request).await;
        timer.finish_and_watch(&mut result);

        if let (Some(id), Err(status)) = (id, &result)
            && status.executed() == Executed::No
        {
            request_ids.record_rejection(id, prior.is_none());
        }
        call.settle(&**request_ids, &mut result);
        result
    }

    /// Returns whether a new call can belong to accepted work, which includes the tasks of a handler. Otherwise a background loop
    /// could keep the drain from ending.
    fn accepts_call(&self) -> bool {
        self.handle.is_serving()
            || Context::current().is_some()
            || self.other_servers.strong_count() > 0
            || self.handle.load().running() >= Arc::strong_count(&self.own_calls)
    }
}
