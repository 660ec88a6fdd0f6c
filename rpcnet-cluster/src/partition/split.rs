//! The state of a reported network partition until it has healed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::baseline::Baseline;
use crate::base::NodeId;

/// The interval at which this node tries to reach the other side.
pub(crate) const CONTACT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of lost members that are pinged at each interval, in addition to the seeds.
pub(crate) const CONTACTED_PEERS_MAX: usize = 3;
/// The views have merged when peers agreed for this time on the visible members and on the whole member table.
const FULL_AGREEMENT_DURATION: Duration = Duration::from_secs(3);
/// The views have also merged when peers agreed for this time on the visible members alone. The member tables may never be
/// equal, for example if a node changes its tags every second.
const VIEW_AGREEMENT_DURATION: Duration = Duration::from_secs(10);

/// If no more members come back for this time, the missing ones have crashed or are behind another network failure.
const MISSING_GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// A reported network partition.
#[derive(Debug)]
pub(crate) struct Split {
    /// All members that were unreachable at some time during the partition.
    pub(crate) lost: BTreeSet<NodeId>,
    /// When the first lost member stopped responding.
    pub(crate) started_at: Instant,
    /// When the sides were last reported.
    pub(crate) last_reported: Instant,
    /// This node was alone on its side when the partition was reported.
    pub(crate) is_isolated: bool,
    /// This node's side did not hold the quorum when the sides were last reported.
    pub(crate) in_minority: bool,
    /// Another side may have continued without this node: the side with the quorum had marked it as failed, or it was in the
    /// minority before the sides changed.
    pub(crate) was_excluded: bool,
    /// This node has given up its seniority, so that the leader that was selected without it can continue.
    pub(crate) has_become_youngest: bool,
    pub(crate) next_contact: Instant,
    /// The views have merged, and the application is reconciling its data.
    pub(crate) is_reconciling: bool,
    same_view_since: Option<Instant>,
    same_root_since: Option<Instant>,
}

impl Split {
    pub(crate) fn new(now: Instant, started_at: Instant, lost: BTreeSet<NodeId>, in_minority: bool) -> Self {
        Self {
            lost,
            started_at,
            last_reported: now,
            is_isolated: false,
            in_minority,
            was_excluded: false,
            has_become_youngest: false,
            next_contact: now,
            is_reconciling: false,
            same_view_since: None,
            same_root_since: None,
        }
    }

    /// Returns whether the other side may have continued as the cluster. This node may not hold the quorum until the
    /// partition has healed.
    pub(crate) fn must_reconcile(&self) -> bool {
        self.in_minority || self.was_excluded
    }

    /// Adds members whose data this node must merge. A reconciliation that is already in progress starts again.
    pub(crate) fn extend(&mut self, members: BTreeSet<NodeId>) {
        self.lost.extend(members);
        (self.same_view_since, self.same_root_since) = (None, None);
        self.is_reconciling = false;
    }

    /// Splits the lost members into those that are back and those that are still missing.
    pub(crate) fn rejoined_and_missing(
        &self,
        baseline: &Baseline,
        is_isolated: bool,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let is_back = |id: &NodeId| !is_isolated && !baseline.lost.contains_key(id);
        self.lost.iter().copied().partition(is_back)
    }

    /// Returns whether at least 90 % of the lost members are back.
    pub(crate) fn is_mostly_rejoined(&self, baseline: &Baseline, is_isolated: bool) -> bool {
        self.missing_count(baseline, is_isolated) * 10 <= self.lost.len()
    }

    /// Returns whether some lost members are back, and no more have come back for 30 s.
    pub(crate) fn is_partly_rejoined(&self, now: Instant, baseline: &Baseline, is_isolated: bool) -> bool {
        let gave_up =
            baseline.last_change.is_some_and(|at| now.saturating_duration_since(at) >= MISSING_GIVE_UP_AFTER);
        gave_up && self.missing_count(baseline, is_isolated) < self.lost.len()
    }

    fn missing_count(&self, baseline: &Baseline, is_isolated: bool) -> usize {
        if is_isolated {
            self.lost.len()
        } else {
            baseline.lost.keys().filter(|id| self.lost.contains(id)).count()
        }
    }

    /// Records whether the peers currently agree with this node on the visible members and on the member table. Returns
    /// whether they have agreed for long enough.
    pub(crate) fn update_agreement(
        &mut self,
        now: Instant,
        (is_view_agreed, is_root_agreed): (bool, bool),
    ) -> bool {
        self.same_view_since = if is_view_agreed { self.same_view_since.or(Some(now)) } else { None };
        self.same_root_since =
            if is_view_agreed && is_root_agreed { self.same_root_since.or(Some(now)) } else { None };
        let has_lasted = |since: Option<Instant>, duration| {
            since.is_some_and(|since| now.saturating_duration_since(since) >= duration)
        };
        has_lasted(self.same_root_since, FULL_AGREEMENT_DURATION)
            || has_lasted(self.same_view_since, VIEW_AGREEMENT_DURATION)
    }
}
