//! The histograms of a process's calls, and the rates and latencies between two readings.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{
    metrics::{
        BUCKET_BOUNDS_MICROS, CallDurations, Side, call_durations, durations_by_handler, durations_by_replay,
    },
    schema::Schema,
    workspace::STREAM_ERROR,
};
use serde::{Deserialize, Serialize};

/// The share of failed calls from which a method counts as failing. It is the threshold of the alert in `deploy/alerts.yml`.
const FAILED_SHARE_MIN: f64 = 0.05;

/// The number of failed or successful calls from which a method counts as failing or healthy. Single failures are normal.
const CALLS_MIN: u64 = 3;

/// The buckets of [`BUCKET_BOUNDS_MICROS`] by method, and then by outcome. The sum of the durations follows them, in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CallCounts(pub BTreeMap<String, BTreeMap<String, Vec<u64>>>);

impl CallCounts {
    /// Returns the calls since the process has enabled its metrics.
    pub fn of_this_process(side: Side) -> Self {
        let mut counts = Self::default();
        call_durations(side).iter().for_each(|calls| counts.insert(calls));
        counts
    }

    /// Returns the calls that this process has served, and the replays among them.
    pub(super) fn served() -> (Self, Self) {
        let (mut all, mut replayed) = (Self::default(), Self::default());
        for (is_replayed, calls) in durations_by_replay() {
            all.insert(&calls);
            if is_replayed {
                replayed.insert(&calls);
            }
        }
        (all, replayed)
    }

    /// Returns the calls that this process has made, by handler.
    pub(super) fn sent() -> BTreeMap<String, Self> {
        let mut counts = BTreeMap::<_, Self>::new();
        for (handler, calls) in durations_by_handler() {
            counts.entry(handler.as_deref().unwrap_or_default().to_owned()).or_default().insert(&calls);
        }
        counts
    }

    fn insert(&mut self, calls: &CallDurations) {
        // The command that shows these calls also reads the schema.
        if *calls.method != *Schema::METHOD {
            let outcomes = self.0.entry(calls.method.to_string()).or_default();
            let numbers = [&calls.buckets[..], &[calls.sum.as_micros() as u64]].concat();
            let totals = outcomes.entry(calls.status_code.to_owned()).or_insert(vec![0; numbers.len()]);
            totals.iter_mut().zip(numbers).for_each(|(own, added)| *own = own.saturating_add(added));
        }
    }

    /// Returns the calls that were added since an earlier reading of the same process, by method.
    pub fn since(&self, earlier: &Self) -> BTreeMap<String, CallSummary> {
        let summarize = |(method, outcomes): (String, BTreeMap<_, _>)| {
            (method, CallSummary::total(&Vec::from_iter(outcomes.into_iter().map(CallSummary::of_outcome))))
        };
        self.without(earlier).0.into_iter().map(summarize).collect()
    }

    pub(super) fn without(&self, part: &Self) -> Self {
        let mut rest = self.clone();
        for (method, outcomes) in &mut rest.0 {
            for (outcome, numbers) in outcomes {
                let part =
                    part.0.get(method).and_then(|outcomes| outcomes.get(outcome)).into_iter().flatten();
                numbers.iter_mut().zip(part).for_each(|(own, part)| *own = own.saturating_sub(*part));
            }
        }
        rest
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
    micros: u64,
    /// The part of `micros` of the failed calls.
    failed_micros: u64,
    /// The number of failed calls by outcome, such as `APP_ERROR`.
    pub failures: BTreeMap<String, u64>,
}

impl CallSummary {
    /// Adds up the calls of several methods or workers.
    pub fn total<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut total = Self::default();
        parts.into_iter().for_each(|part| total.add(part));
        total
    }

    /// Returns whether too many calls fail, or `None` if there are too few calls to decide this.
    pub fn is_failing(&self) -> Option<bool> {
        let is_failing = self.faults() as f64 >= FAILED_SHARE_MIN * self.calls() as f64;
        let evidence = if is_failing { self.faults() } else { self.calls().saturating_sub(self.errors()) };
        (evidence >= CALLS_MIN).then_some(is_failing)
    }

    /// Returns whether the handler has returned most of the errors, and the others are too few for a failing method.
    pub fn has_only_app_errors(&self) -> bool {
        let mut others = self.clone();
        others.failures.remove("APP_ERROR");
        self.main_fault() == Some("APP_ERROR") && others.is_failing() != Some(true)
    }

    /// Returns the number of calls.
    pub fn calls(&self) -> u64 {
        // A stream can fail in a later period than that of its call.
        sum(&self.buckets).max(self.errors())
    }

    /// Returns the number of failed calls.
    pub fn errors(&self) -> u64 {
        sum(self.failures.values())
    }

    /// Returns the number of failed calls without normal cancellations.
    pub(super) fn faults(&self) -> u64 {
        sum(self.faults_by_outcome().map(|(_, count)| count))
    }

    pub(super) fn main_fault(&self) -> Option<&str> {
        Some(self.faults_by_outcome().max_by_key(|(_, count)| **count)?.0)
    }

    /// Returns whether most failed calls have ended before their handlers.
    pub(super) fn is_cut_short(&self) -> bool {
        matches!(self.main_fault(), Some("DEADLINE_EXCEEDED" | "CANCELLED"))
    }

    /// Hedges cancel up to half of all attempts. Beyond that, the clients give up, as after a timeout of their own.
    fn faults_by_outcome(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.failures.iter().filter(|(outcome, count)| *outcome != "CANCELLED" || **count > self.calls() / 2)
    }

    /// Returns whether the longest nested call, or the nested calls of an average call, take half as long as a failed call.
    pub(super) fn can_time_out_in(&self, nested: &Self) -> bool {
        let longest = nested.quantile(1.0).unwrap_or_default().as_micros() as u64;
        longest.max(nested.micros / self.calls().max(1)) >= self.failed_micros / self.errors().max(1) / 2
    }

    /// Returns the sum of the durations.
    pub(super) fn total_micros(&self) -> u64 {
        self.micros
    }

    /// Returns the bucket that contains a quantile, such as `5–10 s`. A histogram has no more precise value.
    pub fn quantile_range(&self, share: f64) -> Option<String> {
        let rank = (share * sum(&self.buckets) as f64).max(1.0);
        let index = (0..self.buckets.len()).find(|index| sum(&self.buckets[..=*index]) as f64 >= rank)?;
        let lower = BUCKET_BOUNDS_MICROS[..index].last().map_or(0.0, |micros| *micros as f64);

        Some(match BUCKET_BOUNDS_MICROS.get(index).map(|micros| *micros as f64) {
            Some(upper @ ..1e3) => format!("{lower}–{upper} µs"),
            Some(upper @ ..1e6) => format!("{}–{} ms", lower / 1e3, upper / 1e3),
            Some(upper) => format!("{}–{} s", lower / 1e6, upper / 1e6),
            None => format!("over {} s", lower / 1e6),
        })
    }

    /// Adds the calls of another method or worker.
    pub fn add(&mut self, other: &Self) {
        self.micros = self.micros.saturating_add(other.micros);
        self.failed_micros = self.failed_micros.saturating_add(other.failed_micros);
        for (own, other) in self.buckets.iter_mut().zip(other.buckets) {
            *own = own.saturating_add(other);
        }
        for (outcome, count) in &other.failures {
            let total = self.failures.entry(outcome.clone()).or_default();
            *total = total.saturating_add(*count);
        }
    }

    /// Estimates a quantile as `histogram_quantile` of Prometheus does, or returns `None` if there were no calls.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        if sum(&self.buckets) == 0 {
            return None;
        }

        let mut rank = share * sum(&self.buckets) as f64;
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

    fn of_outcome((outcome, numbers): (String, Vec<u64>)) -> Self {
        let number = |index: usize| numbers.get(index).copied().unwrap_or(0);
        let mut summary = Self { buckets: std::array::from_fn(number), ..Self::default() };
        summary.micros = number(summary.buckets.len());

        // These calls have already counted as successful.
        if outcome == STREAM_ERROR && summary.calls() > 0 {
            return Self { failures: [(outcome, summary.calls())].into(), ..Self::default() };
        }
        if outcome != "OK" && summary.calls() > 0 {
            summary.failures.insert(outcome, summary.calls());
            summary.failed_micros = summary.micros;
        }
        summary
    }
}

fn sum<'a>(numbers: impl IntoIterator<Item = &'a u64>) -> u64 {
    numbers.into_iter().fold(0, |total, number| total.saturating_add(*number))
}
