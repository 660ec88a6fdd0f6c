//! The reports of observers that suspect a member, with their evidence.

use crate::base::NodeId;
use crate::membership::limits::SUSPICION_REPORTS_MAX;

/// The report of one observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SuspicionReport {
    pub(crate) reporter: NodeId,
    /// The observer has evidence that the process is gone, such as a refused connection. Otherwise the member just does
    /// not respond.
    pub(crate) confirmed_dead: bool,
}

impl SuspicionReport {
    /// Sorts by evidence, then by id. All nodes use this order, so all keep the same reports.
    fn sort_key(self) -> (bool, NodeId) {
        (!self.confirmed_dead, self.reporter)
    }
}

/// The reports with the strongest evidence for one generation and incarnation, at most one per observer.
///
/// Invariant: sorted by [`SuspicionReport::sort_key`], and at most `SUSPICION_REPORTS_MAX`. Merging keeps the first
/// ones of both sets, so it is commutative, associative and idempotent although it discards the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SuspicionReports(Vec<SuspicionReport>);

impl SuspicionReports {
    pub(crate) fn single(id: NodeId, confirmed_dead: bool) -> Self {
        Self(vec![SuspicionReport { reporter: id, confirmed_dead }])
    }

    pub(crate) fn add(&mut self, report: SuspicionReport) {
        match self.0.iter_mut().find(|existing| existing.reporter == report.reporter) {
            Some(existing) => existing.confirmed_dead |= report.confirmed_dead,
            None => self.0.push(report),
        }
        self.0.sort_by_key(|existing| existing.sort_key());
        self.0.truncate(SUSPICION_REPORTS_MAX);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|&report| self.add(report));
    }

    pub(crate) fn has_report_from(&self, id: NodeId) -> bool {
        self.0.iter().any(|existing| existing.reporter == id)
    }

    /// Returns whether this observer has evidence that the process is gone.
    pub(crate) fn is_confirmed_dead_by(&self, id: NodeId) -> bool {
        self.0.iter().any(|existing| existing.reporter == id && existing.confirmed_dead)
    }

    /// Returns the number of reports with evidence that the process is gone.
    pub(crate) fn confirmed_dead_count(&self) -> usize {
        self.0.iter().filter(|existing| existing.confirmed_dead).count()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = SuspicionReport> + '_ {
        self.0.iter().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
