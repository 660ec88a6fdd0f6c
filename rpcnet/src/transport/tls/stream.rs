//! The byte stream of a TLS connection.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use super::error::explain;
use crate::transport::ByteStream;

/// TLS over the byte stream of another transport. Adds the peer and a fix to TLS errors, and sends `close_notify` when
/// dropped.
pub(super) struct EncryptedStream<S: ByteStream, P: fmt::Display + Unpin> {
    stream: TlsStream<S>,
    /// Named in errors.
    peer: P,
}

impl<S: ByteStream, P: fmt::Display + Unpin> EncryptedStream<S, P> {
    pub(super) fn new(stream: impl Into<TlsStream<S>>, peer: P) -> Self {
        Self { stream: stream.into(), peer }
    }

    fn explain_error<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        result.map_err(|error| match error.kind() {
            // Without `close_notify`, an attacker may have truncated the stream.
            io::ErrorKind::UnexpectedEof => {
                let message = "the connection ended without a TLS `close_notify`: data may be missing";
                io::Error::new(io::ErrorKind::ConnectionAborted, message)
            }
            _ => explain(error, &self.peer),
        })
    }
}

impl<S: ByteStream, P: fmt::Display + Unpin> AsyncRead for EncryptedStream<S, P> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.explain_error(result)
    }
}

impl<S: ByteStream, P: fmt::Display + Unpin> AsyncWrite for EncryptedStream<S, P> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.explain_error(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.explain_error(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        self.explain_error(result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.explain_error(result)
    }
}

impl<S: ByteStream, P: fmt::Display + Unpin> Drop for EncryptedStream<S, P> {
    /// Sends `close_notify` if the socket accepts it immediately. Otherwise the peer gets an error for an unexpected end.
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}
