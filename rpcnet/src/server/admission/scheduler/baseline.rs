//! The lowest usual time that a method has recently had.
//!
//! The usual time of its curve rises while other methods fill its pool. An old value is of no use either: calls can become slower for good.

use std::time::{Duration, Instant};

use super::times::Times;

/// The minimum of the current period and that of the one before, each with the start of the period.
#[derive(Debug, Default)]
pub(super) struct Baseline([Option<(Instant, f64)>; 2]);

impl Baseline {
    const CALLS_MIN: f64 = 32.0;
    const PERIOD: Duration = Duration::from_secs(30);

    #[inline]
    pub(super) fn add(&mut self, now: Instant, usual: Times) {
        if usual.count < Self::CALLS_MIN {
            return;
        }

        match &mut self.0[0] {
            Some((since, seconds)) if now < *since + Self::PERIOD => *seconds = seconds.min(usual.mean),
            _ => self.0 = [Some((now, usual.mean)), self.0[0]],
        }
    }

    /// Returns the time in seconds, or infinity if there is no recent one.
    pub(super) fn seconds(&self, now: Instant) -> f64 {
        let recent = self.0.iter().flatten().filter(|(since, _)| now < *since + 2 * Self::PERIOD);
        recent.map(|(_, seconds)| *seconds).fold(f64::INFINITY, f64::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_time_counts_for_two_periods() {
        let (mut baseline, start) = (Baseline::default(), Instant::now());

        let seconds = [(0, 2.0), (10, 1.0), (40, 3.0), (59, 4.0), (60, 4.0), (200, 5.0)].map(|(at, mean)| {
            let now = start + Duration::from_secs(at);
            baseline.add(now, Times { count: 32.0, mean, mean_square: mean * mean });
            baseline.seconds(now).to_string()
        });
        assert_eq!(seconds, ["2", "1", "1", "1", "3", "5"]);
    }
}
