//! Accepts connections and performs their TLS handshakes concurrently, so that a slow client does not delay the others.

use std::{
    future::poll_fn,
    io,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep_until},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use webpki::KeyUsage;

use super::{
    TlsInner, certificate, distrust::RetireHook, error, handshakes::PendingHandshakes,
    stream::EncryptedStream,
};
use crate::base::{open_files, text::Printable};
use crate::transport::{
    ACCEPT_RETRY_DELAY, AcceptedConnection, Address, BoxStream, Identity, Listener, Peer,
    QUEUED_CONNECTIONS_MAX,
};

/// The listener of the underlying transport. It is shared with the accept task, so that dropping the [`TlsListener`] can
/// close it and free its address immediately.
type SharedListener = Arc<Mutex<Option<Box<dyn Listener>>>>;

/// Returns connections after their TLS handshake.
#[derive(Debug)]
pub(super) struct TlsListener {
    address: Address,
    listener: SharedListener,
    /// The established connections. While the queue is full, no further connections are accepted.
    ready_connections: mpsc::Receiver<io::Result<AcceptedConnection>>,
    accept_task: JoinHandle<()>,
}

impl TlsListener {
    pub(super) fn new(listener: Box<dyn Listener>, tls: Arc<TlsInner>) -> Self {
        let address = listener.address();
        let (sender, ready_connections) = mpsc::channel(QUEUED_CONNECTIONS_MAX);
        let listener = Arc::new(Mutex::new(Some(listener)));
        let accept_task = tokio::spawn(run_accept_loop(Arc::clone(&listener), tls, sender));
        Self { address, listener, ready_connections, accept_task }
    }
}

impl Listener for TlsListener {
    fn address(&self) -> Address {
        self.address.clone()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        match ready!(self.ready_connections.poll_recv(cx)) {
            Some(result) => Poll::Ready(result),
            // The accept task ended, which happens only when its runtime shuts down.
            None => Poll::Pending,
        }
    }
}

impl Drop for TlsListener {
    fn drop(&mut self) {
        self.listener.lock().take();
        self.accept_task.abort();
    }
}

fn poll_shared_listener(
    listener: &SharedListener,
    cx: &mut Context<'_>,
) -> Poll<io::Result<AcceptedConnection>> {
    listener.lock().as_mut().map_or(Poll::Pending, |listener| listener.poll_accept(cx))
}

async fn run_accept_loop(
    listener: SharedListener,
    tls: Arc<TlsInner>,
    ready_connections: mpsc::Sender<io::Result<AcceptedConnection>>,
) {
    let mut handshakes = PendingHandshakes::default();
    let mut paused_until = None;
    loop {
        let result = tokio::select! {
            established = handshakes.join_next() => Ok(established),
            () = sleep_until(paused_until.unwrap_or_else(Instant::now)), if paused_until.is_some() => {
                paused_until = None;
                continue;
            }
            accepted = poll_fn(|cx| poll_shared_listener(&listener, cx)), if paused_until.is_none() => match accepted {
                Ok(accepted) => {
                    handshakes.spawn(tls.settings.handshakes_max, handshake_with_timeout(accepted, Arc::clone(&tls), None));
                    continue;
                }
                // The server pauses after each error, so a queue of them would delay the next connections for minutes.
                Err(error) if open_files::is_shortage(&error) => {
                    paused_until = Some(Instant::now() + ACCEPT_RETRY_DELAY);
                    if ready_connections.capacity() < QUEUED_CONNECTIONS_MAX {
                        continue;
                    }
                    Err(error)
                }
                Err(error) => Err(error),
            },
        };
        if ready_connections.send(result).await.is_err() {
            return;
        }
    }
}

/// Performs a handshake. Logs a failure and returns `None`.
pub(super) async fn handshake_with_timeout(
    accepted: AcceptedConnection,
    tls: Arc<TlsInner>,
    retire: Option<RetireHook>,
) -> Option<AcceptedConnection> {
    let AcceptedConnection { stream, peer, .. } = accepted;
    let timeout = tls.settings.handshake_timeout;

    // The buffer holds only the first byte. Later reads bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    let mut has_received = false;
    let handshake = async {
        has_received = !stream.fill_buf().await?.is_empty();
        perform_handshake(stream, peer, &tls, retire).await
    };

    let result = tokio::time::timeout(timeout, handshake).await;
    match result.unwrap_or_else(|_| Err(handshake_timeout_error(peer, timeout))) {
        Ok(established) => Some(established),
        // Health checks often only open and close the port.
        Err(error) if !has_received => {
            tracing::debug!(%peer, error = %Printable(&error), "connection closed before its first byte");
            None
        }
        Err(error) => {
            if let Some(suppressed) = peer.line_due("failed TLS handshake", &error) {
                tracing::info!(%peer, error = %Printable(&error), suppressed, "TLS handshake failed");
            }
            None
        }
    }
}

async fn perform_handshake(
    stream: BufReader<BoxStream>,
    peer: Peer,
    tls: &TlsInner,
    retire: Option<RetireHook>,
) -> io::Result<AcceptedConnection> {
    let mut trust = tls.watch_trust(KeyUsage::client_auth());
    trust.retire = retire;

    let config = tls
        .loaded_config()
        .server_config
        .clone()
        .ok_or_else(|| error::missing_setting_error("certificate", "server"))?;
    let stream = match TlsAcceptor::from(config).accept(stream).into_fallible().await {
        Ok(stream) => stream,
        Err((error, stream)) => {
            let _ = tokio::time::timeout(LINGER_TIMEOUT, close_with_linger(stream)).await;
            return Err(error::explain(error, peer));
        }
    };
    let identity = client_identity(&stream, peer, tls)?;
    let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
    let subject = certificate::client_subject(chain.as_deref());
    let stream = trust.guard(EncryptedStream::new(stream, peer), chain, peer);
    Ok(AcceptedConnection { identity, subject, ..AcceptedConnection::new(stream, peer) })
}

/// The maximum time to wait until a rejected client has closed its side of the connection.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of bytes to discard from a rejected client. Its `ClientHello` and its first calls are smaller.
const LINGER_BYTES_MAX: u64 = 64 << 10;

/// Closes the connection after reading the bytes that the client has already sent. Closing a TCP connection with unread
/// bytes resets it, and the client could lose the TLS alert with the reason for the rejection.
async fn close_with_linger(mut stream: BufReader<BoxStream>) {
    if stream.shutdown().await.is_ok() {
        let _ = tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await;
    }
}

fn client_identity(
    stream: &TlsStream<BufReader<BoxStream>>,
    peer: Peer,
    tls: &TlsInner,
) -> io::Result<Option<Identity>> {
    let reject = |reason: String| Err(error::connection_error(io::ErrorKind::PermissionDenied, peer, reason));
    let (_, session) = stream.get_ref();
    if session.alpn_protocol().is_none() && !tls.settings.is_https {
        return reject("the client did not request the RpcNet protocol (ALPN)".to_owned());
    }
    certificate::client_identity(session.peer_certificates()).or_else(reject)
}

fn handshake_timeout_error(peer: Peer, timeout: Duration) -> io::Error {
    let message =
        format!("TLS handshake with {peer} timed out after {timeout:?} (`TlsBuilder::handshake_timeout`)");
    io::Error::new(io::ErrorKind::TimedOut, message)
}
