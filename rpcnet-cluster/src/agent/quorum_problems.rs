//! Finds the problems of a node's quorum, for its log and for `rpcnet why`.

use std::time::{Duration, Instant};

use crate::{
    partition::{Quorum, QuorumRule},
    status::{LostQuorum, ProblemLog, SurplusNodes},
};

/// The time for which a node may lack the quorum without a known cause. At its start, the other nodes can be starting too.
const QUORUM_WAIT: Duration = Duration::from_secs(30);

/// The time for which a node may count more nodes than the fixed size. It counts a silent host beside its successor for up to 4 s.
const SURPLUS_WAIT: Duration = Duration::from_secs(5);

/// The current problems of a node's quorum.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QuorumProblems {
    pub(super) lost: Option<LostQuorum>,
    pub(super) surplus: Option<SurplusNodes>,
}

/// Follows the quorum of a node, and logs its problems.
#[derive(Debug)]
pub(super) struct QuorumWatch {
    has_fixed_size: bool,
    lacking_since: Option<Instant>,
    surplus_since: Option<Instant>,
    lack_log: ProblemLog,
    surplus_log: ProblemLog,
}

impl QuorumWatch {
    pub(super) fn new(rule: &QuorumRule) -> Self {
        Self {
            has_fixed_size: rule.fixed_size().is_some(),
            lacking_since: None,
            surplus_since: None,
            lack_log: ProblemLog::starting_after(QUORUM_WAIT),
            surplus_log: ProblemLog::default(),
        }
    }

    pub(super) fn update(&mut self, now: Instant, quorum: Quorum) -> QuorumProblems {
        QuorumProblems { lost: self.check_lack(now, quorum), surplus: self.check_surplus(now, quorum) }
    }

    fn check_lack(&mut self, now: Instant, quorum: Quorum) -> Option<LostQuorum> {
        const SUBJECT: &str = "quorum";

        let Quorum { held, visible, needed, total, epoch } = quorum;
        let is_lasting = has_lasted(&mut self.lacking_since, !held, now, QUORUM_WAIT);
        if held {
            self.lack_log.handle_absent(now, SUBJECT);
            self.lack_log = ProblemLog::default();
            return None;
        }

        let lost = LostQuorum { visible, needed, total, has_fixed_size: self.has_fixed_size };
        let is_problem = is_lasting || total > 0 && visible < needed;
        // Before the first quorum, the log itself waits.
        if is_problem || epoch == 0 {
            self.lack_log.handle_found(now, SUBJECT, &lost.problem());
        }
        is_problem.then_some(lost)
    }

    fn check_surplus(&mut self, now: Instant, quorum: Quorum) -> Option<SurplusNodes> {
        const SUBJECT: &str = "cluster size";

        let has_surplus = self.has_fixed_size && quorum.visible > quorum.total;
        if !has_lasted(&mut self.surplus_since, has_surplus, now, SURPLUS_WAIT) {
            self.surplus_log.handle_absent(now, SUBJECT);
            return None;
        }

        let surplus = SurplusNodes { visible: quorum.visible, size: quorum.total };
        self.surplus_log.handle_found(now, SUBJECT, &surplus.problem());
        Some(surplus)
    }
}

/// Records since when a condition is true, and returns whether it has been for `duration`.
fn has_lasted(since: &mut Option<Instant>, is_true: bool, now: Instant, duration: Duration) -> bool {
    *since = if is_true { since.or(Some(now)) } else { None };
    since.is_some_and(|since| now.saturating_duration_since(since) >= duration)
}
