//! Returns the waiting calls that a draining server could not finish.
//!
//! The other ones stay, because their clients may have no other server. A client that has one limits its wait for slots anyway.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    task::Poll,
};

use tokio::time::{Instant, sleep_until};

use super::{Admission, now, scheduler::Refusal};
use crate::{
    base::{Executed, Reason, Status},
    call::Context,
};

impl Admission {
    /// Returns whether a call goes on waiting for an automatic limit although its client would search again.
    ///
    /// It could not come back, so the server would stop early in an overload. Without the limit, the drain would have finished the call.
    pub(super) fn stays_in_drain(&self, method: usize, context: &Context, refusal: Refusal) -> bool {
        let Refusal::Full { expected_wait: Some(wait) } = refusal else { return false };
        let grace = context.drain_notice().and_then(|notice| *notice.grace.borrow());
        let Some((grace, deadline)) = grace.zip(context.deadline()) else { return false };

        let time_left = deadline.min(grace.returns_at.into_std()).saturating_duration_since(now());
        let scheduler = &self.lock().scheduler;
        let is_at_limit = self.method(method).slots.is_none() && !scheduler.has_place(method);
        is_at_limit && wait + scheduler.call_time(method) < time_left
    }

    /// Completes when the usual time of the method no longer fits into the grace period.
    pub(super) async fn too_late_in_drain(&self, method: usize, context: &Context) -> Status {
        let Some(notice) = context.drain_notice() else { return pending().await };
        let end = notice.clone().draining().await.returns_at;

        // Each poll reads the time again: the call that makes room for this one can be the first that is measured.
        let mut timer = pin!(sleep_until(end));
        poll_fn(|cx| match end.checked_sub(self.lock().scheduler.call_time(method)) {
            Some(last_start) if Instant::now() < last_start => {
                timer.as_mut().reset(last_start);
                timer.as_mut().poll(cx)
            }
            _ => Poll::Ready(()),
        })
        .await;

        let message = "call rejected: the server is shutting down, and would not finish it in time; retry on another server";
        Status::new(Reason::Draining, Executed::No, message)
    }
}
