//! The time that a handler has spent in its nested calls. Admission control leaves that wait to the servers of these calls.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::Context;

/// The sum of the durations of nested calls, in microseconds.
#[derive(Debug, Default)]
pub(crate) struct NestedTime(AtomicU64);

impl NestedTime {
    #[inline]
    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Relaxed))
    }
}

/// Adds its lifetime to the [`NestedTime`] of a handler.
#[derive(Debug)]
pub(crate) struct NestedCall {
    parent: Context,
    started_at: Instant,
}

impl NestedCall {
    /// Returns `None` outside of a handler.
    #[inline]
    pub(crate) fn start() -> Option<Self> {
        Context::current().map(|parent| Self { parent, started_at: Instant::now() })
    }
}

impl Drop for NestedCall {
    fn drop(&mut self) {
        self.parent.nested_time().0.fetch_add(self.started_at.elapsed().as_micros() as u64, Relaxed);
    }
}
