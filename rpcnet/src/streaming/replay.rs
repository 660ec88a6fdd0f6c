//! The request stream of a call, whose first items are kept so that a further attempt can send them again.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{ItemSource, PollFill, Streaming};
use crate::{
    base::{Executed, Reason, Status},
    wire::flow_control::ItemQueue,
};

/// The size of the kept items at which an attempt that reads further ones becomes the last attempt.
///
/// It is twice the default window of a stream. A server that rejects a call grants no credit, so the client cannot exceed the
/// limit before the rejection arrives, whatever the size of the stream and of its items.
const KEPT_BYTES_MAX: usize = 512 << 10;

/// The request stream of a call, or nothing if the method takes no stream. One attempt at a time can read it.
///
/// Drop all clones when the method has responded. This frees the kept items, and leaves the rest to the last attempt.
#[derive(Debug, Clone, Default)]
pub struct ReplayableBody(Option<Arc<BodyOwner>>);

/// Ends the recording when the last clone of a body is dropped.
#[derive(Debug)]
struct BodyOwner(Arc<Mutex<BodyState>>);

#[derive(Debug)]
struct BodyState {
    /// `None` while an attempt polls the source, and after the last attempt has taken it. The source is code of the user and can
    /// block, so it is not polled under the lock.
    source: Option<Source>,
    /// The items that the source has produced.
    kept: ItemQueue,
    /// Whether a further attempt is possible.
    is_replayable: bool,
    /// The attempt that can read the stream. Earlier ones get an error.
    current_attempt: u32,
    /// Whether the current attempt has its copy of `kept`.
    has_started: bool,
    /// The current attempt, if it waits until an earlier one returns the source.
    waiting: Option<Waker>,
}

impl ReplayableBody {
    /// Creates the body of a call from [`Request::items`](crate::Request::items).
    pub fn new(items: Option<Streaming<Bytes>>) -> Self {
        let Some(items) = items else { return Self(None) };

        let state = BodyState {
            source: Some(Source { items, error: None }),
            kept: ItemQueue::default(),
            is_replayable: true,
            current_attempt: 0,
            has_started: false,
            waiting: None,
        };
        Self(Some(Arc::new(BodyOwner(Arc::new(Mutex::new(state))))))
    }

    /// Returns the stream from its first item for the next attempt, or `None` if the method takes no stream. Earlier attempts
    /// can no longer read it. If the first items are no longer kept, the returned stream fails.
    pub fn replay(&self) -> Option<Streaming<Bytes>> {
        let BodyOwner(state) = self.0.as_deref()?;
        let attempt = state.lock().start_next_attempt();

        Some(Streaming::from_source(AttemptItems {
            state: Arc::clone(state),
            attempt,
            unread: ItemQueue::default(),
            source: None,
            is_last: false,
        }))
    }

    /// Takes the stream away from a failed attempt, whose task may still run. Returns false if the attempt has read more items
    /// than are kept, so that the call cannot be retried.
    pub fn reclaim(&self) -> bool {
        self.0.as_deref().is_none_or(|BodyOwner(state)| state.lock().start_next_attempt().is_some())
    }
}

impl Drop for BodyOwner {
    fn drop(&mut self) {
        self.0.lock().stop_keeping();
    }
}

impl BodyState {
    /// Returns the number of the next attempt, or `None` if the call cannot be retried.
    fn start_next_attempt(&mut self) -> Option<u32> {
        if !self.is_replayable {
            return None;
        }

        self.current_attempt += 1;
        self.has_started = false;
        Some(self.current_attempt)
    }

    /// Makes the current attempt the last one.
    fn stop_keeping(&mut self) {
        self.is_replayable = false;
        if self.has_started {
            self.kept = ItemQueue::default();
        }
    }

    /// Gives the kept items to the current attempt.
    fn copy_kept_items(&mut self, queue: &mut ItemQueue) {
        self.has_started = true;
        match self.is_replayable {
            true => queue.append(&self.kept),
            false => *queue = mem::take(&mut self.kept),
        }
    }
}

/// The stream of the user. Unlike a [`Streaming`], it repeats its error, so that it does not look complete to a further attempt.
#[derive(Debug)]
struct Source {
    items: Streaming<Bytes>,
    error: Option<Status>,
}

impl Source {
    fn poll_fill(&mut self, cx: &mut Context<'_>, queue: &mut ItemQueue, bytes: usize) -> PollFill {
        if let Some(error) = &self.error {
            return Poll::Ready(Some(Err(error.clone())));
        }

        let poll = self.items.poll_fill(cx, queue, bytes);
        if let Poll::Ready(Some(Err(error))) = &poll {
            self.error = Some(error.clone());
        }
        poll
    }
}

/// The request stream of one attempt.
struct AttemptItems {
    state: Arc<Mutex<BodyState>>,
    /// `None` if the stream could not be replayed.
    attempt: Option<u32>,
    /// The rest of a batch, for a reader that takes single items.
    unread: ItemQueue,
    /// The source, while this attempt polls it or is the last one.
    source: Option<Source>,
    /// Whether no attempt can follow. This one then reads without the lock.
    is_last: bool,
}

impl AttemptItems {
    /// Adds the next items to the empty `queue`: first the kept ones, then new ones of the source.
    fn poll_batch(&mut self, cx: &mut Context<'_>, queue: &mut ItemQueue, bytes: usize) -> PollFill {
        if let Some(source) = &mut self.source {
            return source.poll_fill(cx, queue, bytes);
        }

        let mut state = self.state.lock();
        if self.attempt != Some(state.current_attempt) {
            return Poll::Ready(Some(Err(superseded_error())));
        }
        if state.source.is_none() {
            state.waiting = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if !state.has_started {
            state.copy_kept_items(queue);
            if !queue.is_empty() {
                return Poll::Ready(None);
            }
        }
        self.source = state.source.take();
        drop(state);

        let poll = self.source.as_mut().expect("it was checked above").poll_fill(cx, queue, bytes);
        self.keep(queue);
        poll
    }

    /// Keeps new items and returns the source to the shared state, unless this attempt has become the last one.
    fn keep(&mut self, items: &ItemQueue) {
        let mut state = self.state.lock();

        // An attempt that was replaced during the poll ignores the limit, because its successor needs the items.
        let is_current = self.attempt == Some(state.current_attempt);
        let exceeds_limit = !items.is_empty() && state.kept.byte_len() >= KEPT_BYTES_MAX;
        if is_current && (exceeds_limit || !state.is_replayable) {
            state.stop_keeping();
            self.is_last = true;
            return;
        }

        state.kept.append(items);
        state.source = self.source.take();
        let waiting = state.waiting.take();
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl ItemSource<Bytes> for AttemptItems {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let mut unread = mem::take(&mut self.unread);
        let poll = if unread.is_empty() { self.poll_batch(cx, &mut unread, 1) } else { Poll::Ready(None) };
        self.unread = unread;

        match self.unread.pop() {
            // If the stream has ended after this item, the source reports its end again.
            Some(item) => Poll::Ready(Some(Ok(item))),
            None => poll.map(|end| end?.err().map(Err)),
        }
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        if self.unread.is_empty() {
            return self.poll_batch(cx, queue, bytes);
        }

        *queue = mem::take(&mut self.unread);
        Poll::Ready(None)
    }
}

impl Drop for AttemptItems {
    /// Replaces a source that has panicked by an aborted one. A further attempt would otherwise wait for it forever.
    fn drop(&mut self) {
        if self.source.is_none() || self.is_last {
            return;
        }

        let error = Status::new(Reason::StreamAborted, Executed::Yes, "the writer of the stream panicked");
        self.source = Some(Source { items: Streaming::empty(), error: Some(error) });
        self.keep(&ItemQueue::default());
    }
}

/// The error for an attempt that cannot read the stream. It must not see a regular end, which would mean that the stream is
/// complete.
fn superseded_error() -> Status {
    Status::new(Reason::StreamAborted, Executed::Unknown, "another attempt of the call reads the stream")
}

#[cfg(test)]
mod tests;
