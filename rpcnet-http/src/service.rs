//! The paths of an HTTP server as a tower service.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    extract::ConnectInfo,
    http::Request,
    response::Response,
};
use bytes::Bytes;
use rpcnet::{Identity, transport::BoxFuture};
use tokio::sync::watch;
use tower::Service;

use crate::{access::UNKNOWN_PEER, connection::ShutdownSignal, routes::Routes, source::Source};

/// The paths of an [`HttpServer`](crate::HttpServer) as a tower service, for an existing axum application.
///
/// The settings for access, origins and bodies apply as on a port. Without a token or `allow_anonymous`, the service accepts
/// only clients on this host. It needs their address as [`ConnectInfo<SocketAddr>`] for this, and otherwise serves only
/// the health checks. Methods see an unknown address as `0.0.0.0:0`.
///
/// The service cannot know who reaches the application, so it never counts as development. A client gets a trace id instead of an `AppError`,
/// unless [`allow_monitoring`](crate::HttpServerBuilder::allow_monitoring) lists it.
///
/// Cloning is cheap. The service keeps its HTTP server running.
///
/// ```
/// use rpcnet::Server;
/// use rpcnet_http::{HttpExt, HttpServer};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let shop_token = "a";
/// let http = HttpServer::builder().bearer_tokens([("shop", shop_token)])?.build().await?;
/// let server = Server::builder().http(&http).bind("127.0.0.1:0").await?;
///
/// let app: axum::Router = axum::Router::new().nest_service("/rpc", http.service());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct HttpService {
    routes: Arc<Routes>,
    shutdown: watch::Sender<Option<Duration>>,
    is_authenticated: bool,
}

impl HttpService {
    pub(crate) fn new(routes: Arc<Routes>, shutdown: watch::Sender<Option<Duration>>) -> Self {
        Self { routes, shutdown, is_authenticated: false }
    }

    /// Leaves the authentication to the application, whose layer must insert an [`Identity`] into the extensions of each request.
    ///
    /// Without one, only the health checks work. Tokens and `allow_anonymous` then apply only to the port of the HTTP server, and
    /// these clients can read the metrics and the page only if
    /// [`allow_monitoring`](crate::HttpServerBuilder::allow_monitoring) lists them.
    ///
    /// An `App` in development then believes each program on its host that names the client of a keyed call, as its workers do.
    #[must_use]
    pub fn authenticated(self) -> Self {
        self.routes.process.has_authenticated_service.store(true, Ordering::Relaxed);
        Self { is_authenticated: true, ..self }
    }
}

impl<B> Service<Request<B>> for HttpService
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut request = request.map(Body::new);
        let address = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let peer = address.map_or(UNKNOWN_PEER, |address| address.0.into());
        let identity = self.is_authenticated.then(|| request.extensions().get::<Identity>().cloned());

        // The parameters of a prefix such as `/tenants/{id}` would be mixed with those of the paths.
        request.extensions_mut().clear();

        let routes = Arc::clone(&self.routes);
        let shutdown = ShutdownSignal(self.shutdown.subscribe());
        Box::pin(async move {
            let source = Source::Application { peer, identity, shutdown: shutdown.clone() };
            let response = routes.respond(request, source).await;

            // A shutdown waits for this.
            drop(shutdown);
            Ok(response)
        })
    }
}
