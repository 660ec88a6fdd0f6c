//! Discards the rest of a request's body after an early response.
//!
//! Closing a TCP connection with unread bytes resets it. Many clients send their whole body before they read, and would then get a
//! broken pipe instead of the reason for the rejection (RFC 9112, section 9.6).

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::{runtime::Handle, time::timeout};

/// The pause after which the client is taken to have stopped sending.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A body whose rest is read by a task if it is dropped before its end.
pub(crate) struct DrainOnDrop<B: Body<Data = Bytes> + Send + Unpin + 'static> {
    /// `None` after the end or an error.
    body: Option<B>,
    drain_timeout: Duration,
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> DrainOnDrop<B> {
    pub(crate) fn new(body: B, drain_timeout: Duration) -> Self {
        Self { body: Some(body), drain_timeout }
    }
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> Body for DrainOnDrop<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };

        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), B::size_hint)
    }
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> Drop for DrainOnDrop<B> {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            let drain_timeout = self.drain_timeout;
            runtime.spawn(async move { timeout(drain_timeout, drain(body)).await });
        }
    }
}

async fn drain(mut body: impl Body + Unpin) {
    while let Ok(Some(Ok(_))) = timeout(PAUSE_MAX, poll_fn(|cx| Pin::new(&mut body).poll_frame(cx))).await {}
}
