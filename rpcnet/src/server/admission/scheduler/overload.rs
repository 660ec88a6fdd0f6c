//! A period in which a queue loses calls, and its end.
//!
//! Shedding can keep itself going: a fixed number of busy callers replaces each rejected call at once, although all of its calls could
//! wait. It therefore pauses from time to time. The queue of such callers then stops growing, and that of a real overload does not.

use std::time::{Duration, Instant};

#[derive(Debug)]
pub(super) struct Overload {
    /// The longest timeout of a lost call.
    pub(super) timeout: Duration,
    lost_at: Instant,
    /// Rises with each loss, and falls with each start outside of a pause.
    pressure: u32,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Shedding {
        until: Instant,
    },
    /// The pause has begun, and the rejected callers return.
    Filling {
        until: Instant,
    },
    /// The pause goes on while the queue is not longer than this.
    Paused {
        len_max: usize,
    },
}

/// The result of [`Overload::review`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Review {
    Unchanged,
    WaitChanged,
    Over,
}

impl Overload {
    /// An overload ends if less than one call is lost per this many starts. The short wait alone loses a few calls of a high load.
    const STARTS_PER_LOSS: u32 = 16;
    const PRESSURE_MAX: u32 = 64 * Self::STARTS_PER_LOSS;

    /// An overload also ends after this many call times without a loss, but not before this time.
    const CALM_CALL_TIMES: u32 = 16;
    const CALM_MIN: Duration = Duration::from_secs(3);

    const SHORT_WAIT_MIN: Duration = Duration::from_millis(10);

    /// The time in which rejected callers return, in call times and at least.
    const FILL_CALL_TIMES: u32 = 3;
    const FILL_MIN: Duration = Duration::from_millis(150);
    /// The time between two pauses, as a multiple of that time.
    const FILLS_PER_PAUSE: u32 = 64;

    pub(super) fn new(now: Instant, call_time: Duration) -> Self {
        let phase = Self::shedding(now, call_time);
        Self { timeout: Duration::ZERO, lost_at: now, pressure: Self::PRESSURE_MAX / 2, phase }
    }

    pub(super) fn is_paused(&self) -> bool {
        !matches!(self.phase, Phase::Shedding { .. })
    }

    /// Returns the longest wait in a flow that has lost a call.
    pub(super) fn short_wait(&self, call_time: Duration) -> Option<Duration> {
        (!self.is_paused()).then(|| call_time.max(Self::SHORT_WAIT_MIN))
    }

    #[inline]
    pub(super) fn handle_started(&mut self) {
        self.pressure = self.pressure.saturating_sub(u32::from(!self.is_paused()));
    }

    pub(super) fn handle_loss(&mut self, now: Instant, timeout: Option<Duration>) {
        self.lost_at = now;
        self.pressure = Self::PRESSURE_MAX.min(self.pressure + Self::STARTS_PER_LOSS);
        self.timeout = self.timeout.max(timeout.unwrap_or(Duration::MAX));

        if self.is_paused() {
            self.phase = Phase::Paused { len_max: 0 };
        }
    }

    /// Starts or ends a pause if that is due. `len` is the number of waiting calls.
    pub(super) fn review(&mut self, now: Instant, len: usize, call_time: Duration) -> Review {
        if self.pressure == 0 || now > self.lost_at + Self::CALM_MIN.max(call_time * Self::CALM_CALL_TIMES) {
            return Review::Over;
        }

        let was_paused = self.is_paused();
        self.phase = match self.phase {
            Phase::Shedding { until } if now >= until => {
                Phase::Filling { until: now + Self::fill_time(call_time) }
            }
            Phase::Filling { until } if now >= until => Phase::Paused { len_max: len + len / 4 + 4 },
            Phase::Paused { len_max } if len > len_max => Self::shedding(now, call_time),
            phase => phase,
        };
        if self.is_paused() == was_paused { Review::Unchanged } else { Review::WaitChanged }
    }

    fn shedding(now: Instant, call_time: Duration) -> Phase {
        Phase::Shedding { until: now + Self::fill_time(call_time) * Self::FILLS_PER_PAUSE }
    }

    fn fill_time(call_time: Duration) -> Duration {
        Self::FILL_MIN.max(call_time * Self::FILL_CALL_TIMES)
    }
}
