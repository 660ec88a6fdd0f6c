//! Checks records that move a member to another gossip address, RPC address or server identity.
//!
//! Such a record is correct if the member's process ended and a new one started. It is wrong if two processes use the same id, or
//! if a faulty node announces the id of another one. This node therefore asks the known address first. If the member responds, it
//! accepts only the record that the member sends of itself.
//!
//! A member thus keeps its address while it responds there. Otherwise two processes with copies of one state file would replace
//! each other once per second, and a faulty node could take the address of another one.
//!
//! A silent address proves nothing: the process may be paused. The record is then accepted after the member has failed, or if a second
//! member, the *witness*, has accepted it. Failure detection alone is not enough, because such a member probes the new process. It
//! never confirms a suspicion of the old one, and as a helper it reports that the member responds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::{debug, warn};

use super::{Admission, Decision};
use crate::base::{Generation, NodeId};
use crate::membership::StreamFailure;
use crate::membership::limits::{
    ADDRESS_CHECKS_MAX, CLOCK_GENERATION_MAX, GENERATION_STEP_MAX, RECENTLY_HEARD_WITHIN, REJECTED_CLAIM_TTL,
};
use crate::membership::message::{JoinRejection, PeerRequest, PeerResponse, Request, RequestPurpose};
use crate::membership::table::{EncodedRecord, Member, MemberTable, MemberUpdate, Observation, UpdateSource};

/// Replaces the generation of an unknown member in [`max_successor`]. The member may have exceeded wrong generations before this
/// node joined. A process that starts with this id later reaches the limit in 64 steps of one second.
const UNKNOWN_GENERATION: Generation = Generation(CLOCK_GENERATION_MAX + 63 * GENERATION_STEP_MAX);

/// The records that wait for the response of a known address.
#[derive(Debug, Default)]
pub(super) struct AddressClaims {
    pending: BTreeMap<NodeId, PendingClaim>,
    rejected: u64,
}

#[derive(Debug)]
struct PendingClaim {
    record: EncodedRecord,
    /// The member that is asked, once the known address has been silent.
    witness: Option<NodeId>,
}

/// The response to a check with the id of its sender, or the reason why there is none.
pub(crate) type CheckResult = Result<(NodeId, PeerResponse), StreamFailure>;

impl AddressClaims {
    /// Checks an update about another member. If it moves a visible member, this starts a check of the known address.
    pub(super) fn screen_update(
        &mut self,
        now: Instant,
        table: &MemberTable,
        update: &MemberUpdate,
    ) -> Admission {
        let known = table.get(update.id());
        let known_generation = known.map_or(UNKNOWN_GENERATION, |member| member.record.generation);
        if update.generation() > max_successor(known_generation) {
            self.reject(table, update.id(), update.generation());
            return Admission::Withheld(None);
        }

        let Some(claim) = update.record() else { return Admission::Accepted };
        if is_foreign_loopback(table, claim) {
            debug!(node = ?table.local_id(), member = ?claim.id, addr = %claim.profile.addr, "loopback address ignored");
            return Admission::Withheld(None);
        }

        let Some(member) = known.filter(|member| member.state().is_visible()) else {
            return Admission::Accepted;
        };
        if claim.generation < known_generation || claim.has_same_endpoints(&member.record) {
            return Admission::Accepted;
        }

        Admission::Withheld(if claim.generation == known_generation {
            // A process does not move within a generation. If another one runs at this address, it starts a new generation when it
            // gets the notice.
            self.reject(table, claim.id, claim.generation);
            Some(Decision::NotifyOtherProcess(claim.id, claim.profile.addr))
        } else if was_claim_rejected(now, member) {
            self.reject(table, claim.id, claim.generation);
            None
        } else {
            self.start_check(table, member, claim)
        })
    }

    /// Returns the reason why a node may not join with this record. If a member has its id, this starts a check of the member's
    /// address, so that a further attempt succeeds if the member does not respond.
    pub(super) fn screen_join(
        &mut self,
        now: Instant,
        table: &MemberTable,
        claim: &EncodedRecord,
    ) -> Option<(JoinRejection, Option<Decision>)> {
        if is_foreign_loopback(table, claim) {
            return Some((JoinRejection::LoopbackAddr, None));
        }
        let member = table.visible(claim.id).filter(|member| member.addr() != claim.profile.addr)?;

        let is_local = claim.id == table.local_id();
        let rejection = JoinRejection::IdInUse {
            addr: member.addr(),
            generation: member.record.generation,
            confirmed: is_local || member.observations().claim_rejected_at.is_some(),
        };

        let needs_check = !is_local && !was_claim_rejected(now, member);
        Some((rejection, if needs_check { self.start_check(table, member, claim) } else { None }))
    }

    /// Requests the member's own record from its known address. The claim is merged if the member does not respond there any more.
    fn start_check(
        &mut self,
        table: &MemberTable,
        member: &Member,
        claim: &EncodedRecord,
    ) -> Option<Decision> {
        if let Some(pending) = self.pending.get_mut(&claim.id) {
            if claim.generation > pending.record.generation {
                pending.record = claim.clone();
            }
            return None;
        }
        // The next sync repeats the claim.
        if self.pending.len() >= ADDRESS_CHECKS_MAX {
            return None;
        }

        let known = member.addr();
        debug!(node = ?table.local_id(), member = ?claim.id, %known, claimed = %claim.profile.addr, "checking known address");
        self.pending.insert(claim.id, PendingClaim { record: claim.clone(), witness: None });
        Some(request_record(table, claim, known))
    }

    pub(super) fn cancel_check(&mut self, id: NodeId) {
        self.pending.remove(&id);
    }

    /// Accepts or rejects the waiting record of a member, or continues its check with a witness.
    pub(super) fn finish_check(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        result: CheckResult,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        let Some(PendingClaim { record: claim, witness }) = self.pending.remove(&id) else {
            return Vec::new();
        };
        let Some(member) = table.get(id) else { return Vec::new() };
        let is_newer = claim.generation > member.record.generation;
        let may_have_moved = is_newer && !was_heard_recently(now, member);

        if let Some(witness) = witness {
            let is_accepted = may_have_moved && is_confirmed(&claim, witness, &result);
            return Vec::from_iter(is_accepted.then(|| accept(claim)));
        }

        let mut decisions = vec![Decision::Observe(id, Observation::AddressChecked)];
        let is_gone = match &result {
            Ok((sender, _)) => *sender != id,
            Err(failure) => *failure == StreamFailure::Refused,
        };
        match result {
            Ok((_, PeerResponse::Page(page))) if !is_gone => {
                decisions.extend(self.accept_own_record(table, &claim, &page.updates));
            }
            _ if is_gone && is_newer => decisions.push(accept(claim)),
            Err(_) if may_have_moved => decisions.extend(self.ask_witness(table, claim, is_responsive, rng)),
            _ => debug!(node = ?table.local_id(), member = ?id, "claim dropped"),
        }
        decisions
    }

    /// Requests the member's record from a random other member. If that fails, the next sync repeats the claim.
    fn ask_witness(
        &mut self,
        table: &MemberTable,
        claim: EncodedRecord,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) -> Option<Decision> {
        let witness = table.random_peers(1, rng, |id| id != claim.id && is_responsive(id)).pop()?;
        debug!(node = ?table.local_id(), member = ?claim.id, ?witness, "known address is silent: asking a witness");

        let request = request_record(table, &claim, table.addr(witness)?);
        self.pending.insert(claim.id, PendingClaim { record: claim, witness: Some(witness) });
        Some(request)
    }

    /// Accepts the record that a member has sent of itself, and rejects the claim if it differs.
    fn accept_own_record(
        &mut self,
        table: &MemberTable,
        claim: &EncodedRecord,
        updates: &[MemberUpdate],
    ) -> Vec<Decision> {
        let mut records = updates.iter().filter_map(MemberUpdate::record);
        let Some(record) = records.find(|record| record.id == claim.id) else { return Vec::new() };

        let merge = Decision::Merge(MemberUpdate::Full(record.clone()), UpdateSource::Owner);
        if record.has_same_endpoints(claim) {
            return vec![merge];
        }

        warn!(
            node = ?table.local_id(),
            id = %claim.id,
            addr = %record.profile.addr,
            rejected_addr = %claim.profile.addr,
            rejected_rpc_addr = ?claim.profile.rpc_addr,
            "record rejected because the member still runs at its known address; another process uses the same node id, or a \
             node is faulty"
        );
        self.reject(table, claim.id, claim.generation);
        vec![merge, Decision::Observe(claim.id, Observation::ClaimRejected)]
    }

    fn reject(&mut self, table: &MemberTable, id: NodeId, generation: Generation) {
        self.rejected += 1;
        debug!(
            node = ?table.local_id(),
            member = ?id,
            generation = generation.0,
            "record rejected: the member responds at its known address, or the generation is out of range"
        );
    }

    pub(super) fn rejected(&self) -> u64 {
        self.rejected
    }
}

/// Requests the record that the node at `to` has for the member of a claim.
fn request_record(table: &MemberTable, claim: &EncodedRecord, to: SocketAddr) -> Decision {
    // The wrong hash makes the node send the bucket that contains the record.
    let mut bucket_hashes = Box::new(*table.bucket_hashes());
    bucket_hashes[claim.bucket()] ^= 1;

    let purpose = RequestPurpose::AddressCheck { member: claim.id };
    Decision::Check(Request { to, message: PeerRequest::Sync { bucket_hashes }, purpose })
}

fn accept(claim: EncodedRecord) -> Decision {
    Decision::Merge(MemberUpdate::Full(claim), UpdateSource::Gossip)
}

/// Returns whether the witness has responded, and has the process of the claim as its member.
fn is_confirmed(claim: &EncodedRecord, witness: NodeId, result: &CheckResult) -> bool {
    let Ok((sender, PeerResponse::Page(page))) = result else { return false };
    let is_same_process = |record: &EncodedRecord| {
        record.id == claim.id && record.generation >= claim.generation && record.has_same_endpoints(claim)
    };

    *sender == witness && page.updates.iter().filter_map(MemberUpdate::record).any(is_same_process)
}

fn was_heard_recently(now: Instant, member: &Member) -> bool {
    let heard_at = member.observations().last_heard_at;
    heard_at.is_some_and(|at| now.saturating_duration_since(at) < RECENTLY_HEARD_WITHIN)
}

/// Returns the highest generation that may replace `known`; see [`GENERATION_STEP_MAX`].
pub(super) fn max_successor(known: Generation) -> Generation {
    Generation(known.0.max(CLOCK_GENERATION_MAX).saturating_add(GENERATION_STEP_MAX))
}

/// Returns whether the member has recently responded at its known address although a record had moved it.
fn was_claim_rejected(now: Instant, member: &Member) -> bool {
    let rejected_at = member.observations().claim_rejected_at;
    rejected_at.is_some_and(|at| now.saturating_duration_since(at) < REJECTED_CLAIM_TTL)
}

/// Returns whether the record contains a loopback address, but this node uses another interface. On this host, the address leads
/// to another process.
fn is_foreign_loopback(table: &MemberTable, record: &EncodedRecord) -> bool {
    record.id != table.local_id()
        && record.profile.is_loopback()
        && !table.local_record().profile.is_loopback()
}
