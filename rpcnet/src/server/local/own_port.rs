//! Lets a process call its server before that accepts other clients, and after it has drained.

use std::{sync::Arc, time::Duration};

use super::acceptor::LocalCalls;
use crate::{
    base::{Status, watch},
    call::{DrainNotice, GracePeriod, Request, Response},
    server::dispatcher::RequestDispatcher,
    transport::{Identity, Peer},
};

/// Keeps the services of a server alive for its [`OwnCalls`]. Dropping it aborts them.
///
/// The drain of the server does not notify these calls, and waits only for keyed ones, and for writes whose caller has given up.
#[derive(Debug)]
pub struct OwnPort {
    calls: OwnCalls,
    _dispatcher: Arc<RequestDispatcher>,
    grace: watch::Sender<Option<GracePeriod>>,
    resumable_calls: watch::Sender<()>,
}

/// The client side of an [`OwnPort`].
#[derive(Debug, Clone)]
pub struct OwnCalls(Arc<LocalCalls>);

impl OwnPort {
    pub(crate) fn new(dispatcher: &Arc<RequestDispatcher>) -> Self {
        let (grace, resumable_calls) = (watch::Sender::new(None), watch::Sender::new(()));
        let notice = DrainNotice { grace: grace.subscribe(), resumable_calls: resumable_calls.clone() };

        let calls = OwnCalls(Arc::new(LocalCalls::new(dispatcher, notice)));
        Self { calls, _dispatcher: Arc::clone(dispatcher), grace, resumable_calls }
    }

    /// Returns a handle for calls, which does not keep the services alive.
    pub fn calls(&self) -> OwnCalls {
        self.calls.clone()
    }

    /// Returns whether a call has an open stream that its client can resume.
    pub fn has_resumable_streams(&self) -> bool {
        !self.resumable_calls.is_closed()
    }

    /// Notifies the running calls that the port closes after this time.
    pub fn announce_drain(&self, grace: Duration) {
        self.grace.send_replace(Some(GracePeriod::from_now(grace)));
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
