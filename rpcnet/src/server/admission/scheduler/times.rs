//! The moving average of call durations, with their variance.

/// Recent durations, in seconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Times {
    /// The number of samples, up to the window.
    pub(super) count: f64,
    pub(super) mean: f64,
    pub(super) mean_square: f64,
}

impl Times {
    /// A lower mean has no spread. Its square can be too small for an `f64`.
    const MEAN_MIN: f64 = 1e-9;

    /// Adds a sample to the average of about `window` samples. Returns its share of the average.
    #[inline]
    pub(super) fn add(&mut self, seconds: f64, window: f64) -> f64 {
        if self.count < window {
            self.count += 1.0;
        }

        let share = 1.0 / self.count;
        self.mean += (seconds - self.mean) * share;
        self.mean_square += (seconds * seconds - self.mean_square) * share;
        share
    }

    /// Returns times with the same spread and another mean.
    pub(super) fn scaled_to(self, mean: f64) -> Self {
        Self { mean, mean_square: mean * mean * self.calls_per_sample(), ..self }
    }

    pub(super) fn merge(self, other: Self) -> Self {
        let count = self.count + other.count;
        let share = other.count / count.max(1.0);

        Self {
            count,
            mean: self.mean + (other.mean - self.mean) * share,
            mean_square: self.mean_square + (other.mean_square - self.mean_square) * share,
        }
    }

    /// Returns how many calls show as much about the mean as one call of a constant duration, at most 16.
    #[inline]
    pub(super) fn calls_per_sample(self) -> f64 {
        if self.mean > Self::MEAN_MIN {
            (self.mean_square / (self.mean * self.mean)).clamp(1.0, 16.0)
        } else {
            1.0
        }
    }

    /// Returns the standard deviation as a multiple of the mean.
    pub(super) fn spread(self) -> f64 {
        if self.mean > Self::MEAN_MIN {
            (self.mean_square / (self.mean * self.mean) - 1.0).max(0.0).sqrt()
        } else {
            0.0
        }
    }
}
