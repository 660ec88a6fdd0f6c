//! The tasks that read and write the streams of a call over a connection.

use std::{
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;

use super::SharedConnection;
use crate::{
    base::{Executed, Reason, Status},
    streaming::{ItemSource, PollFill, Streaming},
    wire::{
        ConnectionOutput, StreamId, WriteStatus,
        flow_control::{ItemQueue, ReadStatus},
    },
};

/// A reference to one end of a connection, as its streams need it.
pub(crate) trait ConnectionRef: Send + Unpin + 'static {
    /// The state that this end stores next to the connection.
    type RoleState;

    /// Returns the connection.
    fn shared(&self) -> &SharedConnection<Self::RoleState>;

    /// Called when the reader of the peer's stream is dropped.
    fn handle_reader_dropped(&self, id: StreamId);

    /// Called when the reader of the peer's stream has taken items from the connection.
    fn handle_items_read(&self) {}
}

/// The tasks that wait for streams of a connection, indexed by the slots of the calls.
#[derive(Debug, Default)]
pub(crate) struct StreamWakers {
    readers: Vec<Option<Waker>>,
    writers: Vec<Option<Waker>>,
}

impl StreamWakers {
    /// Returns the task that waits for this event, if any.
    pub(crate) fn take_for_output(&mut self, output: &ConnectionOutput) -> Option<Waker> {
        let (wakers, id) = match output {
            ConnectionOutput::StreamReadable(id) => (&mut self.readers, id),
            ConnectionOutput::StreamWritable(id) => (&mut self.writers, id),
            _ => return None,
        };
        wakers.get_mut(id.slot())?.take()
    }

    /// Returns all waiting tasks, because the connection is closed.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Waker> {
        self.readers.drain(..).chain(self.writers.drain(..)).flatten()
    }
}

/// Stores the waker for a slot. Wakes the previous task of the slot, whose call has ended.
fn register_waker(wakers: &mut Vec<Option<Waker>>, id: StreamId, cx: &Context<'_>) {
    if wakers.len() <= id.slot() {
        wakers.resize_with(id.slot() + 1, || None);
    }
    let slot = &mut wakers[id.slot()];
    if slot.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker()))
        && let Some(previous) = slot.replace(cx.waker().clone())
    {
        previous.wake();
    }
}

/// A stream that the peer sends.
pub(crate) struct InboundStream<C: ConnectionRef> {
    connection: C,
    id: StreamId,
    batch: ItemQueue,
}

impl<C: ConnectionRef> InboundStream<C> {
    pub(crate) fn open(connection: C, id: StreamId) -> Streaming<Bytes> {
        Streaming::from_source(Self { connection, id, batch: ItemQueue::default() })
    }

    /// Gets the next batch from the connection, unless the last one still has items.
    fn poll_batch(&mut self, cx: &Context<'_>) -> PollFill {
        if !self.batch.is_empty() {
            return Poll::Ready(None);
        }
        let poll = self.connection.shared().update(|state| {
            match state.connection.read_items(self.id, &mut self.batch) {
                ReadStatus::Items => Poll::Ready(None),
                ReadStatus::Ended(end) => Poll::Ready(Some(end)),
                ReadStatus::Pending => {
                    register_waker(&mut state.stream_wakers.readers, self.id, cx);
                    Poll::Pending
                }
            }
        });

        if poll.is_ready() {
            self.connection.handle_items_read();
        }
        poll
    }
}

impl<C: ConnectionRef> ItemSource<Bytes> for InboundStream<C> {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        ready!(self.poll_batch(cx)?);
        Poll::Ready(self.batch.pop().map(Ok))
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        queue: &mut ItemQueue,
        _: usize,
    ) -> PollFill {
        let poll = self.poll_batch(cx);
        *queue = std::mem::take(&mut self.batch);
        poll
    }
}

impl<C: ConnectionRef> Drop for InboundStream<C> {
    fn drop(&mut self) {
        self.connection.handle_reader_dropped(self.id);
    }
}

/// Sends a stream to the peer until the stream has ended or the peer does not read it any more.
///
/// If the task is dropped earlier, for example because the user's stream panicked, it aborts the stream at the peer.
pub(crate) struct OutboundStreamTask<C: ConnectionRef> {
    connection: C,
    id: StreamId,
    /// The stream to send, or `None` after its end.
    source: Option<Streaming<Bytes>>,
    queue: ItemQueue,
    end: Option<Result<(), Status>>,
    /// Whether the last write had to wait. No further items are taken then: a rejected call could not replay all of them.
    is_blocked: bool,
}

/// The size of the items that are taken from the source at once. Batches reduce locking, and small items of a batch share a frame.
/// It is below a power of two, so that the last small item does not double the buffer.
const BATCH_BYTES: usize = 60 << 10;

impl<C: ConnectionRef> OutboundStreamTask<C> {
    pub(crate) fn new(connection: C, id: StreamId, items: Streaming<Bytes>) -> Self {
        Self {
            connection,
            id,
            source: Some(items),
            queue: ItemQueue::default(),
            end: None,
            is_blocked: false,
        }
    }

    /// Sends the stream after one round trip. If the server rejects the call, no item is read, so that it can be retried.
    pub(crate) async fn run_if_accepted(mut self) {
        let (mut ping, Self { connection, id, .. }) = (None, &mut self);
        let accepted = std::future::poll_fn(move |cx| {
            connection.shared().update(|state| match state.connection.await_acceptance(*id, &mut ping) {
                WriteStatus::Blocked => {
                    register_waker(&mut state.stream_wakers.writers, *id, cx);
                    Poll::Pending
                }
                status => Poll::Ready(status == WriteStatus::Done),
            })
        });
        if accepted.await {
            self.await;
        }
    }

    /// Ends the stream with an error, without the items that are not sent yet.
    pub(crate) fn abort(&self, status: Status) {
        self.connection.shared().update(|state| state.connection.finish_stream(self.id, Err(status)));
    }

    /// Moves available items from the source to the queue. Returns true if the source may have more items.
    fn fill_queue(&mut self, cx: &mut Context<'_>) -> bool {
        let Self { source: Some(items), queue, end, .. } = self else { return false };
        if end.is_some() || !queue.is_empty() {
            return true;
        }
        items.poll_fill(cx, queue, BATCH_BYTES).map(|result| *end = result).is_ready()
    }

    /// Writes the queue to the connection, and the end of the stream after it.
    fn write_queue(&mut self, more: bool, cx: &Context<'_>) -> WriteStatus {
        let Self { connection, id, queue, end, .. } = self;
        connection.shared().update(|state| {
            let status = state.connection.write_items(*id, queue);
            match (status, end.take()) {
                (WriteStatus::Done, Some(result)) => {
                    state.connection.finish_stream(*id, result);
                    return WriteStatus::Closed;
                }
                (_, taken) => *end = taken,
            }
            if status == WriteStatus::Blocked || status == WriteStatus::Done && !more {
                register_waker(&mut state.stream_wakers.writers, *id, cx);
            }
            status
        })
    }
}

impl<C: ConnectionRef> Future for OutboundStreamTask<C> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let more = self.is_blocked || self.fill_queue(cx);
        let status = self.write_queue(more, cx);
        self.is_blocked = status == WriteStatus::Blocked;

        match status {
            WriteStatus::Closed => {
                self.source = None;
                return Poll::Ready(());
            }
            // Let the connection send this batch before the next one is created. Otherwise the peer would wait for
            // several batches.
            WriteStatus::Done if more => cx.waker().wake_by_ref(),
            WriteStatus::Done => self.queue.release_large_buffer(),
            WriteStatus::Blocked => {}
        }
        Poll::Pending
    }
}

impl<C: ConnectionRef> Drop for OutboundStreamTask<C> {
    fn drop(&mut self) {
        if self.source.is_some() {
            let message = "the writer was stopped before the stream was complete";
            self.abort(Status::new(Reason::StreamAborted, Executed::Yes, message));
        }
    }
}
