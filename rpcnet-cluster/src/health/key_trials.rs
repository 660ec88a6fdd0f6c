//! Finds out whether a key or its worker is the cause of repeated failures, by sending the key to another worker.
//!
//! The failures of one key count once, because "not found" is no fault of the worker. A client with few keys would therefore never
//! leave a broken worker.

use std::{collections::BTreeMap, ops::Range, time::Instant};

use super::counts::Counts;

/// The failing keys of a peer group: at most one per worker, by the number of the worker.
#[derive(Debug, Default)]
pub(super) struct KeyTrials(BTreeMap<u64, KeyTrial>);

#[derive(Debug)]
struct KeyTrial {
    key: u64,
    /// The failures of the key since the last success of its worker with any key.
    own: Counts,
    /// The results of the key on other workers in the same period.
    elsewhere: Counts,
    succeeded_elsewhere_at: Option<Instant>,
    /// The failures on its worker between two trials, and those since the last one.
    interval: u32,
    failures: u32,
    /// For how many more successes the key avoids its worker.
    calls_left: u32,
    /// The results of the worker since the key was last seen.
    other_results: u32,
}

/// The result of an attempt.
#[derive(Debug)]
pub(super) struct KeyResult {
    pub(super) worker: u64,
    pub(super) key: Option<u64>,
    pub(super) has_failed: bool,
    pub(super) time: Range<Instant>,
}

impl KeyTrials {
    /// Returns whether calls with this key should go to another worker. Without a key: whether this applies to any key.
    pub(super) fn diverts(&self, worker: u64, key: Option<u64>) -> bool {
        self.0
            .get(&worker)
            .is_some_and(|trial| trial.calls_left > 0 && key.is_none_or(|key| key == trial.key))
    }

    pub(super) fn remove(&mut self, worker: u64) {
        self.0.remove(&worker);
    }

    /// Adds a result. Returns true if it shows that its worker is broken.
    #[inline]
    pub(super) fn add(&mut self, result: &KeyResult, failures_min: u32) -> bool {
        if self.0.is_empty() && !result.has_failed {
            return false;
        }

        for (worker, trial) in &mut self.0 {
            if *worker != result.worker && Some(trial.key) == result.key {
                trial.add_elsewhere(result);
            }
        }

        if self.0.get_mut(&result.worker).is_some_and(|trial| !trial.continues_after(result)) {
            self.remove(result.worker);
        }

        let Some(key) = result.key.filter(|_| result.has_failed) else { return false };
        let trial = self.0.entry(result.worker).or_insert_with(|| KeyTrial::new(key, failures_min));
        trial.key == key && trial.add_failure(result.time.start, failures_min)
    }
}

impl KeyTrial {
    /// The successes on other workers after which the key returns to its worker.
    const CALLS: u32 = 24;
    /// The evidence that ejects the worker. Five failures reach it, around one trial without a failure. A key that fails at random
    /// reaches it about once in a million calls.
    const CONCLUSIVE: f64 = 13.0;
    /// A key that fails everywhere has one call in this many on another worker.
    const INTERVAL_MAX: u32 = 64;
    /// The results of other keys after which a key is forgotten.
    const OTHER_RESULTS_MAX: u32 = 16;

    fn new(key: u64, interval: u32) -> Self {
        Self {
            key,
            own: Counts::default(),
            elsewhere: Counts::default(),
            succeeded_elsewhere_at: None,
            interval,
            failures: 0,
            calls_left: 0,
            other_results: 0,
        }
    }

    fn add_elsewhere(&mut self, result: &KeyResult) {
        self.elsewhere.add(result.has_failed);
        self.other_results = 0;

        if !result.has_failed {
            self.succeeded_elsewhere_at = Some(result.time.end);
            self.calls_left = self.calls_left.saturating_sub(1);
        } else if std::mem::take(&mut self.calls_left) == Self::CALLS && self.interval < Self::INTERVAL_MAX {
            self.interval *= 2;
        }
    }

    /// Handles a result of the key's worker. Returns false if the key is no longer of interest.
    fn continues_after(&mut self, result: &KeyResult) -> bool {
        if result.key == Some(self.key) {
            self.other_results = 0;
            return result.has_failed;
        }

        let other_results = self.other_results + 1;
        if !result.has_failed {
            *self = Self::new(self.key, self.interval);
        }
        self.other_results = other_results;

        let is_replaced = result.has_failed && self.own.calls == 0;
        !is_replaced && other_results < Self::OTHER_RESULTS_MAX
    }

    /// Returns true if the failure shows that the worker is broken.
    fn add_failure(&mut self, started_at: Instant, failures_min: u32) -> bool {
        self.own.add(true);
        self.failures += u32::from(self.calls_left == 0);
        if self.failures >= self.interval {
            (self.failures, self.calls_left) = (0, Self::CALLS);
        }

        // Only a failure after the successes shows that the key itself has not changed, as from "not found" to found.
        self.succeeded_elsewhere_at.is_some_and(|at| started_at >= at)
            && self.own.failures >= failures_min.into()
            && self.own.evidence_against(self.elsewhere) >= Self::CONCLUSIVE
    }
}
