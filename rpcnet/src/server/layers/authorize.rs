//! A layer that authorizes the calls to a server.

use std::{
    any::Any,
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use tower::{Layer, Service};

use super::server_request::ServerRequest;
use crate::{
    base::{Executed, MissingSetting, Status},
    call::{BoxError, ExecutionTracker, Response, ResponseFuture},
};

/// Authorizes the calls to a server with a function. Calls for which it returns an error are rejected before their arguments are
/// decoded.
///
/// To authorize callers by their TLS identity only, use [`ServerBuilder::allow`](crate::ServerBuilder::allow).
///
/// ```
/// use rpcnet::{Executed, Idempotency, Reason, Server, Status, layer::AuthorizeLayer};
///
/// // Clients without a certificate can only call methods that change nothing.
/// let read_only_guests = AuthorizeLayer::new(|request| {
///     let is_read = request.descriptor().is_some_and(|method| method.idempotency == Idempotency::Read);
///     if is_read || request.context().identity().is_some() {
///         return Ok(());
///     }
///     let message = format!("{} requires a client certificate", request.method());
///     Err(Status::new(Reason::Unauthenticated, Executed::No, message))
/// });
/// let server = Server::builder().layer(read_only_guests);
/// ```
///
/// If the function authenticates the caller, it must set the caller's [identity](ServerRequest::set_identity). Otherwise all
/// callers share the records of keyed calls, and a caller can get the response of another one.
///
/// The function must not block. It is called when the inner layers are ready. So with a concurrency limit inside this layer, a
/// call waits for its turn before it is rejected.
#[derive(Clone)]
pub struct AuthorizeLayer {
    authorize: Arc<AuthorizeFn>,
    missing: Option<MissingSetting>,
}

type AuthorizeFn = dyn Fn(&mut ServerRequest) -> Result<(), Status> + Send + Sync;

impl AuthorizeLayer {
    /// Creates a layer that calls `authorize` for each call. The caller gets the returned status with [`Executed::No`], whatever
    /// the status says.
    pub fn new(authorize: impl Fn(&mut ServerRequest) -> Result<(), Status> + Send + Sync + 'static) -> Self {
        Self { authorize: Arc::new(authorize), missing: None }
    }

    /// Keeps a server with this layer from starting. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn lacking(self, setting: MissingSetting) -> Self {
        Self { missing: Some(setting), ..self }
    }

    /// Returns the setting that a layer of any type lacks.
    pub(crate) fn missing_setting_of(layer: &dyn Any) -> Option<MissingSetting> {
        layer.downcast_ref::<Self>()?.missing.clone()
    }
}

impl<S> Layer<S> for AuthorizeLayer {
    type Service = Authorize<S>;

    fn layer(&self, inner: S) -> Authorize<S> {
        Authorize { inner, authorize: Arc::clone(&self.authorize) }
    }
}

impl fmt::Debug for AuthorizeLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthorizeLayer")
    }
}

/// The service that [`AuthorizeLayer`] creates.
#[derive(Clone)]
pub struct Authorize<S> {
    inner: S,
    authorize: Arc<AuthorizeFn>,
}

impl<S> Service<ServerRequest> for Authorize<S>
where
    S: Service<ServerRequest, Response = Response>,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.inner.poll_ready(cx).map_err(|error| ExecutionTracker::new(None).status_from_error(error))
    }

    fn call(&mut self, mut request: ServerRequest) -> ResponseFuture {
        if let Err(status) = (self.authorize)(&mut request) {
            return Box::pin(std::future::ready(Err(status.with_executed(Executed::No))));
        }
        let tracker = request.tracker.clone();
        let response = self.inner.call(request);
        Box::pin(async move { response.await.map_err(|error| tracker.status_from_error(error)) })
    }
}

impl<S: fmt::Debug> fmt::Debug for Authorize<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorize").field("inner", &self.inner).finish_non_exhaustive()
    }
}
