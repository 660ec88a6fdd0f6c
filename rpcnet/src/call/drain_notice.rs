//! The notice that the server of a call is shutting down.

use std::time::Duration;

use crate::base::watch;

/// Tells running calls that the server is shutting down.
#[derive(Debug, Clone)]
pub(crate) struct DrainNotice(watch::Receiver<Option<Duration>>);

impl DrainNotice {
    /// `grace` holds the grace period once the shutdown has started.
    pub(crate) fn new(grace: watch::Receiver<Option<Duration>>) -> Self {
        Self(grace)
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits until the shutdown starts, and returns its grace period.
    pub(crate) async fn draining(mut self) -> Duration {
        // An error means that the server no longer exists.
        self.0.wait_for(Option::is_some).await.ok().flatten().unwrap_or_default()
    }
}
