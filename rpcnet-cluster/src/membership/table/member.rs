//! A member as this node sees it: the replicated record, and local observations that are not replicated.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::encoded_record::EncodedRecord;
use super::record::RecordChanges;
use super::replay_window::ReplayWindow;
use crate::base::{Generation, Incarnation, NodeState};
use crate::membership::limits::{SUSPICION_BACKOFF_MAX, SUSPICION_BACKOFF_MIN, SUSPICION_BACKOFF_RESET};

/// A member's record with this node's own observations. A node has one per member, so it is kept small.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) record: EncodedRecord,
    /// When this node last saw the state change. `None` for this node itself.
    pub(crate) state_changed_at: Option<Instant>,
    observations: Option<Box<LocalObservations>>,
}

/// Facts about a member that only this node knows. In a large cluster most members have none.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalObservations {
    /// This node marked the member as failed without a second observer. For other nodes it is still a suspect.
    pub(super) locally_failed: bool,
    /// When this node last sent the member a suspect notice.
    pub(super) last_notified_at: Option<Instant>,
    /// When this node last sent a notice to another process with the member's id.
    pub(super) other_process_notified_at: Option<Instant>,
    /// When the last message from the member arrived.
    pub(crate) last_heard_at: Option<Instant>,
    /// The member responds to other nodes, but not to this one.
    pub(crate) link_down: bool,
    /// The last time at which this node saw the member as failed while it or its peers held the quorum.
    pub(crate) failure_verdict: Option<FailureVerdict>,
    pub(crate) suspicion_backoff: SuspicionBackoff,
    pub(super) replay_window: ReplayWindow,
    /// When the member responded at its address although a record had moved it. `None` if it did not respond to the last check.
    pub(crate) claim_rejected_at: Option<Instant>,
}

/// A side with the quorum saw a member as failed, and continued without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FailureVerdict {
    pub(crate) incarnation: Incarnation,
    pub(crate) decided_at: Instant,
}

/// A new fact about a member that only this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// A message from the member has arrived.
    Heard,
    /// This node has sent a suspect notice.
    Notified(Recipient),
    /// The member responds to other nodes, but not to this one.
    LinkDown,
    LinkUp,
    /// A stream probe to or from the member has arrived. One node has sent datagrams to the other one in vain, possibly because a
    /// forged one had a very high number. All sequence numbers are accepted again, until the next datagram arrives.
    StreamProbe,
    /// The member has refuted a suspicion of this node.
    Refuted {
        /// No network partition explains the suspicion.
        mistaken: bool,
        /// This node had reported that the process was gone.
        confirmed_dead: bool,
    },
    /// A check of the member's address has ended, which replaces the result of the previous one.
    AddressChecked,
    /// The member has responded at its address although a record had moved it.
    ClaimRejected,
    /// The cluster continues without this failed member.
    Excluded {
        decided_at: Instant,
    },
    ExclusionRevoked,
}

/// The process that gets a suspect notice. Each kind has its own rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    Member,
    /// Another process with the member's id, which starts a new generation. An attacker can cause such notices with recorded
    /// datagrams of an earlier process.
    OtherProcess,
    /// A member that was removed from the table.
    Removed,
}

static NO_OBSERVATIONS: LocalObservations = LocalObservations {
    locally_failed: false,
    last_notified_at: None,
    other_process_notified_at: None,
    last_heard_at: None,
    link_down: false,
    failure_verdict: None,
    suspicion_backoff: SuspicionBackoff { refutations: 0, last_refuted_at: None, refusal_disproved_in: None },
    replay_window: ReplayWindow::EMPTY,
    claim_rejected_at: None,
};

impl Member {
    pub(super) fn new(record: EncodedRecord, now: Option<Instant>) -> Self {
        Self { record, state_changed_at: now, observations: None }
    }

    /// Returns the gossip address.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.record.profile.addr
    }

    pub(crate) fn observations(&self) -> &LocalObservations {
        self.observations.as_deref().unwrap_or(&NO_OBSERVATIONS)
    }

    pub(super) fn observations_mut(&mut self) -> &mut LocalObservations {
        self.observations.get_or_insert_default()
    }

    pub(super) fn observe(&mut self, now: Instant, observation: Observation) {
        let (generation, incarnation) = self.record.version();
        let known = self.observations_mut();

        match observation {
            Observation::Heard => known.last_heard_at = Some(now),
            Observation::Notified(Recipient::OtherProcess) => known.other_process_notified_at = Some(now),
            Observation::Notified(Recipient::Member | Recipient::Removed) => {
                known.last_notified_at = Some(now);
            }
            Observation::LinkDown => known.link_down = true,
            Observation::LinkUp => known.link_down = false,
            Observation::StreamProbe => known.replay_window = ReplayWindow::default(),
            Observation::Refuted { mistaken, confirmed_dead } => {
                if mistaken {
                    known.suspicion_backoff.record_refutation(now);
                }
                if confirmed_dead {
                    known.suspicion_backoff.refusal_disproved_in = Some(generation);
                }
            }
            Observation::AddressChecked => known.claim_rejected_at = None,
            Observation::ClaimRejected => known.claim_rejected_at = Some(now),
            Observation::Excluded { decided_at } => {
                known.failure_verdict = Some(FailureVerdict { incarnation, decided_at });
            }
            Observation::ExclusionRevoked => known.failure_verdict = None,
        }
    }

    /// Replaces the record and discards observations that no longer apply. Returns the former
    /// [`sync_hash`](Self::sync_hash).
    pub(super) fn replace_record(&mut self, record: EncodedRecord, change: RecordChanges) -> Option<u64> {
        let hash = self.sync_hash();
        let incarnation_raised = record.status.incarnation > self.record.status.incarnation;
        self.record = record;
        if let Some(observations) = &mut self.observations {
            observations.locally_failed &= !(change.generation || incarnation_raised);
            if change.generation {
                // Observations of the previous process do not apply to the new one.
                observations.link_down = false;
                observations.failure_verdict = None;
                observations.suspicion_backoff = SuspicionBackoff::default();
                observations.replay_window = ReplayWindow::default();
                observations.claim_rejected_at = None;
            }
        }
        hash
    }

    /// Returns the effective state. `Failed` with fewer than two suspicion reports counts as `Suspect`, unless this
    /// node decided it: a single report cannot mark a member as failed.
    pub(crate) fn state(&self) -> NodeState {
        let status = &self.record.status;
        match status.state {
            NodeState::Failed
                if status.suspicion_reports.len() < 2 && !self.observations().locally_failed =>
            {
                NodeState::Suspect
            }
            state => state,
        }
    }

    /// Returns the member's contribution to the hashes that nodes compare. It depends only on the record.
    ///
    /// Members that have left or that two observers report as failed have none: nodes forget them at different times,
    /// which must not look like a difference.
    pub(super) fn sync_hash(&self) -> Option<u64> {
        let status = &self.record.status;
        let is_departed = match status.state {
            NodeState::Alive | NodeState::Suspect => false,
            NodeState::Failed => status.suspicion_reports.len() >= 2,
            NodeState::Left => true,
        };
        (!is_departed).then(|| self.record.hash())
    }
}

/// A delay before this node suspects the same member again, after the member refuted its suspicion.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SuspicionBackoff {
    refutations: u32,
    last_refuted_at: Option<Instant>,
    /// The generation in which the member refuted a report that its process was gone. In this generation, a refused
    /// connection is not evidence.
    pub(crate) refusal_disproved_in: Option<Generation>,
}

impl SuspicionBackoff {
    /// Records that the member refuted a suspicion of this node.
    pub(super) fn record_refutation(&mut self, now: Instant) {
        if self
            .last_refuted_at
            .is_none_or(|last| now.saturating_duration_since(last) > SUSPICION_BACKOFF_RESET)
        {
            self.refutations = 0;
        }
        self.refutations += 1;
        self.last_refuted_at = Some(now);
    }

    /// Returns whether this node may suspect the member by φ again: 10, 20, 40 and then 80 s after successive
    /// refutations.
    pub(crate) fn allows_suspicion(&self, now: Instant) -> bool {
        let Some(last) = self.last_refuted_at else { return true };
        now.saturating_duration_since(last) >= self.duration()
    }

    fn duration(&self) -> Duration {
        let doublings = self.refutations.saturating_sub(1).min(8);
        (SUSPICION_BACKOFF_MIN * 2_u32.pow(doublings)).min(SUSPICION_BACKOFF_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_with_each_refutation_and_resets_after_five_minutes() {
        let (mut now, mut backoff) = (Instant::now(), SuspicionBackoff::default());
        assert!(backoff.allows_suspicion(now));
        for delay in [10, 20, 40, 80, 80].map(Duration::from_secs) {
            backoff.record_refutation(now);
            assert!(!backoff.allows_suspicion(now + delay - Duration::from_millis(1)), "{delay:?}");
            now += delay;
            assert!(backoff.allows_suspicion(now), "{delay:?}");
        }
        now += SUSPICION_BACKOFF_RESET;
        backoff.record_refutation(now);
        assert!(backoff.allows_suspicion(now + SUSPICION_BACKOFF_MIN));
    }
}
