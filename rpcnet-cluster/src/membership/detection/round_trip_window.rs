//! A sliding window of round-trip times with their mean and standard deviation.

use std::collections::VecDeque;
use std::time::Duration;

/// The last round-trip times of one peer.
///
/// The window starts empty, with a mean and deviation of zero: the caller applies its own minimum values. Initial
/// guesses would distort the statistics until they leave the window.
#[derive(Clone, Debug)]
pub(super) struct RoundTripWindow {
    samples: VecDeque<f64>,
    samples_max: usize,
    /// Cached, because the statistics are read for every packet and change once per second.
    mean: Duration,
    deviation: Duration,
}

impl RoundTripWindow {
    /// Creates an empty window that keeps the last `samples_max` round trips.
    pub(super) fn new(samples_max: usize) -> Self {
        Self { samples: VecDeque::new(), samples_max, mean: Duration::ZERO, deviation: Duration::ZERO }
    }

    /// Adds a round trip and removes the oldest one if the window is full.
    pub(super) fn record(&mut self, round_trip: Duration) {
        if self.samples.len() == self.samples_max {
            self.samples.pop_front();
        }
        self.samples.push_back(round_trip.as_secs_f64());
        self.update_statistics();
    }

    /// Recomputes the statistics from all samples (at most 100). A running sum of squares would lose precision over
    /// days.
    fn update_statistics(&mut self) {
        let count = self.samples.len() as f64;
        let mean = self.samples.iter().sum::<f64>() / count;
        let squares: f64 = self.samples.iter().map(|sample| (sample - mean).powi(2)).sum();
        self.mean = Duration::from_secs_f64(mean);
        self.deviation = Duration::from_secs_f64((squares / count).sqrt());
    }

    /// Returns the mean, or `None` before the first sample.
    pub(super) fn mean(&self) -> Option<Duration> {
        (!self.samples.is_empty()).then_some(self.mean)
    }

    /// Returns the standard deviation, which is zero for fewer than two samples.
    pub(super) fn deviation(&self) -> Duration {
        self.deviation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_window_has_no_mean() {
        let window = RoundTripWindow::new(3);
        assert_eq!((window.mean(), window.deviation()), (None, Duration::ZERO));
    }

    #[test]
    fn drops_the_oldest_samples() {
        let mut window = RoundTripWindow::new(2);
        for millis in [1_000, 10, 30] {
            window.record(Duration::from_millis(millis));
        }
        assert_eq!(window.mean(), Some(Duration::from_millis(20)));
        assert_eq!(window.deviation(), Duration::from_millis(10));
    }
}
