//! The transport for gossip streams: encrypts them if the node has a keyring, and detects peers with another configuration.

use std::fmt;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use rpcnet::transport::{AcceptedConnection, Address, BoxFuture, BoxStream, Listener, Peer, Transport};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::gossip_encryption::GossipEncryption;
use super::keyring::Keyring;
use super::rejection_log::RejectionLog;
use super::seal::{FRAME_BYTES_MAX, SecureSession, is_sealed_marker};
use crate::membership::DecodeError;

/// Called with the reason when a stream cannot be decoded.
pub(super) type DecodeErrorCallback = Arc<dyn Fn(DecodeError) + Send + Sync>;

/// The buffer space reserved for each read. A stream buffers at most this and one incomplete frame.
const READ_BUFFER_BYTES: usize = 8 * 1024;

/// A transport that encrypts the streams of an inner transport if the node has a keyring.
#[derive(Clone)]
pub(super) struct GossipTransport {
    encryption: GossipEncryption,
    inner: Arc<dyn Transport>,
    on_decode_error: DecodeErrorCallback,
    pub(super) rejection_log: Arc<RejectionLog>,
}

impl GossipTransport {
    pub(super) fn new(
        encryption: GossipEncryption,
        inner: Arc<dyn Transport>,
        on_decode_error: DecodeErrorCallback,
    ) -> Self {
        Self { encryption, inner, on_decode_error, rejection_log: Arc::default() }
    }

    /// Returns the transport below the encryption, or `None` if the node has no keyring.
    pub(super) fn without_encryption(&self) -> Option<Arc<dyn Transport>> {
        self.encryption.has_keyring().then(|| Arc::clone(&self.inner))
    }

    /// Returns a copy that also calls `callback` for each decode error.
    pub(super) fn with_decode_error_callback(
        &self,
        callback: impl Fn(DecodeError) + Send + Sync + 'static,
    ) -> Self {
        let existing = Arc::clone(&self.on_decode_error);
        let on_decode_error: DecodeErrorCallback = Arc::new(move |error| {
            existing(error);
            callback(error);
        });
        Self { on_decode_error, ..self.clone() }
    }

    fn wrap_stream(&self, stream: BoxStream, session: Option<(SecureSession, Keyring)>) -> BoxStream {
        let on_decode_error = Arc::clone(&self.on_decode_error);
        match session {
            Some((session, keyring)) => {
                Box::new(SealedStream::new(stream, session, keyring, on_decode_error))
            }
            None => Box::new(PlainStream { inner: stream, on_decode_error, first_byte_checked: false }),
        }
    }
}

impl Transport for GossipTransport {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            Ok(self.wrap_stream(self.inner.connect(to).await?, self.encryption.initiator_session()?))
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.inner.listen(at).await?;
            Ok(Box::new(GossipListener { transport: self.clone(), listener }) as Box<dyn Listener>)
        })
    }
}

impl fmt::Debug for GossipTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipTransport")
            .field("encryption", &self.encryption)
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct GossipListener {
    transport: GossipTransport,
    listener: Box<dyn Listener>,
}

impl Listener for GossipListener {
    fn address(&self) -> Address {
        self.listener.address()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        let AcceptedConnection { stream, peer, identity, .. } = ready!(self.listener.poll_accept(cx))?;

        let log = Arc::clone(&self.transport.rejection_log);
        let addr = if let Peer::Socket(addr) = peer { Some(addr) } else { None };
        let transport =
            self.transport.with_decode_error_callback(move |error| log.record_inbound(addr, error));

        let session = transport.encryption.responder_session();
        Poll::Ready(session.map(|session| {
            AcceptedConnection::new(transport.wrap_stream(stream, session), peer).with_identity(identity)
        }))
    }
}

/// An unencrypted stream. Fails if the first byte shows that the peer encrypts.
struct PlainStream {
    inner: BoxStream,
    on_decode_error: DecodeErrorCallback,
    first_byte_checked: bool,
}

impl AsyncRead for PlainStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        if let (false, Some(&first)) = (self.first_byte_checked, buf.filled().get(start)) {
            self.first_byte_checked = true;
            if is_sealed_marker(first) {
                (self.on_decode_error)(DecodeError::Sealed);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, DecodeError::Sealed)));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PlainStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// An encrypted stream. Splits the written bytes into frames, and encrypts each frame.
pub(super) struct SealedStream {
    inner: BoxStream,
    session: SecureSession,
    keyring: Keyring,
    on_decode_error: DecodeErrorCallback,
    /// Received bytes that are not decrypted yet.
    ciphertext: BytesMut,
    /// Decrypted bytes that the reader has not taken yet.
    plaintext: BytesMut,
    /// Encrypted bytes that are not written yet: at most one frame.
    output: BytesMut,
    /// The task that waits to write, until the peer's preamble has arrived and `output` is empty.
    write_waker: Option<Waker>,
    decode_error: Option<DecodeError>,
    final_frame_sealed: bool,
}

impl SealedStream {
    pub(super) fn new(
        inner: BoxStream,
        session: SecureSession,
        keyring: Keyring,
        on_decode_error: DecodeErrorCallback,
    ) -> Self {
        let (ciphertext, plaintext, output) = (BytesMut::new(), BytesMut::new(), BytesMut::new());
        Self {
            inner,
            session,
            keyring,
            on_decode_error,
            ciphertext,
            plaintext,
            output,
            write_waker: None,
            decode_error: None,
            final_frame_sealed: false,
        }
    }

    /// Writes the encrypted bytes to the inner stream.
    fn poll_write_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let written = ready!(Pin::new(&mut self.inner).poll_write(cx, &self.output))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.output.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    /// Decrypts frames until there is plaintext for the reader or more bytes must be received.
    fn open_frames(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.plaintext.is_empty() {
            let opened =
                self.session.open_frame(&self.keyring.key_set(), &mut self.ciphertext, &mut self.plaintext);
            match opened {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.reject_stream(cx, error);
                    break;
                }
            }
        }
        self.decode_error.map_or(Ok(()), |error| Err(decode_io_error(error)))
    }

    fn reject_stream(&mut self, cx: &mut Context<'_>, error: DecodeError) {
        self.decode_error = Some(error);
        (self.on_decode_error)(error);
        let preamble = self.session.rejection_preamble(&self.keyring.key_set(), error);
        if let Some(preamble) = preamble {
            self.output.extend_from_slice(&preamble);
            // The preamble only helps the peer to report the reason, so a failed write is ignored.
            let _ = self.poll_write_output(cx);
        }
    }

    /// Wakes a waiting writer if it can continue, or if it must return an error.
    fn wake_writer(&mut self) {
        if self.output.is_empty() && (self.session.can_seal() || self.decode_error.is_some()) {
            self.write_waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl AsyncRead for SealedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // A writer that has nothing more to write does not poll again, so the rest of its last frame is written here.
        // Errors are returned to the writer.
        let _ = this.poll_write_output(cx);
        loop {
            let opened = this.open_frames(cx);
            this.wake_writer();
            opened?;
            if !this.plaintext.is_empty() {
                let count = this.plaintext.len().min(buf.remaining());
                buf.put_slice(&this.plaintext.split_to(count));
                return Poll::Ready(Ok(()));
            }
            if this.session.is_peer_finished() {
                return Poll::Ready(Ok(()));
            }
            this.ciphertext.reserve(READ_BUFFER_BYTES);
            if ready!(pin!(this.inner.read_buf(&mut this.ciphertext)).poll(cx))? == 0 {
                return Poll::Ready(Err(truncated_stream_error()));
            }
        }
    }
}

impl AsyncWrite for SealedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.final_frame_sealed || this.decode_error.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if this.poll_write_output(cx)?.is_pending() || !this.session.can_seal() {
            this.write_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let part = &buf[..buf.len().min(FRAME_BYTES_MAX)];
        if !part.is_empty() {
            this.session.seal_frame(part, false, &mut this.output);
            // The next write, flush or read writes the rest.
            let _ = this.poll_write_output(cx)?;
        }
        Poll::Ready(Ok(part.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_output(cx))?;
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.final_frame_sealed && this.decode_error.is_none() && this.session.can_seal() {
            this.session.seal_frame(&[], true, &mut this.output);
            this.final_frame_sealed = true;
        }
        ready!(this.poll_write_output(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

fn decode_io_error(error: DecodeError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn truncated_stream_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "encrypted stream truncated: the connection closed before the last frame",
    )
}
