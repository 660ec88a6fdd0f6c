//! Leaves no attempt of a write at work on a reachable worker when its call returns. A write is any method without `read`.

use std::sync::Arc;

use futures_util::future::join_all;
use rpcnet::{Executed, Idempotency, Reason, Status};
use tokio::time::Instant;

use super::{attempt::connect_deadline, resilient_call::ResilientCall, watch::ConnectionWatch};
use crate::endpoint::Endpoint;

impl ResilientCall<'_> {
    /// Returns whether an attempt may start while another one is at work. A write that cannot be cancelled would otherwise
    /// continue after its call has returned, and overwrite a later one.
    pub(super) fn permits_overlap(&self) -> bool {
        match self.request.idempotency {
            Idempotency::Read => true,
            Idempotency::Idempotent => self.request.can_be_cancelled(),
            _ => false,
        }
    }

    /// Prevents the retry of an idempotent write whose failed attempt may still be at work on a reachable worker.
    pub(super) async fn stop_if_still_running(&mut self, endpoint: &Arc<Endpoint>, watch: &ConnectionWatch) {
        let is_unanswered = |status: &Status| {
            matches!(status.reason(), Reason::ConnectionLost | Reason::DeadlineExceeded)
                && status.executed() != Executed::No
        };
        let deadline = Instant::from_std(self.schedule.deadline());
        let would_overlap = self.request.idempotency.is_idempotent()
            && !self.permits_overlap()
            && self.last_failure.as_ref().is_some_and(is_unanswered)
            && Instant::now() < deadline;

        if would_overlap && watch.is_reachable(endpoint, connect_deadline(deadline)).await {
            self.schedule.handle_still_running();
        }
    }

    /// Records an attempt that has lost its race, if the call must wait for its cancellation. Its future must still exist.
    pub(super) fn handle_cancelled(&mut self, watch: ConnectionWatch) {
        if self.request.idempotency != Idempotency::Read {
            for watch in watch.of_reserve().into_iter().chain([watch]) {
                watch.prepare_cancellation();
                self.cancelled_writes.push(watch);
            }
        }
    }

    /// Waits until the workers have stopped the cancelled attempts. The futures of these attempts must have been dropped.
    pub(super) async fn confirm_cancellations(&mut self) {
        let ping_timeout = self.schedule.ping_timeout();
        let deadline = self.schedule.deadline().into();

        let watches = self.cancelled_writes.iter();
        join_all(watches.map(|watch| watch.confirm_cancellation(ping_timeout, deadline))).await;
    }
}
