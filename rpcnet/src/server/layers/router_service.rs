//! The methods of a server as a `tower::Service`.

use std::{
    fmt,
    task::{Context, Poll},
};

use tower::Service;

use super::server_request::ServerRequest;
use crate::{
    base::Status,
    call::{BoxError, ExecutionTracker, Response, ResponseFuture},
};

/// All methods of a server as one `tower::Service`: the service that a layer of
/// [`ServerBuilder::layer`](crate::ServerBuilder::layer) wraps. Includes the layers that are further inside.
///
/// Without layers inside, it is always ready.
#[derive(Default)]
pub struct RouterService(Option<Box<dyn DynService>>);

/// An object-safe service that can be cloned.
trait DynService: Send + Sync {
    fn clone_box(&self) -> Box<dyn DynService>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>>;

    /// Must be called only after `poll_ready` has returned `Ready`.
    fn call(&mut self, request: ServerRequest) -> ResponseFuture;
}

impl<S> DynService for S
where
    S: Service<ServerRequest, Response = Response> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    fn clone_box(&self) -> Box<dyn DynService> {
        Box::new(self.clone())
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        // The new tracker reports that nothing ran, which is true for this service. If an outer layer has passed the call on
        // before, for example to retry it, the tracker of the call corrects the status.
        Service::poll_ready(self, cx).map_err(|error| ExecutionTracker::new(None).status_from_error(error))
    }

    fn call(&mut self, request: ServerRequest) -> ResponseFuture {
        let tracker = request.tracker.clone();
        let response = Service::call(self, request);
        Box::pin(async move { response.await.map_err(|error| tracker.status_from_error(error)) })
    }
}

impl RouterService {
    /// Wraps a service that a layer has created.
    pub(super) fn from_service<S>(service: S) -> Self
    where
        S: Service<ServerRequest, Response = Response> + Clone + Send + Sync + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send + 'static,
    {
        Self(Some(Box::new(service)))
    }
}

impl Service<ServerRequest> for RouterService {
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match &mut self.0 {
            Some(layered) => layered.poll_ready(cx),
            None => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: ServerRequest) -> ResponseFuture {
        match &mut self.0 {
            Some(layered) => layered.call(request),
            None => Box::pin(request.run()),
        }
    }
}

impl Clone for RouterService {
    fn clone(&self) -> Self {
        Self(self.0.as_ref().map(|layered| layered.clone_box()))
    }
}

impl fmt::Debug for RouterService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RouterService").field("layered", &self.0.is_some()).finish()
    }
}
