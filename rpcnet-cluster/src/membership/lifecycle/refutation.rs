//! Claims of other nodes about this node, and its refutations. Only the node itself raises its incarnation and
//! generation.

use std::net::SocketAddr;
use std::time::Instant;

use tracing::debug;

use super::address_claims::max_successor;
use super::broadcast_queue::BroadcastPriority;
use super::limits::{INCARNATION_MAX, REFUTATION_INTERVAL};
use super::message::SuspectNotice;
use super::record::{MemberRecord, MemberStatus, MemberUpdate};
use super::state_machine::LifecyclePhase;
use super::{Generation, Incarnation, Membership, NodeId, NodeState};

/// Limits refutations to one per second, regardless of the number of claims.
#[derive(Debug, Default)]
pub(super) struct RefutationLimiter {
    last_refuted_at: Option<Instant>,
    /// A claim that arrived within a second after the last refutation, and when to check it again.
    deferred: Option<(Instant, SelfUpdate)>,
}

/// The state and version of this node according to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SelfUpdate {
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

impl SelfUpdate {
    /// Returns the claim after its address was checked, so that it is not checked again.
    pub(super) fn with_checked_addr(self) -> Self {
        Self { addr: None, ..self }
    }
}

impl RefutationLimiter {
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.deferred.map(|(until, _)| until)
    }
}

impl Membership {
    /// Processes an update about this node.
    pub(super) fn handle_self_update(&mut self, now: Instant, update: &MemberUpdate) {
        let local_record = self.table.local_record();
        let (has_unknown_profile, addr) = match update {
            // Another process uses the same id, or this process has restarted and lost its version.
            MemberUpdate::Full(record) => (
                record.tags > local_record.tags
                    || record.profile != local_record.profile
                    || !record.has_same_endpoints(local_record),
                Some(record.profile.addr),
            ),
            MemberUpdate::StatusOnly { .. } => (false, None),
        };
        let (generation, status) = (update.generation(), update.status());
        let (state, incarnation) = (status.state, status.incarnation);
        let claim = SelfUpdate { state, generation, incarnation, has_unknown_profile, addr, reporter: None };
        self.refute_if_wrong(now, claim);
    }

    /// Processes the state and version that the member `from` has for this node.
    pub(super) fn handle_suspect_notice(&mut self, now: Instant, from: NodeId, notice: SuspectNotice) {
        let SuspectNotice { subject, state, generation, incarnation, addr } = notice;
        if subject == self.local_id {
            let local_addr = self.table.local_record().profile.addr;
            let (has_unknown_profile, reporter) = (addr.is_some_and(|addr| addr != local_addr), Some(from));
            let claim = SelfUpdate { state, generation, incarnation, has_unknown_profile, addr, reporter };
            self.refute_if_wrong(now, claim);
        }
    }

    pub(super) fn refute_if_wrong(&mut self, now: Instant, claim: SelfUpdate) {
        if !matches!(self.phase, LifecyclePhase::Running) {
            return;
        }
        let local_record = self.table.local_record();
        let local_version = (local_record.generation, local_record.status.incarnation);
        let claimed_version = (claim.generation, claim.incarnation);
        // The version comes from an earlier start whose clock was ahead, or from another process with the same id.
        let is_unknown_version = claimed_version > local_version
            || (claim.has_unknown_profile && claimed_version.0 == local_version.0);
        let is_wrong =
            is_unknown_version || (claimed_version == local_version && claim.state != NodeState::Alive);
        let other_addr = claim.addr.filter(|&addr| addr != local_record.profile.addr);
        let is_other_process = is_unknown_version || claim.reporter.is_some();
        // No member accepts such a record if it knows the generation of this process. But a member may have a higher one since an
        // earlier start, and reports it in a notice.
        let generation_max = max_successor(local_version.0);
        if claim.generation > generation_max && claim.reporter.is_none() {
            return;
        }
        if let Some(addr) = other_addr.filter(|_| is_other_process) {
            self.check_duplicate(now, addr, claim);
            return;
        }
        if !is_wrong {
            return;
        }
        if let Some(until) = self
            .refutation_limiter
            .last_refuted_at
            .map(|last| last + REFUTATION_INTERVAL)
            .filter(|&until| now < until)
        {
            self.refutation_limiter.deferred = Some((until, claim));
            return;
        }
        debug!(
            node = ?self.local_id,
            generation = local_version.0.0,
            incarnation = local_version.1.0,
            ?claim,
            "refuting a wrong claim about this node"
        );
        if is_unknown_version || local_version.1.next().0 > INCARNATION_MAX {
            // The members reject a generation above the maximum. If this one is too low, the next notice raises it further.
            self.refute(now, claim.generation.max(local_version.0).next().min(generation_max));
        } else {
            self.refute(now, local_version.0);
        }
    }

    /// Raises the generation of a node that has not joined yet above `generation`, if it is not higher already. This can take
    /// several attempts to join, because a member may reject a large step.
    pub(super) fn raise_generation_above(&mut self, now: Instant, generation: Generation) {
        let local_generation = self.local_generation();
        if generation >= local_generation {
            self.bump_incarnation(now, generation.next().min(max_successor(local_generation)));
        }
    }

    pub(super) fn refute_deferred(&mut self, now: Instant) {
        if let Some((_, claim)) = self.refutation_limiter.deferred.take_if(|(until, _)| *until <= now) {
            self.refute_if_wrong(now, claim);
        }
    }

    /// Refutes a claim with a new incarnation, or with a new generation if that is higher.
    fn refute(&mut self, now: Instant, generation: Generation) {
        self.refutation_limiter.last_refuted_at = Some(now);
        // This node may have been slow, so it should wait longer before it suspects others. After a network partition,
        // it was not.
        if !self.partition_detector.is_split() {
            self.local_health.worsen();
            if generation == self.local_generation() {
                self.degraded_detector.record_incident(now);
            }
        }
        self.bump_incarnation(now, generation);
        // Gossiped immediately, before the suspicion timeout expires.
        self.broadcasts.push(self.local_id, BroadcastPriority::Refuted, false);
        self.gossip_now(now);
    }

    /// Announces that this node is degraded or has recovered, if that has changed.
    pub(super) fn publish_degraded(&mut self, now: Instant) {
        let local_record = self.table.local_record();
        let (generation, incarnation, announced) =
            (local_record.generation, local_record.status.incarnation, local_record.status.degraded);
        if self.degraded_detector.is_degraded(now) != announced && incarnation.0 < INCARNATION_MAX {
            debug!(node = ?self.local_id, degraded = !announced, "announcing a changed health of this node");
            self.bump_incarnation(now, generation);
        }
    }

    /// Raises the incarnation of this node, or starts a later `generation` at incarnation 0.
    fn bump_incarnation(&mut self, now: Instant, generation: Generation) {
        let mut record = MemberRecord::clone(self.table.local_record());
        let incarnation = if generation > record.generation {
            record.generation = generation;
            Incarnation::default()
        } else {
            record.status.incarnation.next()
        };
        let degraded = self.degraded_detector.is_degraded(now);
        record.status = MemberStatus { degraded, ..MemberStatus::alive(incarnation) };
        self.update_local_record(now, record);
    }
}
