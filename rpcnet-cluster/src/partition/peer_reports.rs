//! The reports of monitored peers about their view of the cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::base::NodeId;

/// A report is fresh for this time. Peers are probed every second, so this allows for a lost response.
const REPORT_MAX_AGE: Duration = Duration::from_secs(3);

/// The report about its sender's view that every packet contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerReport {
    /// A hash of the ids of the visible members.
    pub(crate) view_hash: u16,
    /// A hash of the whole member table.
    pub(crate) root_hash: u64,
    /// The sender is on the minority side of a partition.
    pub(crate) in_minority: bool,
    /// The sender has belonged to a stable cluster for several seconds.
    pub(crate) is_established: bool,
}

impl PeerReport {
    /// Returns whether the sender has a baseline, and has not lost its quorum because of missing members.
    pub(crate) fn is_from_quorum_side(&self) -> bool {
        self.is_established && !self.in_minority
    }
}

/// The last report of each monitored peer.
#[derive(Debug, Default)]
pub(crate) struct PeerReports(BTreeMap<NodeId, (Instant, PeerReport)>);

impl PeerReports {
    pub(crate) fn record(&mut self, now: Instant, peer: NodeId, report: PeerReport) {
        self.0.insert(peer, (now, report));
    }

    /// Removes the reports of peers that are not in `observed`. This bounds the memory.
    pub(crate) fn retain_only(&mut self, observed: &[NodeId]) {
        self.0.retain(|peer, _| observed.contains(peer));
    }

    /// Returns whether the reports of at least two thirds of the `observed` peers match. Returns `true` if there are no
    /// peers.
    pub(crate) fn two_thirds_match(
        &self,
        observed: &[NodeId],
        matches: impl Fn(&PeerReport) -> bool,
    ) -> bool {
        let matching = observed
            .iter()
            .filter(|peer| self.0.get(peer).is_some_and(|(_, report)| matches(report)))
            .count();
        matching * 3 >= observed.len() * 2
    }

    pub(crate) fn any_from_quorum_side(&self) -> bool {
        self.0.values().any(|(_, report)| report.is_from_quorum_side())
    }

    /// Returns whether more reports are from a minority side than from the side with the quorum.
    ///
    /// New processes cannot report a minority, so they are ignored. Otherwise a few of them would outnumber the minority.
    pub(crate) fn indicate_minority(&self) -> bool {
        let reports = self.0.values().map(|(_, report)| report);
        let informed = reports.filter(|report| report.in_minority || report.is_established);
        informed.clone().filter(|report| report.in_minority).count() * 2 > informed.count()
    }

    /// Returns whether at least two thirds of the `observed` peers have reported within the last 3 s.
    ///
    /// Otherwise more members are missing than are marked as failed, and it is too early to report the sides of a partition.
    pub(crate) fn are_fresh(&self, now: Instant, observed: &[NodeId]) -> bool {
        let is_fresh = |at: Instant| now.saturating_duration_since(at) < REPORT_MAX_AGE;
        let reporting =
            observed.iter().filter(|peer| self.0.get(peer).is_some_and(|&(at, _)| is_fresh(at))).count();
        reporting * 3 >= observed.len() * 2
    }
}
