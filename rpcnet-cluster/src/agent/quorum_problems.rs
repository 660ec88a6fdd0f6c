//! Finds the problems of a node's quorum, for its log and for `rpcnet why`.

use std::time::{Duration, Instant};

use crate::{
    partition::{Quorum, QuorumRule},
    status::{LostQuorum, Problem, ProblemLog, StalledQuorum, SurplusNodes},
};

/// The time in which a new node reaches too few nodes without a warning. The other nodes can be starting too.
const FIRST_QUORUM_WAIT: Duration = Duration::from_secs(30);

/// The time in which a node may lack the quorum although no node is missing. While members keep joining, it waits for 30 s.
const STALL_WAIT: Duration = Duration::from_secs(40);

/// The time in which a node may count more nodes than the fixed size. It counts a silent host beside its successor for up to 4 s.
const SURPLUS_WAIT: Duration = Duration::from_secs(5);

/// The current problems of a node's quorum.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QuorumProblems {
    pub(super) lost: Option<LostQuorum>,
    pub(super) stalled: Option<StalledQuorum>,
    pub(super) surplus: Option<SurplusNodes>,
}

/// Follows the quorum of a node, and logs its problems.
#[derive(Debug)]
pub(super) struct QuorumWatch {
    has_fixed_size: bool,
    loss_log: ProblemLog,
    stall: Condition,
    surplus: Condition,
}

/// A state that is a problem only if it lasts.
#[derive(Debug)]
struct Condition {
    subject: &'static str,
    wait: Duration,
    since: Option<Instant>,
    log: ProblemLog,
}

impl QuorumWatch {
    pub(super) fn new(rule: &QuorumRule) -> Self {
        Self {
            has_fixed_size: rule.fixed_size().is_some(),
            loss_log: ProblemLog::starting_after(FIRST_QUORUM_WAIT),
            stall: Condition::new("wait for the quorum", STALL_WAIT),
            surplus: Condition::new("cluster size", SURPLUS_WAIT),
        }
    }

    pub(super) fn update(&mut self, now: Instant, quorum: Quorum) -> QuorumProblems {
        let Quorum { held, visible, needed, total, .. } = quorum;
        let has_fixed_size = self.has_fixed_size;

        let is_lost = total > 0 && visible < needed;
        let lost = is_lost.then_some(LostQuorum { visible, needed, total, has_fixed_size });
        self.log_loss(now, lost, held);

        let stalled = (!held && !is_lost).then_some(StalledQuorum { has_joined: total > 0 });
        let surplus = (has_fixed_size && visible > total).then_some(SurplusNodes { visible, size: total });
        QuorumProblems {
            lost,
            stalled: self.stall.update(now, stalled, StalledQuorum::problem),
            surplus: self.surplus.update(now, surplus, SurplusNodes::problem),
        }
    }

    /// Logs the loss of the quorum, and its return.
    fn log_loss(&mut self, now: Instant, lost: Option<LostQuorum>, is_held: bool) {
        const SUBJECT: &str = "quorum";

        if let Some(lost) = lost {
            self.loss_log.handle_found(now, SUBJECT, &lost.problem());
        } else if is_held {
            self.loss_log.handle_absent(now, SUBJECT);
            self.loss_log = ProblemLog::default();
        }
    }
}

impl Condition {
    fn new(subject: &'static str, wait: Duration) -> Self {
        Self { subject, wait, since: None, log: ProblemLog::default() }
    }

    /// Logs and returns the current `state` once it has lasted.
    fn update<T: Copy>(&mut self, now: Instant, state: Option<T>, describe: fn(T) -> Problem) -> Option<T> {
        let Some(state) = state else {
            self.since = None;
            self.log.handle_absent(now, self.subject);
            return None;
        };

        let since = *self.since.get_or_insert(now);
        if now.saturating_duration_since(since) < self.wait {
            return None;
        }
        self.log.handle_found(now, self.subject, &describe(state));
        Some(state)
    }
}
