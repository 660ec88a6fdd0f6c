//! The single stream of a QUIC connection as a byte stream.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use quinn::{Connection, Endpoint, ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
    sync::Semaphore,
    time::Instant,
};

use super::{QuicInner, error::explain, window::Window};
use crate::transport::Address;

/// The first byte of the stream, sent by the client.
///
/// A server learns of a new stream only when data arrives on it, but the client may wait for the server to send first. The
/// value is the version of RpcNet's use of streams.
pub(super) const PREAMBLE: u8 = 1;

/// The maximum time to deliver the remaining data of a dropped stream. A peer that reads needs one round trip.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of dropped streams per [`Quic`](super::Quic) that still deliver data. Each can hold a full window for
/// a peer that does not read. Above the limit, connections are closed immediately and lose their remaining data.
pub(super) const LINGERING_STREAMS_MAX: usize = 1024;

/// The size of quinn's send buffer, in congestion windows. It is small, because a small call cannot overtake buffered data. One window
/// is in flight, and after a loss, quinn keeps the acknowledged data behind the gap for about two round trips.
const BUFFERED_CONGESTION_WINDOWS: u64 = 3;

/// The step in which the send limit follows the congestion window.
const SEND_LIMIT_STEP: u64 = 64 << 10;

/// The single stream of a connection. Dropping it closes the connection.
pub(super) struct QuicStream {
    /// `None` only during `drop`.
    parts: Option<QuicStreamParts>,
    /// Named in errors.
    peer: Address,
    linger_permits: Arc<Semaphore>,
    runtime: Handle,
}

/// The UDP socket of a connection, which stays open as long as a clone exists.
#[derive(Debug, Clone)]
pub(super) struct CountedEndpoint {
    pub(super) endpoint: Endpoint,
    /// Its reference count is the number of clones.
    pub(super) users: Arc<()>,
}

/// The parts that are needed to deliver the remaining data after the stream is dropped.
struct QuicStreamParts {
    send: SendStream,
    recv: RecvStream,
    connection: Connection,
    send_window: Window,
    /// The part of `send_window` that quinn may use.
    send_limit: u64,
    receive_window: Window,
    _endpoint: CountedEndpoint,
}

impl QuicStream {
    pub(super) fn new(
        (send, recv): (SendStream, RecvStream),
        connection: Connection,
        endpoint: CountedEndpoint,
        peer: Address,
        quic: &QuicInner,
    ) -> Self {
        let window = || Window::new(quic.settings.window, quic.settings.window_max, &quic.window_budget);
        let parts = QuicStreamParts {
            send,
            recv,
            connection,
            send_window: window(),
            send_limit: quic.settings.window.into(),
            receive_window: window(),
            _endpoint: endpoint,
        };

        let linger_permits = Arc::clone(&quic.linger_permits);
        Self { parts: Some(parts), peer, linger_permits, runtime: Handle::current() }
    }

    fn parts(&mut self) -> &mut QuicStreamParts {
        self.parts.as_mut().expect("only `drop` takes the parts")
    }
}

impl QuicStreamParts {
    fn record_read(&mut self, bytes: usize) {
        if self.receive_window.record(bytes)
            && let Some(size) = self.receive_window.adapt(Instant::now().into_std(), self.connection.rtt())
        {
            self.connection.set_receive_window(size.into());
        }
    }

    fn record_written(&mut self, bytes: usize) {
        if self.send_window.record(bytes) {
            self.send_window.adapt(Instant::now().into_std(), self.connection.rtt());
        }
    }

    fn update_send_limit(&mut self) {
        let needed = self.connection.stats().path.cwnd.saturating_mul(BUFFERED_CONGESTION_WINDOWS);
        let limit = needed.min(u32::MAX.into()).next_multiple_of(SEND_LIMIT_STEP) + SEND_LIMIT_STEP;
        let limit = limit.min(self.send_window.size().into());

        if std::mem::replace(&mut self.send_limit, limit) != limit {
            self.connection.set_send_window(limit);
        }
    }
}

impl AsyncRead for QuicStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        let result = ready!(self.parts().recv.poll_read_buf(cx, buffer));
        self.parts().record_read(buffer.filled().len() - filled);

        Poll::Ready(result.map_err(|error| match error {
            ReadError::ConnectionLost(error) => explain(error, &self.peer),
            error => io::Error::new(io::ErrorKind::ConnectionReset, error),
        }))
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.parts().update_send_limit();
        let result = ready!(Pin::new(&mut self.parts().send).poll_write(cx, bytes));
        self.parts().record_written(*result.as_ref().unwrap_or(&0));

        Poll::Ready(result.map_err(|error| match error {
            WriteError::ConnectionLost(error) => explain(error, &self.peer),
            WriteError::Stopped(_) => {
                io::Error::new(io::ErrorKind::ConnectionReset, "the peer stopped reading")
            }
            error => io::Error::new(io::ErrorKind::BrokenPipe, error),
        }))
    }

    /// Does nothing: quinn sends written data without a flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An error means that the stream is already finished or that the peer stopped reading. Both are fine here.
        let _ = self.parts().send.finish();
        Poll::Ready(Ok(()))
    }
}

impl Drop for QuicStream {
    /// Closes the connection in a background task after the peer has received all data. Closing it immediately would
    /// discard data that is in flight.
    fn drop(&mut self) {
        let Some(parts) = self.parts.take() else { return };
        if let Ok(permit) = Arc::clone(&self.linger_permits).try_acquire_owned() {
            self.runtime.spawn(async move {
                close_with_linger(parts).await;
                drop(permit);
            });
        } else {
            tracing::warn!(
                peer = %self.peer,
                max = LINGERING_STREAMS_MAX,
                "connection closed without delivering its remaining data: too many closing connections"
            );
            parts.connection.close(CLOSE_NORMAL, b"");
        }
    }
}

/// The error code of a connection that was closed without an error.
pub(super) const CLOSE_NORMAL: VarInt = VarInt::from_u32(0);

/// The error code of a connection that the server rejected after the handshake. The reason is sent as text.
pub(super) const CLOSE_REJECTED: VarInt = VarInt::from_u32(1);

async fn close_with_linger(parts: QuicStreamParts) {
    // The windows and the endpoint stay in `parts` until the end.
    let QuicStreamParts { mut send, recv, connection, .. } = parts;
    let _ = send.finish();
    // Asks the peer to stop sending.
    drop(recv);
    // Completes when the peer has acknowledged all data, has stopped reading, or is disconnected.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, send.stopped()).await;
    connection.close(CLOSE_NORMAL, b"");
}
