//! The lifecycle of this node and of the processes behind its members: which process owns an id, and since when.
//!
//! * `join` contacts the seeds, and `leave` announces the end.
//! * `refutation` answers wrong claims about this node. `duplicate_id` detects another process with its id.
//! * `address_claims` checks the records that move a member.
//! * `leader` selects the oldest node. `exclusion` tracks the nodes without which the cluster has continued.
//!
//! [`Lifecycle`] reads the member table, and returns a [`Decision`] for each message and each change of a record.

mod address_claims;
mod duplicate_id;
pub(super) mod exclusion;
mod join;
pub(super) mod leader;
mod leave;
mod refutation;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::debug;

use super::message::{
    Envelope, ExclusionNotice, JoinRejection, Request, RequestPurpose, SuspectNotice, Transmit,
};
use super::table::{MemberTable, MemberUpdate, Observation, UpdateSource};
use super::{MembershipOutput, StreamFailure};
use crate::base::{Generation, NodeId};

use address_claims::AddressClaims;
use duplicate_id::{DuplicateDetector, DuplicateOutcome};
use exclusion::Exclusions;
use join::Seeds;
use leave::Leave;
use refutation::{Claim, Reaction, Refuter};

pub(super) use address_claims::CheckResult;
pub(super) use refutation::{must_announce_health, next_version};

/// A decision about the lifecycle. Decisions must be carried out in order, before the next input.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Decision {
    Send(Transmit),
    /// Send this request. If that is impossible, call [`Lifecycle::cancel_check`].
    Check(Request),
    /// Notify the process at this address that another process is the member with its id.
    NotifyOtherProcess(NodeId, SocketAddr),
    Observe(NodeId, Observation),
    /// Merge this update, which has passed the checks.
    Merge(MemberUpdate, UpdateSource),
    /// Announce the [`next_version`] of this node in this generation immediately.
    Refute(Generation),
    /// Start this generation before the next attempt to join.
    RaiseGeneration(Generation),
    Output(MembershipOutput),
}

/// Whether an update may be merged.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Admission {
    Accepted,
    /// The update is wrong, waits for a check, or is about this node.
    Withheld(Option<Decision>),
}

/// The lifecycle of one node.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    phase: Phase,
    pub(super) seeds: Seeds,
    refuter: Refuter,
    duplicates: DuplicateDetector,
    claims: AddressClaims,
    exclusions: Exclusions,
}

#[derive(Debug, Default)]
enum Phase {
    /// Created and not started: responds to messages, but sends none on its own.
    #[default]
    Idle,
    Running,
    Leaving(Leave),
    Left,
}

// Phases.
impl Lifecycle {
    /// Starts the node. Returns `false` if it was started before.
    pub(super) fn start(&mut self) -> bool {
        let is_idle = matches!(self.phase, Phase::Idle);
        if is_idle {
            self.phase = Phase::Running;
        }
        is_idle
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_))
    }

    pub(super) fn has_left(&self) -> bool {
        matches!(self.phase, Phase::Left)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Running => self.seeds.next_timeout().into_iter().chain(self.refuter.next_timeout()).min(),
            Phase::Leaving(leave) => Some(leave.next_timeout()),
            Phase::Idle | Phase::Left => None,
        }
    }

    pub(super) fn start_leave(
        &mut self,
        now: Instant,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) {
        debug!(node = ?table.local_id(), "leaving the cluster");
        self.phase = Phase::Leaving(Leave::new(now, table, is_responsive, rng));
    }

    /// Processes the response to a ping, which may acknowledge a leave notice.
    pub(super) fn handle_ack(&mut self, nonce: u64) {
        if let Phase::Leaving(leave) = &mut self.phase {
            leave.handle_ack(nonce);
        }
    }

    /// Runs the timers of a node that is leaving.
    pub(super) fn drive_leave(&mut self, now: Instant, table: &MemberTable) -> Vec<Decision> {
        let Phase::Leaving(leave) = &mut self.phase else { return Vec::new() };
        if !leave.is_done(now) {
            return leave.poll_notices(now).into_iter().map(Decision::Send).collect();
        }

        debug!(node = ?table.local_id(), unacknowledged = leave.unacked_count(), "left the cluster");
        self.phase = Phase::Left;
        vec![Decision::Output(MembershipOutput::Left)]
    }
}

// Joining.
impl Lifecycle {
    /// Processes the rejection of a join request. A node that has not joined yet raises its generation above that of the
    /// member with its id.
    pub(super) fn handle_join_rejection(
        &mut self,
        now: Instant,
        table: &MemberTable,
        seed: SocketAddr,
        rejection: JoinRejection,
        has_baseline: bool,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        let mut decisions = Vec::new();
        let failure = match rejection {
            JoinRejection::LoopbackAddr => StreamFailure::LoopbackAddr,
            JoinRejection::OtherSeeds => StreamFailure::OtherSeeds,
            JoinRejection::IdInUse { addr, generation, confirmed } => {
                let local_generation = table.local_record().generation;
                if table.live_count() == 1 && generation >= local_generation {
                    decisions.push(Decision::RaiseGeneration(refutation::generation_above(
                        generation,
                        local_generation,
                    )));
                }
                StreamFailure::IdInUse { addr, confirmed }
            }
        };

        let output = self.seeds.handle_failure(now, table.local_id(), seed, failure, has_baseline, rng);
        decisions.extend(output.map(Decision::Output));
        decisions
    }

    /// Returns the reason why another node may not join with this record, with the check of the member that has its id.
    pub(super) fn screen_join(
        &mut self,
        now: Instant,
        table: &MemberTable,
        update: &MemberUpdate,
    ) -> Option<(JoinRejection, Option<Decision>)> {
        self.claims.screen_join(now, table, update.record()?)
    }
}

// Claims about members and about this node.
impl Lifecycle {
    /// Checks an update before it is merged.
    pub(super) fn screen_update(
        &mut self,
        now: Instant,
        table: &MemberTable,
        update: &MemberUpdate,
    ) -> Admission {
        if update.id() == table.local_id() {
            let claim = Claim::from_update(table.local_record(), update);
            Admission::Withheld(self.answer_claim(now, table, claim))
        } else {
            self.claims.screen_update(now, table, update)
        }
    }

    /// Processes the state and version that the member `from` has for this node.
    pub(super) fn handle_notice(
        &mut self,
        now: Instant,
        table: &MemberTable,
        from: NodeId,
        notice: SuspectNotice,
    ) -> Option<Decision> {
        let claim = Claim::from_notice(table.local_record(), from, notice)?;
        self.answer_claim(now, table, claim)
    }

    /// Answers a claim that arrived too soon after the last refutation, if its time has come.
    pub(super) fn poll_deferred_claim(&mut self, now: Instant, table: &MemberTable) -> Option<Decision> {
        let claim = self.refuter.take_deferred(now)?;
        self.answer_claim(now, table, claim)
    }

    fn answer_claim(&mut self, now: Instant, table: &MemberTable, claim: Claim) -> Option<Decision> {
        if !self.is_running() {
            return None;
        }

        let local = table.local_record();
        match self.refuter.handle_claim(now, local, claim)? {
            Reaction::Refute(generation) => Some(Decision::Refute(generation)),
            Reaction::CheckAddr(addr) => {
                self.duplicates.start_check(addr, claim, local.generation).map(Decision::Check)
            }
        }
    }

    /// Processes the result of a [`RequestPurpose::DuplicateCheck`]: stops this node or refutes the claim.
    pub(super) fn finish_duplicate_check(
        &mut self,
        now: Instant,
        table: &MemberTable,
        responder: Option<&Envelope>,
    ) -> Vec<Decision> {
        match self.duplicates.finish_check(now, table, responder) {
            DuplicateOutcome::Undecided => Vec::new(),
            DuplicateOutcome::NoDuplicate(claim) => Vec::from_iter(self.answer_claim(now, table, claim)),
            DuplicateOutcome::Replaced(addr) => {
                self.phase = Phase::Left;
                [MembershipOutput::ReplacedByDuplicate { addr }, MembershipOutput::Left]
                    .map(Decision::Output)
                    .into()
            }
        }
    }

    /// Processes the result of a [`RequestPurpose::AddressCheck`].
    pub(super) fn finish_address_check(
        &mut self,
        now: Instant,
        table: &MemberTable,
        member: NodeId,
        result: CheckResult,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        self.claims.finish_check(now, table, member, result, is_responsive, rng)
    }

    /// Forgets a [`Decision::Check`] that could not be sent. The next sync or notice repeats the claim.
    pub(super) fn cancel_check(&mut self, purpose: RequestPurpose) {
        match purpose {
            RequestPurpose::AddressCheck { member } => self.claims.cancel_check(member),
            RequestPurpose::DuplicateCheck => self.duplicates.cancel_check(),
            _ => {}
        }
    }

    /// Returns whether a notice tells this process for the first time that the cluster has continued without it.
    pub(super) fn is_new_exclusion(&self, table: &MemberTable, notice: ExclusionNotice) -> bool {
        self.exclusions.is_new(table.local_record(), notice)
    }

    pub(super) fn record_exclusion(&mut self, table: &MemberTable, from: NodeId, notice: ExclusionNotice) {
        self.exclusions.record(table.local_record(), from, notice);
    }

    #[cfg(test)]
    pub(super) fn was_excluded(&self) -> bool {
        self.exclusions != Exclusions::default()
    }

    pub(super) fn claims_rejected(&self) -> u64 {
        self.claims.rejected()
    }
}
