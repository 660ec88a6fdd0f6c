//! The measured calls of a load.

use std::time::Duration;

/// The measurement of one call.
#[derive(Debug, Clone)]
pub struct CallSample {
    /// The start of the call, since the start of the load.
    pub started_at: Duration,
    /// The time until the call ended.
    pub duration: Duration,
    /// The error, if the call failed.
    pub error: Option<String>,
}

impl CallSample {
    /// Returns whether the call succeeded.
    pub fn is_ok(&self) -> bool {
        self.error.is_none()
    }
}

/// The measured calls of a load, in the order of their start.
#[derive(Debug, Clone, Default)]
pub struct CallSamples(Vec<CallSample>);

impl CallSamples {
    /// Sorts samples by their start.
    pub fn new(mut samples: Vec<CallSample>) -> Self {
        samples.sort_by_key(|sample| sample.started_at);
        Self(samples)
    }

    /// Iterates over the samples.
    pub fn iter(&self) -> std::slice::Iter<'_, CallSample> {
        self.0.iter()
    }

    /// Returns the number of calls.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the calls that started in `from..to`.
    pub fn between(&self, from: Duration, to: Duration) -> Self {
        Self(self.iter().filter(|sample| (from..to).contains(&sample.started_at)).cloned().collect())
    }

    /// Returns the number of failed calls.
    pub fn failed_count(&self) -> usize {
        self.iter().filter(|sample| !sample.is_ok()).count()
    }

    /// Returns the share of successful calls, 0 to 1, or 1 if there are no calls.
    pub fn success_rate(&self) -> f64 {
        if self.0.is_empty() { 1.0 } else { 1.0 - self.failed_count() as f64 / self.count() as f64 }
    }

    /// Returns a latency quantile of the successful calls, or zero if there are none. `share` is 0 to 1.
    pub fn latency_quantile(&self, share: f64) -> Duration {
        let mut durations: Vec<_> =
            self.iter().filter(|sample| sample.is_ok()).map(|sample| sample.duration).collect();
        durations.sort_unstable();
        let rank = (durations.len() as f64 * share).ceil() as usize;
        durations.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }

    /// Returns the duration of the longest call, successful or not.
    pub fn longest(&self) -> Duration {
        self.iter().map(|sample| sample.duration).max().unwrap_or_default()
    }

    /// Returns the error of the first failed call.
    pub fn first_error(&self) -> Option<&str> {
        self.iter().find_map(|sample| sample.error.as_deref())
    }
}
