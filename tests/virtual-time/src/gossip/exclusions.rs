//! Tracks live nodes without which the majority has continued, until they have reconciled their data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::partition_tracker::DETECTION_TIME_MAX;

/// A node is excluded if the majority has seen it as failed for this time. After a shorter time, the majority may have lost the
/// quorum again before it could confirm the failure.
const EXCLUDED_AFTER: Duration = Duration::from_secs(6);

/// The excluded nodes of one run.
#[derive(Debug, Default)]
pub(crate) struct ExclusionTracker {
    /// The nodes that see a live process as failed, by the node of the process.
    failed_by: BTreeMap<u32, BTreeSet<u32>>,
    /// The live nodes that most nodes see as failed while these may write, and since when.
    missed_since: BTreeMap<u32, Duration>,
    /// The excluded nodes that have not reconciled, and since when they are excluded.
    excluded_since: BTreeMap<u32, Duration>,
    /// The number of seconds in which such a node could write, without the first ten after its exclusion.
    pub(crate) unreconciled_writes: u64,
}

impl ExclusionTracker {
    /// Records that `observer` sees a live process as failed.
    pub(crate) fn record_failure(&mut self, observer: u32, subject: u32) {
        self.failed_by.entry(subject).or_default().insert(observer);
    }

    pub(crate) fn record_return(&mut self, observer: u32, subject: u32) {
        if let Some(observers) = self.failed_by.get_mut(&subject) {
            observers.remove(&observer);
        }
    }

    /// Records that a node has reconciled its data.
    pub(crate) fn record_reconciled(&mut self, node: u32) {
        self.excluded_since.remove(&node);
        self.missed_since.remove(&node);
    }

    /// Discards everything about the process of a node, which was replaced or has ended.
    pub(crate) fn forget(&mut self, node: u32) {
        self.record_reconciled(node);
        self.failed_by.remove(&node);
    }

    /// Updates the excluded nodes. Counts and returns a writer that was excluded and has not reconciled. `processes` is the
    /// number of all processes.
    pub(crate) fn check_writers(&mut self, now: Duration, writers: &[u32], processes: usize) -> Option<u32> {
        for (&subject, observers) in &self.failed_by {
            if observers.iter().filter(|observer| writers.contains(observer)).count() * 2 <= processes {
                self.missed_since.remove(&subject);
            } else if now >= *self.missed_since.entry(subject).or_insert(now) + EXCLUDED_AFTER {
                self.excluded_since.entry(subject).or_insert(now);
            }
        }
        let must_have_reconciled = |node: &&u32| {
            self.excluded_since.get(node).is_some_and(|&since| now >= since + DETECTION_TIME_MAX)
        };
        let writer = writers.iter().find(must_have_reconciled).copied();
        self.unreconciled_writes += u64::from(writer.is_some());
        writer
    }
}
