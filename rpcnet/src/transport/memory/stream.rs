//! Streams of the network in memory. Each consists of two pipes, one per direction.

use std::{
    collections::VecDeque,
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use super::{NetworkState, SharedNetwork};

/// One direction of a stream.
#[derive(Debug)]
pub(super) struct Pipe {
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    /// The written data, each piece with its time of arrival.
    queue: VecDeque<(Instant, Bytes)>,
    buffered_bytes: usize,
    close_reason: Option<PipeCloseReason>,
    read_waker: Option<Waker>,
    write_waker: Option<Waker>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum PipeCloseReason {
    /// The writer has closed this direction of the stream. The remaining data can still be read.
    Closed,
    /// The connection was reset. The remaining data is lost.
    Reset,
}

impl Pipe {
    pub(super) fn new(from: IpAddr, to: IpAddr) -> Self {
        Self {
            from,
            to,
            queue: VecDeque::new(),
            buffered_bytes: 0,
            close_reason: None,
            read_waker: None,
            write_waker: None,
        }
    }

    pub(super) fn wake_reader(&mut self) {
        wake(&mut self.read_waker);
    }

    pub(super) fn close(&mut self, reason: PipeCloseReason) {
        if self.close_reason.is_none() || matches!(reason, PipeCloseReason::Reset) {
            self.close_reason = Some(reason);
        }
        wake(&mut self.read_waker);
        wake(&mut self.write_waker);
    }

    fn read_into(&mut self, buf: &mut ReadBuf<'_>) {
        let Some((_, bytes)) = self.queue.front_mut() else { return };
        let count = bytes.len().min(buf.remaining());
        buf.put_slice(&bytes[..count]);
        bytes.advance(count);
        self.buffered_bytes -= count;
        if bytes.is_empty() {
            self.queue.pop_front();
        }
        wake(&mut self.write_waker);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// One end of a stream.
#[derive(Debug)]
pub(super) struct MemoryStream {
    shared: Arc<SharedNetwork>,
    read_pipe: u64,
    write_pipe: u64,
    /// Fires when the next data arrives.
    timer: Option<Pin<Box<Sleep>>>,
}

impl MemoryStream {
    pub(super) fn new(shared: &Arc<SharedNetwork>, read_pipe: u64, write_pipe: u64) -> Self {
        Self { shared: Arc::clone(shared), read_pipe, write_pipe, timer: None }
    }
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let shared = Arc::clone(&self.shared);
        let mut net = shared.state.lock();
        let is_blocked =
            net.pipes.get(&self.read_pipe).is_some_and(|pipe| net.faults.is_blocked(pipe.from, pipe.to));
        let Some(pipe) = net.pipes.get_mut(&self.read_pipe) else { return Poll::Ready(Ok(())) };
        pipe.read_waker = Some(cx.waker().clone());
        match (pipe.close_reason, pipe.queue.front().map(|(arrives_at, _)| *arrives_at)) {
            (Some(PipeCloseReason::Reset), _) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            _ if is_blocked => Poll::Pending,
            (_, Some(arrives_at)) if arrives_at <= Instant::now() => {
                pipe.read_into(buf);
                Poll::Ready(Ok(()))
            }
            (_, Some(arrives_at)) => {
                drop(net);
                let mut timer = Box::pin(sleep_until(arrives_at));
                let is_due = timer.as_mut().poll(cx).is_ready();
                self.timer = Some(timer);
                if is_due {
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            }
            (Some(PipeCloseReason::Closed), None) => Poll::Ready(Ok(())),
            (None, None) => Poll::Pending,
        }
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut net = self.shared.state.lock();
        let NetworkState { pipes, faults, stream_buffer_bytes, .. } = &mut *net;
        // The peer has dropped its stream. As with TCP, the write succeeds, and a read reports the end.
        let Some(pipe) = pipes.get_mut(&self.write_pipe) else { return Poll::Ready(Ok(bytes.len())) };
        let arrives_at = Instant::now() + faults.latency(pipe.from, pipe.to);
        if pipe.close_reason.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let space = stream_buffer_bytes.saturating_sub(pipe.buffered_bytes);
        if space == 0 {
            pipe.write_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(space);
        pipe.queue.push_back((arrives_at, Bytes::copy_from_slice(&bytes[..count])));
        pipe.buffered_bytes += count;
        wake(&mut pipe.read_waker);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(pipe) = self.shared.state.lock().pipes.get_mut(&self.write_pipe) {
            pipe.close(PipeCloseReason::Closed);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        let mut net = self.shared.state.lock();
        // The reader removes the pipe. The peer, which writes to it, then finds no pipe.
        if let Some(mut pipe) = net.pipes.remove(&self.read_pipe) {
            wake(&mut pipe.write_waker);
        }
        if let Some(pipe) = net.pipes.get_mut(&self.write_pipe) {
            pipe.close(PipeCloseReason::Closed);
        }
    }
}
