//! The window of a received stream, which follows the bandwidth-delay product.
//!
//! A stream transfers at most one window per round trip. Once per round trip, the receiver therefore sets the window to a multiple of
//! what its reader has read in that time. Linux sizes the receive buffer of a TCP socket in the same way ("dynamic right-sizing").
//! If the window was the limit, it grows by almost this factor. If the link or the writer is the limit, it settles.
//!
//! That takes several round trips. A later stream of the connection skips them if its initial window proves to be the limit.
//!
//! The sender needs no support for this: it only gets more or less credit than the reader has used.

use std::time::{Duration, Instant};

use crate::wire::stream_memory::WindowGrowth;

/// The window as a multiple of the bandwidth-delay product. Credit returns later than the shortest round trip suggests: it is
/// granted in portions, and both ends need time to run their tasks.
const GAIN: u128 = 4;

/// The largest window as a multiple of the initial one. By default this is 16 MiB, enough for 6 Gbit/s at a round trip of 20 ms.
const GROWTH_FACTOR_MAX: usize = 64;

/// The size of a stream's window, and the measurement that changes it.
#[derive(Debug, Default)]
pub(super) struct Window {
    initial: usize,
    /// The bytes above `initial`.
    growth: Option<WindowGrowth>,
    /// The bytes by which the window has to shrink. Credit cannot be taken back, so this happens when the peer has used it.
    excess: usize,
    /// The start of the current measurement, and the credit that reading has freed since then.
    measured_since: Option<Instant>,
    read_bytes: usize,
    /// The credit that the peer has used in the first round trip of the stream, until that is over.
    first_cost: Option<usize>,
}

/// The size that the recent streams of a connection have needed.
#[derive(Debug, Default)]
pub(crate) struct LearnedWindow(u32);

impl LearnedWindow {
    pub(crate) fn size(&self) -> usize {
        self.0 as usize
    }

    /// Like a window, it shrinks by at most a quarter per measurement.
    pub(crate) fn record(&mut self, needed: usize) {
        self.0 = u32::try_from(needed).unwrap_or(u32::MAX).max(self.0 - self.0 / 4);
    }
}

impl Window {
    pub(super) fn new(initial: usize) -> Self {
        Self { initial, first_cost: Some(0), ..Self::default() }
    }

    pub(super) fn initial(&self) -> usize {
        self.initial
    }

    pub(super) fn size(&self) -> usize {
        self.initial + self.growth.as_ref().map_or(0, WindowGrowth::bytes)
    }

    /// Records that the peer has used `credit`.
    pub(super) fn record_received(&mut self, credit: usize) {
        self.first_cost = self.first_cost.map(|cost| cost.saturating_add(credit));
    }

    /// Returns true once if the peer has used most of the initial window in the first round trip.
    pub(super) fn take_fast_start(&mut self) -> bool {
        self.first_cost.take_if(|cost| *cost >= self.initial - self.initial / 4).is_some()
    }

    /// Lets the measurement start with the next frame, so that the wait for new credit does not count.
    pub(super) fn restart_measurement(&mut self) {
        (self.measured_since, self.read_bytes) = (None, 0);
    }

    /// Records that the reader has freed `credit`. Returns the part of it that the peer gets again.
    pub(super) fn record_read(&mut self, credit: usize) -> usize {
        self.read_bytes = self.read_bytes.saturating_add(credit);

        let withheld = self.excess.min(credit);
        if withheld > 0
            && let Some(growth) = &mut self.growth
        {
            growth.shrink(withheld);
            self.excess -= withheld;
        }
        credit - withheld
    }

    /// Ends the measurement if it has lasted for a round trip, and returns the size that its rate needs.
    pub(super) fn measure(&mut self, now: Instant, round_trip: Duration) -> Option<usize> {
        let elapsed = now.saturating_duration_since(*self.measured_since.get_or_insert(now));
        if elapsed < round_trip || elapsed.is_zero() {
            return None;
        }

        (self.measured_since, self.first_cost) = (Some(now), None);
        let read_bytes = std::mem::take(&mut self.read_bytes) as u128;
        let needed = GAIN * read_bytes * round_trip.as_nanos() / elapsed.as_nanos();
        let max = self.initial.saturating_mul(GROWTH_FACTOR_MAX);

        Some(usize::try_from(needed).unwrap_or(max).clamp(self.initial, max))
    }

    /// Shrinks the window by a quarter if it is more than twice as large as needed. A short pause therefore costs little.
    pub(super) fn shrink_towards(&mut self, needed: usize) {
        let target = self.size() - self.excess;
        if needed < target / 2 || needed == self.initial {
            self.excess += (target / 4).min(target - needed);
        }
    }

    /// Grows the window as far as the budget allows. Returns the additional credit.
    pub(super) fn grow_towards(&mut self, needed: usize, budget: WindowGrowth) -> usize {
        let size = self.size();
        self.excess = self.excess.min(size.saturating_sub(needed));
        if needed <= size {
            return 0;
        }

        self.growth.get_or_insert(budget).grow_up_to(needed - size)
    }

    /// Returns the growth to its budget.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.initial);
    }
}
