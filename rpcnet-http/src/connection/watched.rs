//! Reports the progress of sockets and responses to their connection.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use hyper::body::{Body, Frame, SizeHint};
use rpcnet::transport::BoxStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::{Connection, Exchange};

/// The socket of a connection, below TLS.
pub(crate) struct WatchedStream {
    pub(crate) stream: BoxStream,
    pub(crate) connection: Arc<Connection>,
}

impl WatchedStream {
    fn report_write<T>(&self, result: Poll<T>) -> Poll<T> {
        self.connection.activity.lock().handle_write(result.is_pending(), Instant::now());
        result
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.connection.activity.lock().handle_received(Instant::now());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.report_write(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.report_write(result)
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

/// The body of a response.
pub(crate) struct WatchedBody {
    pub(crate) body: axum::body::Body,
    pub(crate) exchange: Arc<Exchange>,
}

impl Body for WatchedBody {
    type Data = Chunk;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        frame.map_ok(|frame| frame.map_data(|bytes| Chunk::new(bytes, Arc::clone(&self.exchange))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A part of a response, which hyper holds until it is written.
///
/// It shows the progress of each response. The socket cannot: a client of HTTP/2 stops a response by flow control.
pub(crate) struct Chunk {
    bytes: Bytes,
    exchange: Arc<Exchange>,
}

impl Chunk {
    fn new(bytes: Bytes, exchange: Arc<Exchange>) -> Self {
        exchange.connection.activity.lock().handle_chunk(exchange.id, Instant::now());
        Self { bytes, exchange }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.exchange.connection.activity.lock().handle_progress(self.exchange.id, Instant::now());
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.exchange.connection.activity.lock().handle_chunk_end(self.exchange.id);
    }
}
