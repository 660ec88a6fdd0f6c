//! Claims of other nodes about this node, and its refutations. Only the node itself raises its incarnation and
//! generation.

use std::net::SocketAddr;
use std::time::Instant;

use tracing::debug;

use super::address_claims::max_successor;
use crate::base::{Generation, Incarnation, NodeId, NodeState};
use crate::membership::limits::{INCARNATION_MAX, REFUTATION_INTERVAL};
use crate::membership::message::SuspectNotice;
use crate::membership::table::{MemberRecord, MemberStatus, MemberUpdate};

/// Refutes wrong claims, at most once per second regardless of their number.
#[derive(Debug, Default)]
pub(super) struct Refuter {
    last_refuted_at: Option<Instant>,
    /// A claim that arrived within a second after the last refutation, and when to check it again.
    deferred: Option<(Instant, Claim)>,
}

/// The state and version of this node according to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    state: NodeState,
    generation: Generation,
    incarnation: Incarnation,
    /// The claim contains tags or an address that this process did not set.
    has_unknown_profile: bool,
    /// The address in the claim, if it is known and must be checked.
    addr: Option<SocketAddr>,
    /// The member that has this version of this node. `None` for a record, which may come from any node.
    pub(super) reporter: Option<NodeId>,
}

/// The reaction to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// Announce a new incarnation in this generation, or start it if it is a later one.
    Refute(Generation),
    /// Check whether another process with this node's id runs at this address.
    CheckAddr(SocketAddr),
}

impl Refuter {
    pub(super) fn handle_claim(
        &mut self,
        now: Instant,
        local: &MemberRecord,
        claim: Claim,
    ) -> Option<Reaction> {
        // No member accepts such a record if it knows the generation of this process. But a member may have a higher one since an
        // earlier start, and reports it in a notice.
        if claim.generation > max_successor(local.generation) && claim.reporter.is_none() {
            return None;
        }

        // The version comes from an earlier start whose clock was ahead, or from another process with the same id.
        let claimed_version = (claim.generation, claim.incarnation);
        let is_unknown_version = claimed_version > local.version()
            || (claim.has_unknown_profile && claim.generation == local.generation);
        let other_addr = claim.addr.filter(|&addr| addr != local.profile.addr);
        if let Some(addr) = other_addr.filter(|_| is_unknown_version || claim.reporter.is_some()) {
            return Some(Reaction::CheckAddr(addr));
        }

        let is_suspected = claimed_version == local.version() && claim.state != NodeState::Alive;
        if !is_unknown_version && !is_suspected {
            return None;
        }

        let allowed_at = self.last_refuted_at.map(|last| last + REFUTATION_INTERVAL);
        if let Some(until) = allowed_at.filter(|&until| now < until) {
            self.deferred = Some((until, claim));
            return None;
        }
        self.last_refuted_at = Some(now);

        debug!(
            node = ?local.id,
            generation = local.generation.0,
            incarnation = local.status.incarnation.0,
            ?claim,
            "refuting a wrong claim about this node"
        );
        let needs_new_generation = is_unknown_version || local.status.incarnation.next().0 > INCARNATION_MAX;
        let generation = if needs_new_generation {
            generation_above(claim.generation, local.generation)
        } else {
            local.generation
        };
        Some(Reaction::Refute(generation))
    }

    pub(super) fn take_deferred(&mut self, now: Instant) -> Option<Claim> {
        self.deferred.take_if(|(until, _)| *until <= now).map(|(_, claim)| claim)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.deferred.map(|(until, _)| until)
    }
}

impl Claim {
    pub(super) fn from_update(local: &MemberRecord, update: &MemberUpdate) -> Self {
        // Another process uses the same id, or this process has restarted and lost its version.
        let has_unknown_profile = update.record().is_some_and(|record| {
            record.tags > local.tags || record.profile != local.profile || !record.has_same_endpoints(local)
        });

        Self {
            state: update.status().state,
            generation: update.generation(),
            incarnation: update.status().incarnation,
            has_unknown_profile,
            addr: update.record().map(|record| record.profile.addr),
            reporter: None,
        }
    }

    /// Returns `None` if the notice is for another node.
    pub(super) fn from_notice(local: &MemberRecord, from: NodeId, notice: SuspectNotice) -> Option<Self> {
        let SuspectNotice { subject, state, generation, incarnation, addr } = notice;
        let has_unknown_profile = addr.is_some_and(|addr| addr != local.profile.addr);

        (subject == local.id).then_some(Self {
            state,
            generation,
            incarnation,
            has_unknown_profile,
            addr,
            reporter: Some(from),
        })
    }

    /// Returns the claim after its address was checked, so that it is not checked again.
    pub(super) fn with_checked_addr(self) -> Self {
        Self { addr: None, ..self }
    }
}

/// Returns the generation after `claimed` and `local`, as far as the members accept the step. If that is too low, the next notice
/// or attempt to join raises it further.
pub(super) fn generation_above(claimed: Generation, local: Generation) -> Generation {
    claimed.max(local).next().min(max_successor(local))
}

/// Returns this node's record with the next incarnation, or with incarnation 0 of a later `generation`.
pub(crate) fn next_version(local: &MemberRecord, generation: Generation, degraded: bool) -> MemberRecord {
    let incarnation =
        if generation > local.generation { Incarnation::default() } else { local.status.incarnation.next() };

    MemberRecord {
        generation: generation.max(local.generation),
        status: MemberStatus { degraded, ..MemberStatus::alive(incarnation) },
        ..local.clone()
    }
}

/// Returns whether this node needs a new incarnation to announce that it is degraded or has recovered.
pub(crate) fn must_announce_health(local: &MemberRecord, degraded: bool) -> bool {
    degraded != local.status.degraded && local.status.incarnation.0 < INCARNATION_MAX
}
