//! Accepts the calls that a gateway in this process makes on behalf of its clients, and those of a draining worker to itself.
//!
//! They have no connection, which would cost more than a short handler. This file applies the limits of one: it reserves memory,
//! limits the size of messages, and delays the drain.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::{runtime::Handle, time::Instant};

use super::call::LocalCall;
use crate::{
    base::{Executed, MethodId, Reason, Status, watch},
    call::{
        AttemptTerms, DrainNotice, Failure, PeerInfo, PriorAttempt, Request, Response, step_call::StepCall,
    },
    client::channel::build_retry_head,
    server::dispatcher::RequestDispatcher,
    transport::{Identity, Peer},
    wire::{CallHead, ConnectionMemory, Limits, check_arguments_len},
};

/// The local calls of a running server.
#[derive(Debug)]
pub(crate) struct LocalCalls {
    /// Weak, because the handles of a server must not keep its services and its store alive.
    pub(crate) dispatcher: Weak<RequestDispatcher>,
    /// The runtime of the server. That of the gateway can differ.
    runtime: Handle,
    memory: ConnectionMemory,
    drain_notice: DrainNotice,
    /// True once the server has stopped. Each running call holds a receiver.
    is_stopped: watch::Sender<bool>,
}

impl LocalCalls {
    pub(crate) fn new(dispatcher: &Arc<RequestDispatcher>, drain_notice: DrainNotice) -> Self {
        // The calls belong to many clients, so only the limit of the whole server applies.
        let limits = Limits { buffered_bytes_max: usize::MAX / 2, ..dispatcher.limits };
        Self {
            dispatcher: Arc::downgrade(dispatcher),
            runtime: Handle::current(),
            memory: ConnectionMemory::new(&dispatcher.admission.memory, &limits),
            drain_notice,
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Waits until no call and no stream is running.
    pub(crate) async fn finished(&self) {
        self.is_stopped.closed().await;
    }

    /// Aborts the running calls and streams.
    pub(crate) fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    pub(crate) fn forbids(&self, method: &str, identity: Option<&Identity>) -> bool {
        let Some(dispatcher) = self.dispatcher.upgrade() else { return false };
        dispatcher
            .router
            .find(MethodId::from_name(method))
            .is_some_and(|route| route.check_access(identity).is_err())
    }

    /// Runs a call. A draining server accepts only keyed calls, and only while `accepts_replays` returns true.
    pub(crate) async fn invoke(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        request: Request,
        accepts_replays: impl FnOnce() -> bool,
    ) -> Result<Response, Status> {
        // The call counts as running before the check, so that a drain which starts in between waits for it.
        let is_stopped = self.is_stopped.subscribe();
        let is_replay_only = self.drain_notice.is_draining();
        let is_accepted = !is_replay_only || request.request_id.is_some() && accepts_replays();
        let dispatcher = self.dispatcher.upgrade().filter(|_| is_accepted).ok_or_else(not_serving)?;

        let peer = PeerInfo { is_replay_only, ..self.peer_info(peer, identity) };
        self.run(dispatcher, peer, request, is_stopped).await
    }

    /// Runs a call of a client in this process, until the server has stopped.
    pub(crate) async fn invoke_own(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        mut request: Request,
    ) -> Result<Response, Status> {
        let is_stopped = self.is_stopped.subscribe();
        let dispatcher =
            self.dispatcher.upgrade().filter(|_| !*is_stopped.borrow()).ok_or_else(not_serving)?;

        request.adapt_to(&dispatcher.methods, AttemptTerms::default())?;
        self.run(dispatcher, self.peer_info(peer, identity), request, is_stopped).await
    }

    fn peer_info(&self, peer: Peer, identity: Option<Identity>) -> PeerInfo {
        PeerInfo {
            address: peer.socket_addr(),
            identity,
            accepted_at: Some(Instant::now().into_std()),
            drain_notice: Some(self.drain_notice.clone()),
            ..PeerInfo::default()
        }
    }

    async fn run(
        &self,
        dispatcher: Arc<RequestDispatcher>,
        peer: PeerInfo,
        request: Request,
        is_stopped: watch::Receiver<bool>,
    ) -> Result<Response, Status> {
        let now = peer.accepted_at.map_or_else(Instant::now, Instant::from_std);
        let name = request.name.clone();
        let call = self.receive(&dispatcher, Arc::new(peer), request, now, is_stopped);
        let call = call.map_err(|status| status.with_context(&name))?;

        let result = call.run(dispatcher, now).await.or_else(Failure::into_result).and_then(limit_response);
        result.map_err(|status| status.with_context(name))
    }

    /// Checks a request against the limits, and reserves its memory.
    fn receive(
        &self,
        dispatcher: &RequestDispatcher,
        peer: Arc<PeerInfo>,
        request: Request,
        now: Instant,
        is_stopped: watch::Receiver<bool>,
    ) -> Result<LocalCall, Status> {
        let declared = request.options.get_first_sent_at();
        let declared =
            declared.map(|first_sent_at| PriorAttempt { first_sent_at, sent_to_other_target: false });
        let prior =
            StepCall::attempts_to_cover(&request, PriorAttempt::merge(declared, request.prior_attempt));
        let retry = request.request_id.and_then(|_| build_retry_head(prior, now));
        let mut head = CallHead { retry, ..request.head(None, AttemptTerms::default()) };

        check_arguments_len(request.arguments_len(), &dispatcher.limits)?;
        let memory = self.memory.reserve_call(&head, head.encoded_len(), request.arguments_len(), true)?;
        let named_peer = dispatcher.gateways.take_caller(&mut head, &peer, &dispatcher.router)?;

        Ok(LocalCall {
            request,
            head,
            peer: named_peer.unwrap_or(peer),
            memory,
            runtime: self.runtime.clone(),
            is_stopped: Some(is_stopped),
        })
    }
}

/// Applies the limit of a client with default settings, which a forwarded call has too.
fn limit_response(response: Response) -> Result<Response, Status> {
    check_response_len("the response", &response.payload)?;

    let check_item = |item: Bytes| check_response_len("an item", &item).map(|()| item);
    Ok(Response { items: response.items.map(|items| items.try_map(check_item)), ..response })
}

fn check_response_len(subject: &str, message: &Bytes) -> Result<(), Status> {
    let (len, max) = (message.len(), Limits::default().message_bytes_max);
    if len <= max as usize {
        return Ok(());
    }

    let message = format!(
        "{subject} has {len} bytes, but the HTTP port and calls within a process have a fixed limit of {max}; return a stream of \
         smaller items"
    );
    Err(Status::new(Reason::MessageTooLarge, Executed::Yes, message))
}

pub(crate) fn not_serving() -> Status {
    let message = "the server has not started to serve, or is shutting down; retry later or on another node";
    Status::new(Reason::Draining, Executed::No, message)
}
