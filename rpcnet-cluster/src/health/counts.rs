//! Numbers of calls and failures, and the statistical tests on them.
//!
//! Evidence is the natural logarithm of a likelihood ratio. Chance alone reaches an evidence of `x` with a probability of about
//! `e⁻ˣ`.

use std::{f64::consts::LN_2, ops::Sub};

/// The results of some calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) calls: u64,
    pub(super) failures: u64,
}

impl Counts {
    pub(super) fn add(&mut self, has_failed: bool) {
        self.calls += 1;
        self.failures += u64::from(has_failed);
    }

    /// Returns the share of failures, or 0 without calls.
    pub(super) fn failure_rate(self) -> f64 {
        self.failures as f64 / self.calls.max(1) as f64
    }

    /// Returns the evidence that these calls fail more often than at `rate`, which must be above 0.
    pub(super) fn evidence_above(self, rate: f64) -> f64 {
        if self.failure_rate() <= rate {
            return 0.0;
        }
        self.best_log_likelihood() - self.log_likelihood(rate)
    }

    /// Returns the evidence that these calls fail more often than `others`: half of the statistic of a G-test.
    pub(super) fn evidence_against(self, others: Self) -> f64 {
        if self.failure_rate() <= others.failure_rate() {
            return 0.0;
        }

        let all = Self { calls: self.calls + others.calls, failures: self.failures + others.failures };
        self.best_log_likelihood() + others.best_log_likelihood() - all.best_log_likelihood()
    }

    /// Returns whether `rate` explains these calls at least as well as a worker that also fails half of the remaining calls.
    ///
    /// This is the condition on which a CUSUM chart starts again (Page, "Continuous Inspection Schemes", 1954).
    pub(super) fn is_explained_by(self, rate: f64) -> bool {
        let per_failure = libm::log((1.0 + rate) / (2.0 * rate));
        self.failures as f64 * per_failure <= self.successes() as f64 * LN_2
    }

    fn successes(self) -> u64 {
        self.calls - self.failures
    }

    fn best_log_likelihood(self) -> f64 {
        self.log_likelihood(self.failure_rate())
    }

    fn log_likelihood(self, rate: f64) -> f64 {
        let term =
            |count: u64, probability| if count == 0 { 0.0 } else { count as f64 * libm::log(probability) };
        term(self.failures, rate) + term(self.successes(), 1.0 - rate)
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, part: Self) -> Self {
        Self { calls: self.calls - part.calls, failures: self.failures - part.failures }
    }
}
