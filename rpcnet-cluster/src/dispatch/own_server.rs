//! Sends the calls of a starting or draining worker to its own server if no other worker can take them.
//!
//! A draining worker gets no calls. But a handler that it has accepted can need another service of the same process, and the
//! last worker of a cluster has no other place for this call. `own_components` decides about all other calls of an app with components.

use std::sync::{Arc, OnceLock, Weak};

use rpcnet::{
    Context, Executed, Identity, Request, Response, ServerHandle, Status, metrics::CallTimer,
    transport::Peer, workspace::SentCall,
};
use tokio::time::Instant;

use super::{call::ClientShared, own_components::OwnComponents};
use crate::{base::Instance, registry::Worker};

/// The server of this process.
#[derive(Debug, Default)]
pub(super) struct OwnServer {
    /// The identity that the server would see on a connection from this process.
    pub(super) identity: OnceLock<Option<Identity>>,
    pub(super) draining: OnceLock<DrainingServer>,
    pub(super) components: OnceLock<Arc<OwnComponents>>,
    /// Has one further owner per running call of this client.
    own_calls: Arc<()>,
}

/// The server during its drain, which waits for the calls that it gets this way.
#[derive(Debug)]
pub(super) struct DrainingServer {
    pub(super) handle: ServerHandle,
    /// Has one owner per running server of the program, whose requests the drain waits for too.
    pub(super) other_servers: Weak<()>,
}

impl OwnServer {
    /// Returns whether the worker is starting or draining, so that a call may need its own server.
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.draining.get().is_some() || self.components.get().is_some_and(|components| components.is_used())
    }

    /// Returns the draining server and its entry in the registry if it is the only worker that can take the call.
    pub(super) fn only_worker(
        &self,
        shared: &ClientShared,
        request: &Request,
    ) -> Option<(&DrainingServer, Worker)> {
        let server = self.draining.get()?;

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
        let needs_handover = request.request_id.is_some() && server.handle.keyed_gauge().has_own_records();
        let is_alone =
            others.iter().all(|other| other.is_starting() || other.is_draining() && !needs_handover);
        let worker = own.pop().filter(|_| is_alone && self.belongs_to_drain(server, request))?;
        Some((server, worker.clone()))
    }

    /// Makes one attempt at the draining server.
    pub(super) async fn invoke_draining(
        &self,
        shared: &ClientShared,
        (server, worker): (&DrainingServer, Worker),
        request: Request,
    ) -> Result<Response, Status> {
        let send = |identity, request| server.handle.invoke_own(worker.addr.into(), identity, request);
        self.invoke(shared, worker.instance(), request, send).await
    }

    /// Makes one attempt at a component that is ready.
    pub(super) async fn invoke_component(
        &self,
        shared: &ClientShared,
        components: &OwnComponents,
        instance: Instance,
        request: Request,
    ) -> Result<Response, Status> {
        let node = components.node();
        let peer = Peer::from(node.rpc_addr.unwrap_or(node.addr));

        let send = |identity, request| components.calls.invoke(peer, identity, request);
        let result = self.invoke(shared, instance, request, send).await;
        *components.last_call_end.lock() = Instant::now();
        result
    }

    async fn invoke<F: Future<Output = Result<Response, Status>>>(
        &self,
        shared: &ClientShared,
        instance: Instance,
        mut request: Request,
        send: impl FnOnce(Option<Identity>, Request) -> F,
    ) -> Result<Response, Status> {
        let _running = Arc::clone(&self.own_calls);
        let (now, request_ids) = (Instant::now(), &shared.request_ids);

        // The server rejects a request id that has gone to another worker before.
        let id = request.tracking_id();
        let first_sent_at = request.options.get_first_sent_at();
        let prior = id.and_then(|id| request_ids.record_attempt(now.into_std(), id, instance, first_sent_at));
        request.prior_attempt = prior;

        let call = SentCall::of(&request);
        let mut timer = CallTimer::start(&mut request, now);
        let mut result = send(self.identity.get().cloned().flatten(), request).await;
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
    fn belongs_to_drain(&self, server: &DrainingServer, request: &Request) -> bool {
        let handle = &server.handle;
        let has_components = self.components.get().is_some();

        match Context::current() {
            // A handler that a component has called is not part of the drain, so `is_draining` is false for it.
            Some(call) => !has_components || handle.is_serving() || call.is_draining(),
            // A job can read its stream until it stops, which is after the drain.
            None if has_components && (request.streaming || handle.has_stopped()) => false,
            None => {
                handle.is_serving()
                    || server.other_servers.strong_count() > 0
                    || handle.load().running() >= Arc::strong_count(&self.own_calls)
            }
        }
    }
}
