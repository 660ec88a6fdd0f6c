//! Calls over a connection that was opened in another tokio runtime.
//!
//! The task of a connection runs in the runtime that opened it, and normally also ends calls at their deadline. A runtime
//! with the flavor `current_thread` runs its tasks only while its thread is in `block_on`. So a call from another runtime
//! needs a timer of its own.

use tokio::time::Instant;

use crate::{
    base::{Executed, Reason, Status},
    call::{Failure, Reply},
    client::in_flight::InFlightCall,
};

/// Waits for the response. If the runtime of the connection is not running, only this timer ends the call.
pub(super) async fn await_response(call: InFlightCall, deadline: Option<Instant>) -> Result<Reply, Failure> {
    let Some(deadline) = deadline else { return call.await };
    let mut reply = tokio::time::timeout_at(deadline, call).await.map_err(|_| timeout_status())??;

    reply.response.items = reply.response.items.map(|items| {
        items.abort_on(async move {
            tokio::time::sleep_until(deadline).await;
            timeout_status().with_executed(Executed::Yes)
        })
    });
    Ok(reply)
}

fn timeout_status() -> Status {
    let message = "the deadline passed before the response arrived; the connection was opened in another tokio runtime, which \
                   must keep running";
    Status::new(Reason::DeadlineExceeded, Executed::Unknown, message)
}
