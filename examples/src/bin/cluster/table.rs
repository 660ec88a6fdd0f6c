//! The table of workers: their states from the gateway, and their measured throughput.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::{measure::Counts, monitor};

/// The contents of the table.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Table {
    pub(crate) rows: Vec<WorkerRow>,
    /// The responses per second of all workers.
    pub(crate) calls_per_second: f64,
    /// The maximum latency in the last second.
    pub(crate) slowest: Duration,
    pub(crate) counts: Counts,
}

/// The row of a worker.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WorkerRow {
    pub(crate) label: String,
    /// The member state, `ejected`, or `unknown` if the gateway does not know the worker.
    pub(crate) state: String,
    pub(crate) phi: f64,
    pub(crate) in_flight: u32,
    /// The worker's share of the responses in the last second, from 0 to 1.
    pub(crate) share: f64,
    /// The worker's responses per second.
    pub(crate) calls_per_second: f64,
}

/// Calculates the throughput from the samples of the last second.
#[derive(Debug)]
pub(crate) struct Throughput {
    labels: Vec<String>,
    samples: VecDeque<StatsSample>,
}

/// The call statistics at one time.
#[derive(Debug, Clone)]
pub(crate) struct StatsSample {
    pub(crate) at: Instant,
    pub(crate) counts: Counts,
    /// The maximum latency since the previous sample.
    pub(crate) slowest: Duration,
}

impl Throughput {
    /// The period over which the throughput is averaged.
    const WINDOW: Duration = Duration::from_secs(1);

    pub(crate) fn new(labels: &[&str]) -> Self {
        Self { labels: labels.iter().map(ToString::to_string).collect(), samples: VecDeque::new() }
    }

    /// Adds a sample, and returns the current table.
    pub(crate) fn table(&mut self, sample: StatsSample, statuses: &[monitor::WorkerStatus]) -> Table {
        let (now, counts) = (sample.at, sample.counts.clone());
        self.samples.push_back(sample);
        // Keeps the newest sample that is at least one window old. The throughput is calculated from it.
        while self.samples.get(1).is_some_and(|sample| sample.at + Self::WINDOW <= now) {
            self.samples.pop_front();
        }
        let StatsSample { at: since, counts: before, .. } = &self.samples[0];
        let slowest = self.samples.iter().skip(1).map(|sample| sample.slowest).max().unwrap_or_default();
        let seconds = now.duration_since(*since).as_secs_f64().max(0.001);
        let per_second = |count: u64, before: u64| (count - before) as f64 / seconds;
        let responses = |counts: &Counts, label: &String| counts.by_worker.get(label).copied().unwrap_or(0);
        let all = per_second(counts.by_worker.values().sum(), before.by_worker.values().sum());
        let row = |label: &String| {
            let status = statuses.iter().find(|row| row.label == *label);
            let own = per_second(responses(&counts, label), responses(before, label));
            WorkerRow {
                label: label.clone(),
                state: status
                    .map_or("unknown", |row| if row.ejected_for.is_some() { "ejected" } else { &row.state })
                    .to_owned(),
                phi: status.map_or(0.0, |row| row.phi),
                in_flight: status.map_or(0, |row| row.in_flight),
                share: if all > 0.0 { own / all } else { 0.0 },
                calls_per_second: own,
            }
        };
        Table { rows: self.labels.iter().map(row).collect(), calls_per_second: all, slowest, counts }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn counts(a: u64, b: u64) -> Counts {
        let by_worker = BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b)]);
        Counts { ok: a + b, by_worker, ..Counts::default() }
    }

    #[test]
    fn the_throughput_is_the_average_of_the_last_second() {
        let (start, mut throughput) = (Instant::now(), Throughput::new(&["a", "b"]));
        let statuses = [monitor::WorkerStatus {
            label: "a".into(),
            state: "alive".into(),
            phi: 0.5,
            in_flight: 2,
            ejected_for: None,
        }];
        // One sample every 250 ms. `b` stops after one second, and the latency decreases.
        let mut add_sample = |quarter: u32| {
            let at = start + Duration::from_millis(250) * quarter;
            let counts = counts(30 * u64::from(quarter), 10 * u64::from(quarter.min(4)));
            throughput.table(
                StatsSample { at, counts, slowest: Duration::from_millis(9 - u64::from(quarter)) },
                &statuses,
            )
        };
        let first = add_sample(0);
        assert_eq!((first.calls_per_second, first.rows[0].share), (0.0, 0.0));
        let table = (1..=8).map(&mut add_sample).last().unwrap();
        let [a, b] = &table.rows[..] else { panic!("{table:?}") };
        assert_eq!(
            (a.calls_per_second, a.share, a.in_flight, a.phi, a.state.as_str()),
            (120.0, 1.0, 2, 0.5, "alive")
        );
        assert_eq!(
            (b.calls_per_second, b.share, b.in_flight, b.phi, b.state.as_str()),
            (0.0, 0.0, 0, 0.0, "unknown")
        );
        assert_eq!((table.calls_per_second, table.slowest), (120.0, Duration::from_millis(4)));
    }
}
