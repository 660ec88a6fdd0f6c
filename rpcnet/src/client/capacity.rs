//! Wakes calls that wait because their connection has reached a limit.

use std::{
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll},
};

use tokio::sync::{Notify, futures::Notified};

use crate::base::Priority;

/// The calls that wait for capacity of a connection.
///
/// Each event that may free capacity wakes one call of each kind: a call has ended, or data was taken for writing. A woken
/// call that succeeds wakes the next ones, because one event can free capacity for several calls.
#[derive(Debug, Default)]
pub(super) struct CapacityWaiters {
    /// The number of waiting calls. Without any, an event costs only a read of this number.
    count: AtomicUsize,
    /// One queue per kind of call. Large calls and calls with streams have limits of their own, and one that still has to wait must
    /// not use up the event that another call needs. Neither must a call of a lower priority.
    freed: [Notify; 12],
}

/// Completes when capacity may be free. Counts a call as waiting until it is dropped.
#[derive(Debug)]
pub(super) struct CapacityWaiter<'a> {
    waiters: &'a CapacityWaiters,
    freed: Pin<Box<Notified<'a>>>,
}

impl CapacityWaiters {
    /// Registers a call. Must be called before the call checks the capacity, so that it does not miss an event.
    pub(super) fn register(
        &self,
        has_streams: bool,
        is_large: bool,
        priority: Priority,
    ) -> CapacityWaiter<'_> {
        self.count.fetch_add(1, Ordering::SeqCst);

        // The highest priority is woken first.
        let rank = Priority::High as usize - priority as usize;
        let queue = 4 * rank + 2 * usize::from(has_streams) + usize::from(is_large);

        let mut freed = Box::pin(self.freed[queue].notified());
        freed.as_mut().enable();
        CapacityWaiter { waiters: self, freed }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Wakes one call of each kind.
    pub(super) fn notify_one(&self) {
        if !self.is_empty() {
            self.freed.iter().for_each(Notify::notify_one);
        }
    }

    /// Wakes all calls, because the connection accepts none of them any more.
    pub(super) fn notify_all(&self) {
        self.freed.iter().for_each(Notify::notify_waiters);
    }
}

impl CapacityWaiter<'_> {
    /// Waits for an event of either connection.
    pub(super) async fn or(self, other: Option<Self>) {
        let Some(other) = other else { return self.await };
        tokio::select! {
            biased;
            () = self => {}
            () = other => {}
        }
    }
}

impl Future for CapacityWaiter<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.freed.as_mut().poll(cx)
    }
}

impl Drop for CapacityWaiter<'_> {
    fn drop(&mut self) {
        self.waiters.count.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_call_with_streams_does_not_use_up_the_event_of_another_call() {
        let waiters = CapacityWaiters::default();
        let (with_streams, without_streams) = &mut (
            waiters.register(true, false, Priority::Normal),
            waiters.register(false, false, Priority::Normal),
        );
        let (first, second) = (&mut with_streams.freed, &mut without_streams.freed);
        assert!(!first.as_mut().enable() && !second.as_mut().enable(), "there was no event");
        waiters.notify_one();
        assert!(first.as_mut().enable() && second.as_mut().enable(), "both calls are woken");
    }
}
