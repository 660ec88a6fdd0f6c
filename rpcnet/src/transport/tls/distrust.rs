//! Ends an open connection when the certificate of its peer is revoked, or its root is removed.
//!
//! The peer can be a legitimate process that has got a new certificate since the handshake. The connection therefore first *retires*: it
//! starts no further calls, and they use a new connection. Running calls have [`GRACE_PERIOD`] to finish.

use std::{
    fmt::Display,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
    task::JoinSet,
};
use webpki::KeyUsage;

use super::{TlsInner, certificate, error, trust::Trust};
use crate::{
    base::{log_limit::warning_due, text::Printable},
    transport::{BoxStream, ByteStream, Identity, Retire},
};

/// With the default `reload_interval`, a connection so ends within 25 s after the change of the file.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// Retires a connection whose reader does not know [`Retire`].
pub(super) type RetireHook = Box<dyn FnOnce() + Send>;

/// Receives the changes of the roots. Must be created before the configuration of the handshake is read, so that it misses none.
pub(in crate::transport) struct TrustWatch {
    /// `None` if the roots cannot change.
    changes: Option<watch::Receiver<Arc<Trust>>>,
    usage: KeyUsage,
    pub(super) retire: Option<RetireHook>,
}

impl TlsInner {
    /// `usage` is that of the peer's certificate.
    pub(super) fn watch_trust(&self, usage: KeyUsage) -> TrustWatch {
        TrustWatch { changes: self.trust_changes.as_ref().map(watch::Sender::subscribe), usage, retire: None }
    }
}

impl TrustWatch {
    /// Returns a stream that works for as long as `chain` is trusted.
    pub(in crate::transport) fn guard(
        self,
        stream: impl ByteStream + 'static,
        chain: Option<Vec<CertificateDer<'static>>>,
        peer: impl Display,
    ) -> BoxStream {
        let (Some(changes), Some(chain)) = (self.changes, chain.filter(|chain| !chain.is_empty())) else {
            return Box::new(stream);
        };

        let peer =
            VerifiedPeer { name: peer.to_string(), chain, usage: self.usage, verified_at: UnixTime::now() };
        let (state, mut task) = (Arc::default(), JoinSet::new());
        task.spawn(peer.end_when_distrusted(changes, self.retire, Arc::clone(&state)));
        Box::new(GuardedStream { stream, state, _task: task })
    }
}

struct VerifiedPeer {
    name: String,
    /// Not empty.
    chain: Vec<CertificateDer<'static>>,
    usage: KeyUsage,
    /// Later checks use this time, because connections outlive certificates that are renewed each hour.
    verified_at: UnixTime,
}

impl VerifiedPeer {
    async fn end_when_distrusted(
        self,
        mut changes: watch::Receiver<Arc<Trust>>,
        mut retire: Option<RetireHook>,
        state: Arc<Mutex<State>>,
    ) {
        let has_hook = retire.is_some();

        while changes.changed().await.is_ok() {
            let Some(reason) = self.rejection(&mut changes) else { continue };
            self.log_rejection(&reason);

            retire.take().into_iter().for_each(|retire| retire());
            update(&state, |state| state.must_retire = !has_hook);
            tokio::time::sleep(GRACE_PERIOD).await;

            // The reload can have read a file that was half written.
            if let Some(reason) = self.rejection(&mut changes) {
                let failure = format!("the connection with {} was closed: {reason}", self.name);
                return update(&state, |state| state.failure = Some(failure));
            }
        }
    }

    fn rejection(&self, changes: &mut watch::Receiver<Arc<Trust>>) -> Option<String> {
        let trust = Arc::clone(&changes.borrow_and_update());
        let error = trust.verify(&self.chain[0], &self.chain[1..], self.usage, self.verified_at).err()?;
        Some(error::describe(&error.into()).1)
    }

    fn log_rejection(&self, reason: &str) {
        let identity = certificate::identity(&self.chain[0]).ok().flatten();
        let identity = identity.as_ref().map_or("none", Identity::as_str);

        if let Some(suppressed) = warning_due("distrusted connection", identity) {
            tracing::info!(peer = %self.name, identity = %Printable(identity), suppressed, "closing a connection: {reason}");
        }
    }
}

#[derive(Default)]
struct State {
    must_retire: bool,
    failure: Option<String>,
    reader: Option<Waker>,
}

impl State {
    fn check(&self) -> io::Result<()> {
        let error = |failure| Err(io::Error::new(io::ErrorKind::PermissionDenied, failure));
        self.failure.as_deref().map_or(Ok(()), error)
    }
}

fn update(state: &Mutex<State>, change: impl FnOnce(&mut State)) {
    let mut state = state.lock();
    change(&mut state);
    let reader = state.reader.take();
    drop(state);

    reader.into_iter().for_each(Waker::wake);
}

struct GuardedStream<S> {
    stream: S,
    state: Arc<Mutex<State>>,
    _task: JoinSet<()>,
}

impl<S: ByteStream> AsyncRead for GuardedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        state.check()?;
        if std::mem::take(&mut state.must_retire) {
            return Poll::Ready(Err(Retire.into()));
        }
        state.reader.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        drop(state);

        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

// Writes fail too, because an HTTP server need not read while it sends a stream.
impl<S: ByteStream> AsyncWrite for GuardedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.state.lock().check()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.state.lock().check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
