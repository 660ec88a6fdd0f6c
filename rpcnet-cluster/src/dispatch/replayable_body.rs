//! The request stream of a call, which can be retried as long as no attempt has read from it.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_core::Stream;
use parking_lot::Mutex;
use rpcnet::{Executed, Reason, Status, Streaming};

/// The request stream of a call. Items are not stored, so the first attempt that reads an item is the last attempt.
#[derive(Debug, Clone)]
pub(crate) struct ReplayableBody {
    /// The state of the request stream, or `None` if the method takes no stream.
    state: Option<Arc<Mutex<BodyState>>>,
}

#[derive(Debug)]
struct BodyState {
    items: Option<Streaming<Bytes>>,
    /// The attempt that can read the stream. An earlier attempt may still hold its [`AttemptBody`], and gets an error.
    current_attempt: u32,
}

impl ReplayableBody {
    pub(crate) fn new(items: Option<Streaming<Bytes>>) -> Self {
        Self {
            state: items
                .map(|items| Arc::new(Mutex::new(BodyState { items: Some(items), current_attempt: 0 }))),
        }
    }

    /// Returns the stream for the next attempt, or `None` if the method takes no stream. Earlier attempts can no longer read
    /// the stream.
    pub(crate) fn replay(&self) -> Option<Streaming<Bytes>> {
        let state = self.state.as_ref()?;
        let mut body = state.lock();
        body.current_attempt += 1;
        let attempt = body.current_attempt;
        drop(body);
        Some(Streaming::from_results(AttemptBody { state: Arc::clone(state), attempt, items: None }))
    }

    /// Takes the stream away from a failed attempt, whose task may still run. Returns false if an attempt has read from it.
    pub(crate) fn reclaim(&self) -> bool {
        self.state.as_ref().is_none_or(|state| {
            let mut body = state.lock();
            body.current_attempt += 1;
            body.items.is_some()
        })
    }
}

/// The request stream of one attempt.
struct AttemptBody {
    state: Arc<Mutex<BodyState>>,
    attempt: u32,
    /// The request stream, which the first read takes from `state`. `None` before the first read.
    items: Option<Streaming<Bytes>>,
}

impl Stream for AttemptBody {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.items.is_none() {
            let mut body = self.state.lock();
            let items = if body.current_attempt == self.attempt { body.items.take() } else { None };
            drop(body);
            let Some(items) = items else { return Poll::Ready(Some(Err(superseded_error()))) };
            self.items = Some(items);
        }
        let items = self.items.as_mut().expect("`items` is set above");
        Pin::new(items).poll_next(cx)
    }
}

/// The error for an attempt that was replaced. It must not see a regular end of the stream, which would mean that the stream
/// is complete.
fn superseded_error() -> Status {
    Status::new(
        Reason::StreamAborted,
        Executed::Unknown,
        "the attempt was replaced by another one, which reads the stream",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_item_body() -> ReplayableBody {
        ReplayableBody::new(Some(Streaming::iter([Bytes::from_static(b"1"), Bytes::from_static(b"2")])))
    }

    async fn read_all(mut items: Streaming<Bytes>) -> (usize, Option<Reason>) {
        let mut count = 0;
        while let Some(item) = items.next().await {
            match item {
                Ok(_) => count += 1,
                Err(status) => return (count, Some(status.reason())),
            }
        }
        (count, None)
    }

    #[tokio::test]
    async fn an_attempt_that_reads_nothing_leaves_the_stream_to_the_next() {
        let body = two_item_body();
        drop(body.replay());
        assert!(body.reclaim());
        let second = body.replay().expect("the method takes a stream");
        assert_eq!(read_all(second).await, (2, None));
        assert!(!body.reclaim());
    }

    #[tokio::test]
    async fn a_superseded_attempt_gets_an_error_and_no_items() {
        let body = two_item_body();
        let first = body.replay().expect("the method takes a stream");
        let second = body.replay().expect("the method takes a stream");
        assert_eq!(read_all(first).await, (0, Some(Reason::StreamAborted)));
        assert_eq!(read_all(second).await, (2, None));
        let third = body.replay().expect("the method takes a stream");
        assert_eq!(read_all(third).await, (0, Some(Reason::StreamAborted)));
    }

    #[tokio::test]
    async fn a_failed_attempt_cannot_take_the_stream_before_the_retry_starts() {
        let body = two_item_body();
        let failed = body.replay().expect("the method takes a stream");
        assert!(body.reclaim());
        read_all(failed).await;
        assert_eq!(read_all(body.replay().expect("the method takes a stream")).await, (2, None));
    }

    #[test]
    fn a_method_without_a_request_stream_can_always_be_replayed() {
        let body = ReplayableBody::new(None);
        assert!(body.replay().is_none() && body.reclaim());
    }
}
