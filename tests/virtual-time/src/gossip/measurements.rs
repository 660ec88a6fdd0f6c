//! The measurements of a run: detection times, false reports and traffic.

use std::collections::BTreeSet;
use std::time::Duration;

use super::invariants::{KnownFault, Observation};
use super::node_set::NodeSet;
use super::protocol_core::ViewChangeKind;

/// The measurements of one run.
#[derive(Debug, Default)]
pub(crate) struct Measurements {
    expected_detections: Vec<ExpectedDetection>,
    /// Pairs of observer and subject whose detection time is recorded.
    counted_pairs: BTreeSet<(u32, u32)>,
    pub(crate) expected_pairs: u64,
    /// The time that each observer needed to report each subject as failed.
    pub(crate) detection_times: Vec<Duration>,
    pub(crate) first_suspect: Option<Duration>,
    pub(crate) first_failed: Option<Duration>,
    /// Reports of healthy nodes as failed, by healthy nodes.
    pub(crate) false_failures: u64,
    /// Reports of healthy nodes as failed, by faulty nodes.
    pub(crate) false_failures_by_faulty: u64,
    /// Suspicions of healthy nodes, by healthy nodes.
    pub(crate) false_suspicions: u64,
    pub(crate) suspicions: u64,
    pub(crate) failures: u64,
    /// Nodes that other nodes saw as degraded.
    pub(crate) degraded_nodes: BTreeSet<u32>,
    /// The degraded nodes that had no fault.
    pub(crate) degraded_without_fault: BTreeSet<u32>,
    /// The start of the traffic measurement, and the bytes sent before it.
    window: Option<(Duration, u64)>,
    /// The traffic in the measured part of the scenario, in bytes per second and node.
    pub(crate) sent_bytes_per_node_second: Option<f64>,
    /// The conditions that the scenario waited for, and the time until each was met. `None` after a timeout.
    pub(crate) milestones: Vec<(&'static str, Option<Duration>)>,
}

/// Each observer must report each subject as failed.
#[derive(Debug)]
struct ExpectedDetection {
    observers: NodeSet,
    subjects: NodeSet,
    since: Duration,
}

impl Measurements {
    pub(crate) fn expect_detection(
        &mut self,
        now: Duration,
        nodes: usize,
        observers: &[u32],
        subjects: &[u32],
    ) {
        let to_set = |members: &[u32]| {
            let mut set = NodeSet::with_capacity(nodes);
            members.iter().for_each(|&node| {
                set.insert(node);
            });
            set
        };
        self.expected_pairs += (observers.len() * subjects.len()) as u64;
        self.expected_detections.push(ExpectedDetection {
            observers: to_set(observers),
            subjects: to_set(subjects),
            since: now,
        });
    }

    pub(crate) fn record(&mut self, now: Duration, observation: &Observation) {
        if observation.change.degraded && observation.observer != observation.change.node {
            self.degraded_nodes.insert(observation.change.node);
            if observation.known_fault.is_none() {
                self.degraded_without_fault.insert(observation.change.node);
            }
        }
        match observation.change.kind {
            ViewChangeKind::Suspected => {
                self.suspicions += 1;
                self.false_suspicions +=
                    u64::from(observation.is_subject_running && observation.known_fault.is_none());
                if let Some(time) = self.detection_time(now, observation) {
                    self.first_suspect.get_or_insert(time);
                }
            }
            ViewChangeKind::Failed => self.record_failure(now, observation),
            _ => {}
        }
    }

    fn record_failure(&mut self, now: Duration, observation: &Observation) {
        self.failures += 1;
        if let Some(time) = self.detection_time(now, observation) {
            self.first_failed.get_or_insert(time);
            if self.counted_pairs.insert((observation.observer, observation.change.node)) {
                self.detection_times.push(time);
            }
        } else if observation.is_subject_running {
            self.false_failures += u64::from(observation.known_fault.is_none());
            self.false_failures_by_faulty +=
                u64::from(observation.known_fault == Some(KnownFault::ObserverFaulty));
        }
    }

    fn detection_time(&self, now: Duration, observation: &Observation) -> Option<Duration> {
        let matches = |expected: &&ExpectedDetection| {
            expected.observers.contains(observation.observer)
                && expected.subjects.contains(observation.change.node)
        };
        self.expected_detections.iter().find(matches).map(|expected| now - expected.since)
    }

    /// Returns whether all expected observers have reported all expected subjects.
    pub(crate) fn is_detection_complete(&self) -> bool {
        self.detection_times.len() as u64 >= self.expected_pairs
    }

    /// Returns the time in which this share of the expected pairs was detected, or `None` if fewer were.
    pub(crate) fn detection_quantile(&self, share: f64) -> Option<Duration> {
        let mut samples = self.detection_times.clone();
        samples.sort_unstable();
        let count = (self.expected_pairs as f64 * share).ceil() as usize;
        samples.get(count.max(1) - 1).copied()
    }

    pub(crate) fn open_window(&mut self, now: Duration, sent_bytes: u64) {
        self.window = Some((now, sent_bytes));
    }

    pub(crate) fn close_window(&mut self, now: Duration, sent_bytes: u64, nodes: usize) {
        if let Some((since, sent_before)) = self.window.take() {
            let seconds = (now - since).as_secs_f64().max(0.001);
            self.sent_bytes_per_node_second =
                Some((sent_bytes - sent_before) as f64 / seconds / nodes.max(1) as f64);
        }
    }
}
