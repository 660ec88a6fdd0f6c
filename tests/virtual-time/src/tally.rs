//! Counts the keyed calls of `exactly-once` by their outcome.

use std::collections::BTreeMap;

use rpcnet::Reason;

/// The real outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActualOutcome {
    /// No worker has started the request.
    NeverRan,
    /// The request ran on a process that was killed, so its record may be lost.
    RanOnKilledWorker,
    /// The request ran on a process that is still alive.
    RanOnLiveWorker,
}

/// The number of calls by reported outcome, compared with the real executions.
#[derive(Debug, Default, Clone)]
pub struct CallTally {
    /// All calls.
    pub calls: u64,
    /// Calls that received the response of their own execution.
    pub executed_once: u64,
    /// Repeated calls that received the recorded response, or the error that the request was completed.
    pub replayed: u64,
    /// Repeated calls that arrived during the first execution and received its response.
    pub attached: u64,
    /// Calls with an unknown outcome, by the reason of the last attempt and the real outcome. Only simulated runs know the
    /// latter.
    pub unknown: BTreeMap<(Reason, Option<ActualOutcome>), u64>,
    /// Calls that were correctly reported as not executed.
    pub not_executed: u64,
    /// Rejected calls that reused a request id with other arguments.
    pub rejected_id_reuses: u64,
    /// Executions of a request beyond the first.
    pub duplicate_executions: u64,
    /// Those of them that have a documented cause.
    pub explained_duplicates: u64,
    /// Calls whose reported outcome is wrong.
    pub contradicted_results: u64,
}

impl CallTally {
    /// Adds the calls of another run.
    pub fn merge(&mut self, other: &Self) {
        self.calls += other.calls;
        self.executed_once += other.executed_once;
        self.replayed += other.replayed;
        self.attached += other.attached;
        self.not_executed += other.not_executed;
        self.rejected_id_reuses += other.rejected_id_reuses;
        self.duplicate_executions += other.duplicate_executions;
        self.explained_duplicates += other.explained_duplicates;
        self.contradicted_results += other.contradicted_results;
        for (cause, calls) in &other.unknown {
            *self.unknown.entry(*cause).or_default() += calls;
        }
    }

    /// Returns whether no request ran twice without a documented cause and no reported outcome is wrong.
    pub fn is_exactly_once(&self) -> bool {
        self.unexplained_duplicates() == 0 && self.contradicted_results == 0
    }

    /// Returns whether [`is_exactly_once`](Self::is_exactly_once) holds and at most 1 % of the outcomes are unknown.
    pub fn meets_goals(&self) -> bool {
        self.is_exactly_once() && self.unknown_count() * 100 <= self.calls
    }

    /// Returns a line for each cause of unknown outcomes.
    pub fn unknown_causes(&self) -> impl Iterator<Item = String> {
        self.unknown.iter().map(|((reason, actual), calls)| {
            let actual = actual.map(|outcome| format!(", {outcome:?}")).unwrap_or_default();
            format!("unknown outcome, {reason:?}{actual}: {calls}")
        })
    }

    /// Returns the summary line for programs.
    pub fn summary(&self) -> String {
        format!(
            "summary: calls={} executed_once={} replayed={} attached={} unknown={} double={} lost={} mismatched={} refused={} \
             double_unexplained={}",
            self.calls,
            self.executed_once,
            self.replayed,
            self.attached,
            self.unknown_count(),
            self.duplicate_executions,
            self.contradicted_results,
            self.rejected_id_reuses,
            self.not_executed,
            self.unexplained_duplicates(),
        )
    }

    fn unexplained_duplicates(&self) -> u64 {
        self.duplicate_executions - self.explained_duplicates
    }

    fn unknown_count(&self) -> u64 {
        self.unknown.values().sum()
    }
}
