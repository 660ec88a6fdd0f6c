//! Accepts HTTP connections, limits their number, and shuts them down.
//!
//! A full port stops accepting, so that a burst waits in the backlog of the operating system and needs no file descriptors. Meanwhile
//! it makes room: it evicts idle connections, and closes the others after their next response.

use std::{collections::HashMap, convert::Infallible, future::poll_fn, pin::pin, sync::Arc, time::Duration};

use axum::http::{HeaderValue, Request, Response, Version, header};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rpcnet::transport::{AcceptedConnection, Listener, tls::Tls};
use tokio::{
    task::{self, JoinSet},
    time::{Instant, timeout},
};

use crate::{
    connection::{Capacity, Connection, Exchange, ShutdownSignal, WatchedBody, WatchedStream},
    routes::Routes,
    source::Source,
};

/// The size of a connection's buffers, which also limits the headers of a request.
const BUFFER_BYTES_MAX: u32 = 64 << 10;

/// The pause after a failed accept. A cause such as a lack of file descriptors persists for a while.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The time after which a full port looks for another connection to evict.
const EVICTION_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Port {
    pub(crate) listener: Box<dyn Listener>,
    /// Performs the handshakes of the listener's connections.
    pub(crate) tls: Option<Tls>,
}

impl Port {
    pub(crate) fn url(&self) -> Option<String> {
        let addr = self.listener.address().socket_addr()?;
        let scheme = if self.tls.is_some() { "https" } else { "http" };

        // Browsers refuse to open a wildcard address.
        let host =
            if addr.ip().is_unspecified() { format!("localhost:{}", addr.port()) } else { addr.to_string() };
        Some(format!("{scheme}://{host}/"))
    }

    pub(crate) async fn serve(mut self, routes: Arc<Routes>, shutdown: ShutdownSignal) {
        let mut connections = Connections::default();
        let grace = tokio::select! {
            biased;
            grace = shutdown.clone().requested() => grace,
            never = self.accept(&mut connections, &routes, &shutdown) => match never {},
        };

        drop(self);
        connections.shutdown(grace).await;
    }

    async fn accept(
        &mut self,
        connections: &mut Connections,
        routes: &Arc<Routes>,
        shutdown: &ShutdownSignal,
    ) -> Infallible {
        let capacity = Arc::new(Capacity::new(routes.limits));
        loop {
            // The one connection beyond the limit shows that room is needed.
            while connections.tasks.len() > capacity.open_connections_max() {
                capacity.set_full();
                connections.make_room(EVICTION_INTERVAL).await;
            }

            let next = poll_fn(|cx| {
                let accepted = self.listener.poll_accept(cx);
                if accepted.is_pending() {
                    capacity.clear_full();
                }
                accepted
            });
            let accepted = tokio::select! {
                biased;
                Some(()) = connections.join_next() => continue,
                accepted = next => accepted,
            };

            match accepted {
                Ok(accepted) => {
                    let connection =
                        Arc::new(Connection::new(accepted.peer, Arc::clone(&capacity), shutdown.clone()));
                    let serve = serve_connection(
                        accepted,
                        self.tls.clone(),
                        Arc::clone(&connection),
                        Arc::clone(routes),
                    );
                    connections.by_task.insert(connections.tasks.spawn(serve).id(), connection);
                }
                Err(error) => {
                    if let Some(suppressed) =
                        rpcnet::workspace::warning_due("failed HTTP accept", &error.to_string())
                    {
                        tracing::warn!(%error, suppressed, "cannot accept an HTTP connection");
                    }
                    rpcnet::workspace::open_files::handle_accept_error(&error);
                    capacity.set_full();
                    connections.make_room(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// The open connections, each with its task.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    by_task: HashMap<task::Id, Arc<Connection>>,
}

impl Connections {
    /// Waits until a connection has ended. Returns `None` if there is none.
    async fn join_next(&mut self) -> Option<()> {
        let id = self.tasks.join_next_with_id().await?.map_or_else(|error| error.id(), |(id, ())| id);
        self.by_task.remove(&id);
        Some(())
    }

    /// Evicts the connection that has been idle for longest, and waits up to `wait` until any connection has ended.
    async fn make_room(&mut self, wait: Duration) {
        let now = Instant::now();
        let idle = self
            .by_task
            .values()
            .filter_map(|connection| Some((connection.evictable_since(now)?, connection)));
        if let Some((_, connection)) = idle.min_by_key(|(since, _)| *since) {
            connection.evict();
        }

        tokio::select! {
            Some(()) = self.join_next() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }

    async fn shutdown(mut self, grace: Duration) {
        self.by_task.values().for_each(|connection| connection.close());
        let _ = timeout(grace, async { while self.join_next().await.is_some() {} }).await;
        self.tasks.shutdown().await;
    }
}

async fn serve_connection(
    mut accepted: AcceptedConnection,
    tls: Option<Tls>,
    connection: Arc<Connection>,
    routes: Arc<Routes>,
) {
    accepted.stream =
        Box::new(WatchedStream { stream: accepted.stream, connection: Arc::clone(&connection) });
    if let Some(tls) = tls {
        let distrusted = Arc::clone(&connection);
        accepted = tokio::select! {
            biased;
            established = Box::pin(tls.handshake(accepted, move || distrusted.close())) => match established {
                Some(established) => established,
                None => return,
            },
            () = connection.closing() => return,
        };
    }
    if let Some(identity) = accepted.identity {
        connection.identity.get_or_init(|| identity);
    }

    // The first bytes select the version, also after ALPN. `connection` has the timeouts.
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().header_read_timeout(None).max_buf_size(BUFFER_BYTES_MAX as usize);
    builder
        .http2()
        .max_concurrent_streams(routes.limits.http2_streams_max)
        .max_header_list_size(BUFFER_BYTES_MAX);

    let service =
        service_fn(|request| respond(request, Exchange::start(Arc::clone(&connection)), Arc::clone(&routes)));
    let mut serving = pin!(builder.serve_connection(TokioIo::new(accepted.stream), service));

    let result = tokio::select! {
        biased;
        result = &mut serving => result,
        () = connection.closing() => {
            serving.as_mut().graceful_shutdown();
            tokio::select! {
                biased;
                result = serving => result,
                () = connection.expired() => return,
            }
        }
    };
    if let Err(error) = result {
        if let Some(error) = error.downcast_ref() {
            routes.process.rejections.handle_connection_error(error);
        }
        tracing::debug!(peer = %connection.peer, %error, "HTTP connection failed");
    }
}

async fn respond(
    request: Request<Incoming>,
    exchange: Arc<Exchange>,
    routes: Arc<Routes>,
) -> Result<Response<WatchedBody>, Infallible> {
    let is_http2 = request.version() == Version::HTTP_2;
    let mut response = routes.respond(request, Source::Port(Arc::clone(&exchange))).await;

    // A TCP load balancer cannot move an open connection, so the client would keep using this server until it rejects calls.
    let is_not_ready = routes.process.check_ready().is_err();
    if is_http2 {
        if is_not_ready {
            exchange.connection.close();
        }
    } else if is_not_ready || exchange.connection.capacity.is_full() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }

    Ok(response.map(|body| WatchedBody { body, exchange }))
}
