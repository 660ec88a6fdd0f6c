//! Accepts HTTP connections, limits their number, and shuts them down.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{Router, http::Request};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rpcnet::{
    Executed, Identity, Reason, Server, Status,
    transport::{AcceptedConnection, BoxStream, Listener, Peer},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::{AbortHandle, JoinSet},
};
use tower::Service;

use crate::prometheus;

/// The maximum number of connections of accepted clients. Together with the others, it stays below the common limit of 1 024 open
/// files, which the RPC server needs too.
const ADMITTED_CONNECTIONS_MAX: usize = 512;

/// The maximum number of connections that are not admitted. A new one replaces the oldest, so that health checks can always
/// connect.
const OTHER_CONNECTIONS_MAX: usize = 128;

/// The time for which the other connections can delay a shutdown. Any host can open one and send half a request.
const OTHER_CONNECTIONS_GRACE: Duration = Duration::from_secs(1);

/// The time in which the head of the next request must arrive. It is longer than the usual 60 s of load balancers, which would
/// otherwise send a request while the server closes the connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The size of a connection's buffers, which also limits the headers of a request.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The pause after a failed accept. A cause such as a lack of file descriptors persists for a while.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub(crate) struct ShutdownSignal(pub(crate) watch::Receiver<Option<Duration>>);

impl ShutdownSignal {
    /// Waits until a shutdown is requested or all handles are dropped. Returns the grace period.
    pub(crate) async fn requested(mut self) -> Duration {
        let grace = self.0.wait_for(Option::is_some).await.ok().and_then(|grace| *grace);
        grace.unwrap_or(Server::SHUTDOWN_TIMEOUT_DEFAULT)
    }
}

/// The connection of a request.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) peer: Peer,
    /// The identity in the client's certificate.
    pub(crate) identity: Option<Identity>,
    pub(crate) shutdown: ShutdownSignal,
    permits: Arc<Semaphore>,
    permit: OnceLock<OwnedSemaphorePermit>,
}

impl Connection {
    /// Counts the connection towards [`ADMITTED_CONNECTIONS_MAX`]. New connections then do not replace it.
    pub(crate) fn admit(&self) -> Result<(), Status> {
        if self.permit.get().is_none() {
            let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
                let message = format!("{ADMITTED_CONNECTIONS_MAX} HTTP connections are already open; reuse connections, or retry later");
                Status::new(Reason::Overloaded, Executed::No, message)
            })?;
            self.permit.get_or_init(|| permit);
        }
        Ok(())
    }
}

pub(crate) async fn serve(mut listener: Box<dyn Listener>, router: Router, shutdown: ShutdownSignal) {
    let permits = Arc::new(Semaphore::new(ADMITTED_CONNECTIONS_MAX));
    let (mut tasks, mut others) = (JoinSet::new(), VecDeque::<(Arc<Connection>, AbortHandle)>::new());
    let mut upkeep = pin!(prometheus::run_upkeep());
    let grace = loop {
        others.retain(|(connection, task)| connection.permit.get().is_none() && !task.is_finished());
        others.drain(..others.len().saturating_sub(OTHER_CONNECTIONS_MAX)).for_each(|(_, task)| task.abort());
        let accepted = tokio::select! {
            grace = shutdown.clone().requested() => break grace,
            never = &mut upkeep => match never {},
            Some(_) = tasks.join_next() => continue,
            accepted = poll_fn(|cx| listener.poll_accept(cx)) => accepted,
        };
        match accepted {
            Ok(AcceptedConnection { stream, peer, identity, .. }) => {
                let (shutdown, permits) = (shutdown.clone(), Arc::clone(&permits));
                let connection =
                    Arc::new(Connection { peer, identity, shutdown, permits, permit: OnceLock::new() });
                let task = tasks.spawn(serve_connection(stream, Arc::clone(&connection), router.clone()));
                others.push_back((connection, task));
                // Lets the connection read its request before a burst of further ones replaces it.
                tokio::task::yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    };
    drop(listener);
    let _ = tokio::time::timeout(grace, async { while tasks.join_next().await.is_some() {} }).await;
}

async fn serve_connection(stream: BoxStream, connection: Arc<Connection>, router: Router) {
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&connection));
        router.clone().call(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(BUFFER_BYTES_MAX);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = tokio::select! {
        biased;
        result = &mut serving => result,
        _ = connection.shutdown.clone().requested() => {
            serving.as_mut().graceful_shutdown();
            match tokio::time::timeout(OTHER_CONNECTIONS_GRACE, &mut serving).await {
                Ok(result) => result,
                Err(_) if connection.permit.get().is_some() => serving.await,
                Err(_) => return,
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(peer = %connection.peer, %error, "HTTP connection failed");
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;
    use crate::{access::AccessPolicy, routes};

    #[tokio::test]
    async fn serves_the_metrics_beyond_the_limit_of_connections() {
        let connection = Arc::new(Connection {
            peer: Peer::Socket(([127, 0, 0, 1], 1).into()),
            identity: None,
            shutdown: ShutdownSignal(watch::channel(None).1),
            permits: Arc::new(Semaphore::new(0)),
            permit: OnceLock::new(),
        });
        let mut router = routes::router(&Arc::default(), AccessPolicy::default());
        for (path, host, status) in
            [("/", "localhost", 429), ("/metrics", "localhost", 200), ("/metrics", "shop.example", 403)]
        {
            let request = Request::get(path).header("host", host).extension(Arc::clone(&connection));
            assert_eq!(router.call(request.body(Body::empty()).unwrap()).await.unwrap().status(), status);
        }
    }
}
