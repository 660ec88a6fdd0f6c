//! The window of one direction of a QUIC connection, which grows with the bandwidth-delay product.
//!
//! quinn's windows are fixed, but can be set at any time. A window doubles if its bytes pass within a few round trips, because it
//! then limits the transfer. It never shrinks: credit that the peer already has cannot be taken back.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes by which the windows of all connections of a [`Quic`](super::Quic) can grow together.
pub(super) const GROWTH_BYTES_MAX: usize = 128 << 20;

/// A window that passes within this number of round trips limits the transfer. It is more than one, because credit returns in portions.
const LIMITING_ROUND_TRIPS: u32 = 3;

/// The size of a window, and the measurement that changes it.
#[derive(Debug)]
pub(super) struct Window {
    size: u32,
    max: u32,
    budget: Arc<Semaphore>,
    /// The shares of the budget, which return to it with the end of the connection.
    growth: Vec<OwnedSemaphorePermit>,
    /// `None` during the first window, which a writer can fill at once.
    measured_since: Option<Instant>,
    transferred: usize,
}

impl Window {
    pub(super) fn new(size: u32, max: u32, budget: &Arc<Semaphore>) -> Self {
        Self {
            size,
            max,
            budget: Arc::clone(budget),
            growth: Vec::new(),
            measured_since: None,
            transferred: 0,
        }
    }

    pub(super) fn size(&self) -> u32 {
        self.size
    }

    /// Counts transferred bytes. Returns true if a whole window has passed, so that [`adapt`](Self::adapt) is due.
    pub(super) fn record(&mut self, bytes: usize) -> bool {
        self.transferred = self.transferred.saturating_add(bytes);
        self.size < self.max && self.transferred >= self.size as usize
    }

    /// Ends a measurement. Returns the new size if the window grows.
    pub(super) fn adapt(&mut self, now: Instant, round_trip: Duration) -> Option<u32> {
        self.transferred = 0;
        let elapsed = now.saturating_duration_since(self.measured_since.replace(now)?);
        if elapsed >= round_trip.saturating_mul(LIMITING_ROUND_TRIPS) {
            return None;
        }

        let added = self.size.min(self.max - self.size);
        self.growth.push(Arc::clone(&self.budget).try_acquire_many_owned(added).ok()?);
        self.size += added;
        Some(self.size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(100);

    /// Transfers ten windows, each in `round_trips`, and returns the final size.
    fn transfer(window: &mut Window, round_trips: u32) -> u32 {
        let mut now = Instant::now();
        for _ in 0..10 {
            now += ROUND_TRIP * round_trips;
            if window.record(window.size as usize) {
                window.adapt(now, ROUND_TRIP);
            }
        }
        window.size
    }

    #[test]
    fn only_a_window_that_limits_the_transfer_grows() {
        let budget = Arc::new(Semaphore::new(10_000));
        assert_eq!(transfer(&mut Window::new(100, 700, &budget), 1), 700);
        assert_eq!(transfer(&mut Window::new(100, 700, &budget), 5), 100);
    }

    #[test]
    fn windows_share_a_budget_until_they_are_dropped() {
        let budget = Arc::new(Semaphore::new(800));
        let [mut first, mut second] = [(); 2].map(|()| Window::new(100, 800, &budget));
        assert_eq!(transfer(&mut first, 1), 800);
        assert_eq!(transfer(&mut second, 1), 200);

        drop(first);
        assert_eq!(transfer(&mut second, 1), 800);
    }
}
