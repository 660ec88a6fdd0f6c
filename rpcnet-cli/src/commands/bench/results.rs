//! The latencies and errors of a load, and their report.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;
use rpcnet::{Response, ResponseKind, Status};
use serde_json::{Value, json};

use crate::{
    invocation::error_text,
    output::{self, Table, Tone, plain, units},
};

const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

/// The number of characters of the longest bar.
const BAR_WIDTH: u64 = 40;

/// The maximum number of characters of an example error.
const EXAMPLE_CHARS_MAX: usize = 300;

/// The share of the requested rate below which the report says that it was missed.
const REACHED_SHARE_MIN: f64 = 0.95;

pub(super) struct Results {
    /// The latencies of successful calls in microseconds. Fast failures would hide slow successes.
    latencies: Histogram<u64>,
    /// The number of failed calls by kind, each with its first message.
    failures: BTreeMap<&'static str, (u64, String)>,
    pub(super) elapsed: Duration,
}

impl Default for Results {
    fn default() -> Self {
        let latencies =
            Histogram::new_with_max(3_600_000_000, 3).expect("an hour and three digits are valid bounds");
        Self { latencies, failures: BTreeMap::new(), elapsed: Duration::ZERO }
    }
}

impl Results {
    pub(super) fn record(&mut self, result: Result<Response, Status>, latency: Duration) {
        match result {
            Ok(response) if response.kind == ResponseKind::Ok => {
                self.latencies.saturating_record(latency.as_micros() as u64);
            }
            Ok(response) => self.record_failures("APP_ERROR", 1, || error_text(&response)),
            Err(status) => self.record_failures(status.code().name(), 1, || status.message().to_owned()),
        }
    }

    pub(super) fn record_not_completed(&mut self, kind: &'static str, count: usize, reason: &str) {
        if count > 0 {
            self.record_failures(kind, count as u64, || reason.to_owned());
        }
    }

    pub(super) fn errors(&self) -> u64 {
        self.failures.values().map(|(count, _)| count).sum()
    }

    pub(super) fn progress_line(&self, elapsed: Duration, running: usize) -> String {
        let p99 =
            if self.latencies.is_empty() { "-".to_owned() } else { units::duration(self.quantile(0.99)) };
        format!(
            "{:>4} s  {} succeeded  {} failed  {running} running  p99 {p99}",
            elapsed.as_secs(),
            self.latencies.len(),
            self.errors()
        )
    }

    pub(super) fn to_json(&self, requested_rate: u32) -> Value {
        let quantiles = QUANTILES.map(|(name, share)| (name, units::millis(self.quantile(share))));
        let buckets = self
            .buckets()
            .into_iter()
            .map(|(bound, count)| json!({ "up_to_ms": units::millis(bound), "calls": count }));
        let errors = self
            .failures
            .iter()
            .map(|(kind, (count, example))| (*kind, json!({ "calls": count, "example": example })));

        json!({
            "requested_rate": requested_rate,
            "successful_rate": self.successful_rate(),
            "seconds": self.elapsed.as_secs_f64(),
            "succeeded": self.latencies.len(),
            "failed": self.errors(),
            "latency_ms": (!self.latencies.is_empty()).then(|| Value::from_iter(quantiles)),
            "histogram": Value::from_iter(buckets),
            "errors": Value::from_iter(errors),
        })
    }

    pub(super) fn print(&self, requested_rate: u32) {
        let title = |text: &str| Tone::Strong.text(format_args!("{text:<9}"));
        let failed = if self.errors() > 0 { Tone::Bad } else { Tone::Plain }
            .text(format_args!("{} failed", self.errors()));
        let is_reached = self.successful_rate() >= f64::from(requested_rate) * REACHED_SHARE_MIN;
        let rate =
            if is_reached { Tone::Good } else { Tone::Warning }.text(units::rate(self.successful_rate()));

        output::line([
            title("Calls"),
            plain(format_args!("{} succeeded, ", self.latencies.len())),
            failed,
            plain(format_args!(" in {}", units::duration(self.elapsed))),
        ]);
        output::line([
            title("Rate"),
            rate,
            plain(format_args!(" successful calls/s of {requested_rate} requested")),
        ]);

        if !self.latencies.is_empty() {
            let quantiles =
                QUANTILES.map(|(name, share)| format!("{name} {}", units::duration(self.quantile(share))));
            output::line([title("Latency"), plain(quantiles.join("   "))]);
            output::blank_line();
            self.histogram().print("");
        }

        if !self.failures.is_empty() {
            let mut table = Table::new(&["ERROR", ">CALLS", "EXAMPLE"]);
            for (kind, (count, example)) in &self.failures {
                table.add([Tone::Bad.text(kind), plain(count), plain(example)]);
            }
            output::blank_line();
            table.print("");
        }
    }

    fn record_failures(&mut self, kind: &'static str, count: u64, message: impl FnOnce() -> String) {
        let (total, _) = self
            .failures
            .entry(kind)
            .or_insert_with(|| (0, message().chars().take(EXAMPLE_CHARS_MAX).collect()));
        *total += count;
    }

    fn successful_rate(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64()
    }

    fn quantile(&self, share: f64) -> Duration {
        Duration::from_micros(self.latencies.value_at_quantile(share))
    }

    /// Returns the number of calls up to 1, 2 and 5 times each power of ten, from the fastest to the slowest call.
    fn buckets(&self) -> Vec<(Duration, u64)> {
        let bounds = (1..=9).flat_map(|power| [1, 2, 5].map(|factor| factor * 10_u64.pow(power)));
        let mut buckets = Vec::new();
        let mut counted = 0;

        for bound in bounds {
            let up_to_bound = self.latencies.count_between(0, bound);
            if up_to_bound > 0 && counted < self.latencies.len() {
                buckets.push((Duration::from_micros(bound), up_to_bound - counted));
            }
            counted = up_to_bound;
        }
        buckets
    }

    fn histogram(&self) -> Table {
        let buckets = self.buckets();
        let highest = buckets.iter().map(|(_, count)| *count).max().unwrap_or(1);

        let mut table = Table::new(&[">UP TO", ">CALLS", ">SHARE", ""]);
        for (bound, count) in buckets {
            let share = 100.0 * count as f64 / self.latencies.len() as f64;
            let bar = "█".repeat((count * BAR_WIDTH).div_ceil(highest) as usize);
            table.add([
                plain(format_args!("{bound:?}")),
                plain(count),
                plain(format_args!("{share:.1} %")),
                Tone::Good.text(bar),
            ]);
        }
        table
    }
}
