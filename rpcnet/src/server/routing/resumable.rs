//! The server's part of resumable streams: sends the start position, and ends the streams that outlast a drain.

use std::time::Duration;

use bytes::Bytes;

use super::route::Route;
use crate::{
    base::{Executed, Reason, ResumeMark, Status, log_limit::warning_due, text::Printable},
    call::{Context, GracePeriod},
    descriptor::{Idempotency, MethodDescriptor},
    streaming::Streaming,
    transport::BoxFuture,
};

/// Completes when a drain ends a stream, with the status after which the client continues it on another server.
pub(crate) type DrainCutoff = BoxFuture<'static, Status>;

/// Returns the cutoff for the stream of this call, if its client resumes it.
///
/// The stream has the whole grace period. Only its client can know whether another server takes it earlier.
pub(crate) fn drain_cutoff(route: &Route, context: &Context) -> Option<DrainCutoff> {
    route.method?.descriptor.resume.and(ResumeMark::of(context.metadata()))?;

    let notice = context.drain_notice()?.clone();
    let running = notice.resumable_calls.subscribe();
    Some(Box::pin(async move {
        let _running = running;
        hand_over_after(notice.draining().await).await
    }))
}

/// Returns the encoded item of `Streaming::starting_after`, if the client of the current call has no position yet. For all other calls, the
/// function of a `try_map` must not see an item that is not sent.
pub(super) fn start_position(method: &MethodDescriptor, items: &mut Streaming<Bytes>) -> Option<Bytes> {
    let context = method.resume.and_then(|_| Context::current())?;
    ResumeMark::of(context.metadata()).filter(|mark| !mark.is_continuation())?;

    let cause = match items.take_position() {
        Some(Ok(position)) => return Some(position),
        Some(Err(status)) => status.error_text(),
        None if context.response_extras().has_nested_position => {
            "the method has copied the items to a new stream".to_owned()
        }
        None => return None,
    };
    if let Some(suppressed) = warning_due("lost position", method.path) {
        tracing::warn!(
            method = method.path,
            cause = %Printable(&cause),
            suppressed,
            "a stream has lost its start position, so a break before its first item can skip items; pass the result of `take_position` to \
             `starting_after`"
        );
    }
    None
}

/// Lets the client of a continuation wait if the method is a relay whose next tier is down, also after a plain `?`. Only a read is known to
/// have changed nothing.
pub(super) fn mark_error_of_relay(method: &MethodDescriptor) {
    if method.resume.is_some()
        && method.idempotency == Idempotency::Read
        && let Some(context) = Context::current()
        && ResumeMark::of(context.metadata()).is_some_and(|mark| mark.is_continuation())
    {
        let mut extras = context.response_extras();
        extras.is_not_executed |= extras.nested_failures.stream_may_open_later;
    }
}

/// Waits until a grace period is about to end, and returns the status that makes a client resume its stream.
pub async fn hand_over_within(grace: Duration) -> Status {
    hand_over_after(GracePeriod::from_now(grace)).await
}

async fn hand_over_after(grace: GracePeriod) -> Status {
    tokio::time::sleep_until(grace.returns_at).await;

    let message =
        "the server is shutting down, and has ended the stream so that it can continue on another one";
    Status::new(Reason::Draining, Executed::Yes, message)
}
