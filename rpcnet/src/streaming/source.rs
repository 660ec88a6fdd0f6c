//! The source of the items of a stream.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;

use crate::{base::Status, wire::flow_control::ItemQueue};

/// The maximum number of items that a source produces before its task yields.
pub(super) const BATCH_ITEMS_MAX: usize = 1024;

/// A source of stream items. It must not be polled after its end.
///
/// Each `Stream` of results implements it. The sources between a handler and its connection also implement `poll_fill`, so that
/// they pass on batches of encoded items instead of one `Bytes` per item.
pub(crate) trait ItemSource<T>: Send {
    /// Returns the next item.
    fn poll_item(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>>;

    /// Adds encoded items to the empty `queue`, and produces no further ones when it has `bytes` bytes. Returns `None` if more
    /// items can follow, else the end of the stream. The queue can have items in any case, also after `Pending`.
    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill
    where
        T: Into<Bytes>,
    {
        for _ in 0..BATCH_ITEMS_MAX {
            let Some(item) = ready!(self.as_mut().poll_item(cx)?) else { return Poll::Ready(Some(Ok(()))) };
            queue.push(item.into());
            if queue.byte_len() >= bytes {
                break;
            }
        }
        Poll::Ready(None)
    }

    fn len_hint(&self) -> (usize, Option<usize>) {
        (0, None)
    }

    /// See [`Streaming::interruption`](super::Streaming::interruption).
    fn interruption(&self) -> Option<Status> {
        None
    }

    /// See [`Streaming::take_position`](super::Streaming::take_position).
    fn take_position(self: Pin<&mut Self>) -> Option<Result<T, Status>> {
        None
    }
}

/// The result of [`ItemSource::poll_fill`].
pub(crate) type PollFill = Poll<Option<Result<(), Status>>>;

impl<T, S: Stream<Item = Result<T, Status>> + Send> ItemSource<T> for S {
    #[inline]
    fn poll_item(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        Stream::poll_next(self, cx)
    }

    fn len_hint(&self) -> (usize, Option<usize>) {
        Stream::size_hint(self)
    }
}
