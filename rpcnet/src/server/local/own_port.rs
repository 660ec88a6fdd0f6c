//! Lets a process call its server before that accepts other clients, and after it has drained.

use std::sync::Arc;

use super::acceptor::LocalCalls;
use crate::{
    base::{Status, watch},
    call::{DrainNotice, GracePeriod, Request, Response},
    server::dispatcher::RequestDispatcher,
    transport::{Identity, Peer},
};

/// Keeps the services of a server alive for its [`OwnCalls`]. Dropping it aborts them.
///
/// These calls do not take part in the drain of the server: it neither notifies them nor waits for them.
#[derive(Debug)]
pub struct OwnPort {
    calls: OwnCalls,
    _dispatcher: Arc<RequestDispatcher>,
    _grace: watch::Sender<Option<GracePeriod>>,
}

/// The client side of an [`OwnPort`].
#[derive(Debug, Clone)]
pub struct OwnCalls(Arc<LocalCalls>);

impl OwnPort {
    pub(crate) fn new(dispatcher: &Arc<RequestDispatcher>) -> Self {
        let grace = watch::Sender::new(None);
        let notice = DrainNotice { grace: grace.subscribe(), resumable_calls: watch::Sender::new(()) };

        let calls = OwnCalls(Arc::new(LocalCalls::new(dispatcher, notice)));
        Self { calls, _dispatcher: Arc::clone(dispatcher), _grace: grace }
    }

    /// Returns a handle for calls, which does not keep the services alive.
    pub fn calls(&self) -> OwnCalls {
        self.calls.clone()
    }
}

impl Drop for OwnPort {
    fn drop(&mut self) {
        self.calls.0.stop();
    }
}

impl OwnCalls {
    /// Runs a call. The layers, the access rules and the limits of the server apply.
    pub async fn invoke(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        request: Request,
    ) -> Result<Response, Status> {
        self.0.invoke_own(peer, identity, request).await
    }
}
