//! The notice that the server of a call is shutting down.

use std::time::Duration;

use tokio::time::Instant;

use crate::base::{time::saturating_add, watch};

/// The last part of a grace period, in which the server tells clients which calls and streams they have to take elsewhere.
const RETURN_TIME: Duration = Duration::from_millis(100);

/// The time in which the accepted calls of a server can finish.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GracePeriod {
    pub(crate) length: Duration,
    /// When waiting calls and resumable streams return to their clients.
    pub(crate) returns_at: Instant,
}

impl GracePeriod {
    pub(crate) fn from_now(length: Duration) -> Self {
        let returns_at = saturating_add(Instant::now().into_std(), length.saturating_sub(RETURN_TIME));
        Self { length: length.max(RETURN_TIME), returns_at: returns_at.into() }
    }
}

/// Tells running calls that the server is shutting down.
#[derive(Debug, Clone)]
pub(crate) struct DrainNotice {
    /// Set once the shutdown has started.
    pub(crate) grace: watch::Receiver<Option<GracePeriod>>,
    /// Each call with a resumable stream holds a receiver.
    pub(crate) resumable_calls: watch::Sender<()>,
}

impl DrainNotice {
    pub(crate) fn is_draining(&self) -> bool {
        self.grace.borrow().is_some()
    }

    /// Waits until the shutdown starts, and returns its grace period.
    pub(crate) async fn draining(mut self) -> GracePeriod {
        // An error means that the server no longer exists.
        let grace = self.grace.wait_for(Option::is_some).await.ok().flatten();
        grace.unwrap_or_else(|| GracePeriod::from_now(Duration::ZERO))
    }
}
