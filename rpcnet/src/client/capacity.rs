//! Wakes calls that wait because their connection has reached a limit.

use std::sync::atomic::{AtomicUsize, Ordering};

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

/// Counts a call as waiting until it is dropped.
#[derive(Debug)]
pub(super) struct CapacityWaiter<'a> {
    waiters: &'a CapacityWaiters,
    queue: usize,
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
        CapacityWaiter {
            waiters: self,
            queue: 4 * rank + 2 * usize::from(has_streams) + usize::from(is_large),
        }
    }

    /// Wakes one call of each kind.
    pub(super) fn notify_one(&self) {
        if self.count.load(Ordering::SeqCst) > 0 {
            self.freed.iter().for_each(Notify::notify_one);
        }
    }

    /// Wakes all calls, because the connection accepts none of them any more.
    pub(super) fn notify_all(&self) {
        self.freed.iter().for_each(Notify::notify_waiters);
    }
}

impl CapacityWaiter<'_> {
    /// Returns a future that completes when capacity may be free. Enable it before the call checks the capacity.
    pub(super) fn freed(&self) -> Notified<'_> {
        self.waiters.freed[self.queue].notified()
    }
}

impl Drop for CapacityWaiter<'_> {
    fn drop(&mut self) {
        self.waiters.count.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[test]
    fn a_waiting_call_with_streams_does_not_use_up_the_event_of_another_call() {
        let waiters = CapacityWaiters::default();
        let (with_streams, without_streams) = (
            waiters.register(true, false, Priority::Normal),
            waiters.register(false, false, Priority::Normal),
        );
        let (mut first, mut second) = (pin!(with_streams.freed()), pin!(without_streams.freed()));
        assert!(!first.as_mut().enable() && !second.as_mut().enable(), "there was no event");
        waiters.notify_one();
        assert!(first.as_mut().enable() && second.as_mut().enable(), "both calls are woken");
    }
}
