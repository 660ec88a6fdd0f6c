//! Checks the version of a call that has passed the layers, and lets it wait until its method has room.
//!
//! [`admission`](crate::server::admission) decides when a call starts, and when it is rejected.

use std::sync::Arc;

use super::launcher::Launcher;
#[cfg(feature = "tower")]
use crate::server::{
    call::detached::DetachedCalls,
    layers::{self, LayerStack, Layers},
};
use crate::{
    base::{Reason, Sentence, Status},
    call::{Response, Verb},
    descriptor::Idempotency,
    server::{
        admission::{Admission, RunPermit},
        keyed::{self, KeyedCalls, WaitEnd},
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
            versions::{check_keyed_fields, check_version},
        },
    },
};

/// The part of the path of a call between its layers and its handler.
#[derive(Debug)]
pub(super) struct CallQueue {
    admission: Arc<Admission>,
    keyed: Arc<KeyedCalls>,
    /// The layers of `ServerBuilder::layer_once`, if the server has any. They pass their calls to `launcher`.
    #[cfg(feature = "tower")]
    once_layers: Option<Arc<LayerStack>>,
    launcher: Launcher,
}

impl CallQueue {
    pub(super) fn new(admission: Arc<Admission>, keyed: Arc<KeyedCalls>, launcher: Launcher) -> Self {
        Self {
            admission,
            keyed,
            #[cfg(feature = "tower")]
            once_layers: None,
            launcher,
        }
    }

    #[cfg(feature = "tower")]
    pub(super) fn with_once_layers(self, layers: Layers, detached: &Arc<DetachedCalls>) -> Self {
        let launcher = self.launcher.clone();
        let once_layers =
            layers.build(&self.keyed, detached, move |route, request| launcher.start(route, request));
        Self { once_layers, ..self }
    }

    /// Starts a call at once if its method has room. Otherwise returns a future that first waits in the queue.
    #[inline]
    pub(super) fn enter(
        self: &Arc<Self>,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        if route.verb(request.context.head().method) == Some(Verb::Status) {
            return self.launcher.read_status(route, request);
        }

        // Its error contains the server's signature, which a client must not get before the layers have authorized the call.
        let mut checked = check_version(route, &mut request);
        if route.idempotency == Idempotency::Keyed {
            checked = checked.and_then(|()| check_keyed_fields(route.method, &request));
            if let Some(refusal) =
                checked.as_ref().err().filter(|status| Sentence::UnknownField.is_in(status))
            {
                return Ok(Box::pin(Arc::clone(self).replay_or_refuse(
                    Arc::clone(route),
                    request,
                    refusal.clone(),
                )));
            }
        }
        checked?;
        keyed::check_request_id(&self.keyed, route, &request.context)?;

        // The methods of RpcNet have no index, and never wait.
        if let Some(&method) = route.admission_index.get() {
            request.permits.server = self.admission.try_admit(method, &request.context);

            // A handler that never awaits yields once despite its permit, so that admission sees the calls behind it.
            if request.permits.server.as_ref().is_none_or(RunPermit::computes) {
                return Ok(Box::pin(Arc::clone(self).wait_and_start(Arc::clone(route), method, request)));
            }
        }
        self.start_admitted(route, request)
    }

    /// Refuses a keyed call with an unknown field, and leaves no claim. If another version has run its request, the call gets the
    /// recorded response instead: after a rollback, no other worker could return it.
    async fn replay_or_refuse(
        self: Arc<Self>,
        route: Arc<Route>,
        mut request: ReceivedRequest,
        refusal: Status,
    ) -> Result<Response, Status> {
        keyed::check_request_id(&self.keyed, &route, &request.context)?;
        if !keyed::has_answer(&self.keyed, &route, &request.context, &request.payload).await? {
            return Err(refusal);
        }

        let is_shared = self.keyed.cache.records.is_shared();
        request.permits.refusal = Some(refusal.clone());
        let response = self.start_admitted(&route, request);
        drop(self);

        match async { response?.await }.await {
            // This server can compare only the bytes of the arguments, and cannot run them again. One that knows the field can.
            Err(status)
                if is_shared
                    && (status.reason() == Reason::RequestIdReused
                        || Sentence::UnknownField.is_in(&status)) =>
            {
                Err(refusal.with_earlier_attempt())
            }
            result => result,
        }
    }

    /// Starts a call that cannot start at once. It is not detached and has no record before that, so its client can withdraw it.
    async fn wait_and_start(
        self: Arc<Self>,
        route: Arc<Route>,
        method: usize,
        mut request: ReceivedRequest,
    ) -> Result<Response, Status> {
        let context = request.context.clone();

        // The waits are boxed, so that a running call has no memory for them.
        if let Some(permit) = &mut request.permits.server {
            permit.let_others_arrive().await;
        } else if route.idempotency == Idempotency::Keyed {
            let wait =
                Box::pin(keyed::wait_for_permit(&self.keyed, &route, method, &context, &request.payload));
            match wait.await? {
                WaitEnd::Admitted(permit) => request.permits.server = Some(permit),
                WaitEnd::NeedsNoPermit => {}
                WaitEnd::Refused(status) => request.permits.refusal = Some(status),
            }
        } else {
            let wait = Box::pin(self.admission.admit(method, &context, context.head().queue.wait));
            request.permits.server = Some(wait.await?);
        }

        let response = self.start_admitted(&route, request)?;
        drop(self);
        response.await
    }

    /// Passes a call that has left the queue to the layers of `layer_once`, or runs it.
    #[inline]
    fn start_admitted(&self, route: &Arc<Route>, request: ReceivedRequest) -> Result<HandlerFuture, Status> {
        #[cfg(feature = "tower")]
        if let Some(stack) = &self.once_layers {
            return Ok(layers::call_once(stack, route, request));
        }
        self.launcher.start(route, request)
    }
}
