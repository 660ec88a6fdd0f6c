//! Compares the partition reports of the processes with the real splits of the network.

use std::collections::BTreeMap;
use std::time::Duration;

/// A report of a process about network partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionReport {
    /// The network is split, or the sides of a reported split have changed.
    Split {
        /// The nodes without a quorum.
        minority: Vec<u32>,
        /// All other nodes.
        majority: Vec<u32>,
        /// Whether this is the first report about this split.
        is_new: bool,
    },
    /// The split has ended.
    Healed,
    /// Many processes have failed at once, without a split.
    MassFailure,
}

/// The partition reports of one run and their evaluation.
#[derive(Debug, Default)]
pub(crate) struct PartitionTracker {
    /// The start of the last split, and the side of each node.
    active_split: Option<(Duration, Vec<u8>)>,
    healed_at: Option<Duration>,
    /// The nodes that must report the split and its end.
    expected_reporters: Vec<u32>,
    /// The current report of each node that reports a split: the minority and the majority.
    reported_sides: BTreeMap<u32, (Vec<u32>, Vec<u32>)>,
    detection_times: BTreeMap<u32, Duration>,
    healing_times: BTreeMap<u32, Duration>,
    /// Reports of a split while there was none, and none had ended recently.
    pub(crate) false_partitions: u64,
    /// Such reports while there were other faults that cannot be distinguished from a split.
    pub(crate) excused_partitions: u64,
    /// The number of seconds in which nodes on two sides held the quorum.
    pub(crate) two_majorities: u64,
    /// Reports that differ from those of the other side.
    pub(crate) mismatched_reports: u64,
    pub(crate) mass_failures: u64,
    pub(crate) reports: u64,
    /// From now on, reports do not count as false.
    is_excused: bool,
}

/// The number of wrong reports, by kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionErrors {
    pub(crate) two_majorities: u64,
    pub(crate) false_partitions: u64,
    pub(crate) mismatched_reports: u64,
    /// The number of seconds in which an excluded node could write before it had reconciled.
    pub(crate) unreconciled_writes: u64,
}

/// The time in which a node must detect a split.
pub(crate) const DETECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// The time after a split in which it may still be reported.
const LATE_REPORT_GRACE: Duration = Duration::from_secs(10);

impl PartitionTracker {
    pub(crate) fn start_split(&mut self, now: Duration, sides: Vec<u8>) {
        self.active_split = Some((now, sides));
        self.healed_at = None;
    }

    pub(crate) fn expect_reports_from(&mut self, nodes: Vec<u32>) {
        self.expected_reporters = nodes;
    }

    pub(crate) fn end_split(&mut self, now: Duration) {
        self.healed_at = Some(now);
    }

    /// Returns and counts whether nodes on different sides hold the quorum. Ignores the first ten seconds of a split.
    pub(crate) fn count_majorities<I: Iterator<Item = u32>>(
        &mut self,
        now: Duration,
        quorum_holders: impl Fn() -> I,
    ) -> bool {
        let must_be_detected = |&&(since, _): &&(Duration, Vec<u8>)| {
            self.healed_at.is_none() && now >= since + DETECTION_TIME_MAX
        };
        let Some((_, sides)) = self.active_split.as_ref().filter(must_be_detected) else { return false };
        let mut holder_sides = quorum_holders().map(|node| sides[node as usize]);
        let first = holder_sides.next();
        let has_two_majorities = holder_sides.any(|side| Some(side) != first);
        self.two_majorities += u64::from(has_two_majorities);
        has_two_majorities
    }

    /// Discards the current report of a process that was started or has ended.
    pub(crate) fn forget_observer(&mut self, node: u32) {
        self.reported_sides.remove(&node);
    }

    pub(crate) fn record_report(&mut self, now: Duration, observer: u32, report: &PartitionReport) {
        match report {
            PartitionReport::Split { minority, majority, is_new } => {
                self.reports += 1;
                let is_correct = self.active_split.is_some()
                    && self.healed_at.is_none_or(|at| now < at + LATE_REPORT_GRACE);
                let false_reports =
                    if self.is_excused { &mut self.excused_partitions } else { &mut self.false_partitions };
                *false_reports += u64::from(*is_new && !is_correct);
                if let Some((since, _)) = self.active_split.as_ref().filter(|_| *is_new) {
                    self.detection_times.entry(observer).or_insert(now - *since);
                }
                self.reported_sides.insert(observer, (minority.clone(), majority.clone()));
                self.compare_with_other_sides(observer);
            }
            PartitionReport::Healed => {
                self.reported_sides.remove(&observer);
                if let Some(at) = self.healed_at {
                    self.healing_times.insert(observer, now - at);
                }
            }
            PartitionReport::MassFailure => self.mass_failures += 1,
        }
    }

    /// Counts a mismatch if a node on the other side reports a different minority or majority.
    fn compare_with_other_sides(&mut self, observer: u32) {
        let Some((_, sides)) = &self.active_split else { return };
        let side = |node: u32| sides.get(node as usize).copied();
        let own_side = side(observer);
        let mut other_reports = self.reported_sides.iter().filter(|&(&node, _)| side(node) != own_side);
        let has_two_sides = sides.iter().all(|&side| side < 2);
        let must_report = |node: &u32| self.expected_reporters.contains(node);
        let own_report = self.reported_sides.get(&observer);
        let differs = other_reports.any(|(node, report)| must_report(node) && Some(report) != own_report);
        self.mismatched_reports += u64::from(has_two_sides && must_report(&observer) && differs);
    }

    /// Returns the time until the last expected node reported the split, or `None` if one did not.
    pub(crate) fn slowest_detection(&self) -> Option<Duration> {
        let times = self.expected_reporters.iter().map(|node| self.detection_times.get(node).copied());
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Returns the time from the end of the split until the last expected node reported it, or `None` if one did not.
    pub(crate) fn slowest_healing(&self) -> Option<Duration> {
        let times = self.expected_reporters.iter().map(|node| self.healing_times.get(node).copied());
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Excuses all false reports, because a fault such as many crashed hosts cannot be distinguished from a split.
    pub(crate) fn excuse_reports(&mut self) {
        self.is_excused = true;
    }

    pub(crate) fn errors(&self) -> PartitionErrors {
        PartitionErrors {
            two_majorities: self.two_majorities,
            false_partitions: self.false_partitions,
            mismatched_reports: self.mismatched_reports,
            unreconciled_writes: 0,
        }
    }

    /// Returns whether no process reports a split any more.
    pub(crate) fn is_healed(&self) -> bool {
        self.reported_sides.is_empty()
    }
}
