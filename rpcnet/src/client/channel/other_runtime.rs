//! Calls over a connection that was opened in another tokio runtime.
//!
//! The task of a connection runs in the runtime that opened it, and normally also ends calls at their deadline. A runtime
//! with the flavor `current_thread` runs its tasks only while its thread is in `block_on`. So a call from another runtime
//! needs a timer of its own.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::time::{Instant, Sleep};

use crate::{
    base::{Executed, Reason, Status},
    call::Response,
    client::in_flight::InFlightCall,
    streaming::Streaming,
};

/// Waits for the response. If the runtime of the connection is not running, only this timer ends the call.
pub(super) async fn await_response(
    call: InFlightCall,
    deadline: Option<Instant>,
) -> Result<Response, Status> {
    let Some(deadline) = deadline else { return call.await };
    let response = tokio::time::timeout_at(deadline, call).await.map_err(|_| timeout_status())??;

    let items = response.items.map(|items| {
        let timer = Box::pin(tokio::time::sleep_until(deadline));
        Streaming::from_results(TimedStream { items, timer })
    });
    Ok(Response { items, ..response })
}

fn timeout_status() -> Status {
    let message = "the deadline passed before the response arrived; the connection was opened in another tokio runtime, which \
                   must keep running";
    Status::new(Reason::DeadlineExceeded, Executed::Unknown, message)
}

/// A response stream that ends at its deadline even if the runtime of its connection is not running.
struct TimedStream {
    items: Streaming<Bytes>,
    timer: Pin<Box<Sleep>>,
}

impl Stream for TimedStream {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(item) = Pin::new(&mut self.items).poll_next(cx) {
            return Poll::Ready(item);
        }
        self.timer.as_mut().poll(cx).map(|()| Some(Err(timeout_status().with_executed(Executed::Yes))))
    }
}
