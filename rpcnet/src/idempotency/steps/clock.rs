//! Times that other processes can read.

use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};

use crate::idempotency::request::now;

/// Unix microseconds.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UnixTime(pub(super) u64);

impl UnixTime {
    /// A server can replay a call that was first sent at this time, but never runs it.
    pub(super) const BEFORE_ALL_RECORDS: Self = Self(0);

    pub(crate) fn now() -> Self {
        Self::of(now())
    }

    /// `time` can be ahead of the system's clock if the time of tokio is paused.
    pub(super) fn of(time: Instant) -> Self {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now = Instant::now();
        let since_epoch = (since_epoch + time.saturating_duration_since(now))
            .saturating_sub(now.saturating_duration_since(time));
        Self(since_epoch.as_micros() as u64)
    }

    pub(super) fn ago(age: Duration) -> Self {
        Self(Self::now().0.saturating_sub(age.as_micros().try_into().unwrap_or(u64::MAX)))
    }

    pub(super) fn elapsed(self) -> Duration {
        Duration::from_micros(Self::now().0.saturating_sub(self.0))
    }

    /// Stops at the earliest `Instant`, which on some systems is the start of the machine.
    pub(super) fn to_instant(self) -> Instant {
        let (now, age) = (now(), self.elapsed());
        let parts = std::iter::successors(Some(age), |part| (!part.is_zero()).then(|| *part / 2));
        now.checked_sub(age)
            .unwrap_or_else(|| parts.fold(now, |time, part| time.checked_sub(part).unwrap_or(time)))
    }
}
