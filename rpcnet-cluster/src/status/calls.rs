//! The histograms of a process's calls, and the rates and latencies between two readings.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{
    metrics::{BUCKET_BOUNDS_MICROS, Side, call_durations},
    schema::Schema,
};
use serde::{Deserialize, Serialize};

/// The buckets of [`BUCKET_BOUNDS_MICROS`] by method, and then by outcome.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CallCounts(pub BTreeMap<String, BTreeMap<String, Vec<u64>>>);

impl CallCounts {
    /// Returns the calls since the process has enabled its metrics.
    pub fn of_this_process(side: Side) -> Self {
        let mut counts = Self::default();
        // The command that shows these calls also reads the schema.
        for calls in call_durations(side).into_iter().filter(|calls| *calls.method != *Schema::METHOD) {
            let outcomes = counts.0.entry(calls.method.to_string()).or_default();
            outcomes.insert(calls.status_code.to_owned(), calls.buckets.to_vec());
        }
        counts
    }

    /// Returns the calls that were added since an earlier reading of the same process, by method.
    pub fn since(&self, earlier: &Self) -> BTreeMap<String, CallSummary> {
        let summarize = |method: &str, outcomes: &BTreeMap<String, Vec<u64>>| {
            let mut summary = CallSummary::default();
            for (outcome, buckets) in outcomes {
                let before = earlier.0.get(method).and_then(|outcomes| outcomes.get(outcome));
                summary.add_difference(outcome, buckets, before.map_or(&[], Vec::as_slice));
            }
            summary
        };

        self.0.iter().map(|(method, outcomes)| (method.clone(), summarize(method, outcomes))).collect()
    }

    /// Returns whether any call has succeeded.
    pub fn has_success(&self) -> bool {
        self.0.values().any(|outcomes| outcomes.contains_key("OK"))
    }
}

/// The calls of a period. All sums saturate, because the numbers come from other processes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallSummary {
    buckets: [u64; BUCKET_BOUNDS_MICROS.len() + 1],
    /// The number of failed calls by outcome, such as `APP_ERROR`.
    pub failures: BTreeMap<String, u64>,
}

impl CallSummary {
    /// Returns the number of calls.
    pub fn calls(&self) -> u64 {
        sum(&self.buckets)
    }

    /// Returns the number of failed calls.
    pub fn errors(&self) -> u64 {
        sum(self.failures.values())
    }

    /// Adds the calls of another method or worker.
    pub fn add(&mut self, other: &Self) {
        for (own, other) in self.buckets.iter_mut().zip(other.buckets) {
            *own = own.saturating_add(other);
        }
        for (outcome, count) in &other.failures {
            self.add_failures(outcome, *count);
        }
    }

    /// Estimates a quantile as `histogram_quantile` of Prometheus does, or returns `None` if there were no calls.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        if self.calls() == 0 {
            return None;
        }

        let mut rank = share * self.calls() as f64;
        let mut lower = 0;
        for (upper, count) in BUCKET_BOUNDS_MICROS.into_iter().zip(self.buckets) {
            if count > 0 && rank <= count as f64 {
                let micros = lower as f64 + (upper - lower) as f64 * rank / count as f64;
                return Some(Duration::from_nanos((micros * 1e3) as u64));
            }
            rank -= count as f64;
            lower = upper;
        }
        Some(Duration::from_micros(lower))
    }

    fn add_difference(&mut self, outcome: &str, now: &[u64], before: &[u64]) {
        let mut total = 0_u64;
        for (index, (own, now)) in self.buckets.iter_mut().zip(now).enumerate() {
            let added = now.saturating_sub(before.get(index).copied().unwrap_or(0));
            *own = own.saturating_add(added);
            total = total.saturating_add(added);
        }

        if outcome != "OK" && total > 0 {
            self.add_failures(outcome, total);
        }
    }

    fn add_failures(&mut self, outcome: &str, count: u64) {
        let total = self.failures.entry(outcome.to_owned()).or_default();
        *total = total.saturating_add(count);
    }
}

fn sum<'a>(numbers: impl IntoIterator<Item = &'a u64>) -> u64 {
    numbers.into_iter().fold(0, |total, number| total.saturating_add(*number))
}
