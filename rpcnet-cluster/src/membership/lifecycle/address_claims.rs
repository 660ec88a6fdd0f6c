//! Checks records that move a member to another gossip address, RPC address or server identity.
//!
//! Such a record is correct if the member's process ended and a new one started. It is wrong if two processes use the same id, or
//! if a faulty node announces the id of another one. This node therefore asks the known address first. If the member responds, it
//! accepts only the record that the member sends of itself.
//!
//! A member thus keeps its address while it responds there. Otherwise two processes with copies of one state file would replace
//! each other once per second, and a faulty node could take the address of another one.

use std::collections::BTreeMap;
use std::time::Instant;

use tracing::{debug, warn};

use super::{Admission, Decision};
use crate::base::{Generation, NodeId};
use crate::membership::StreamFailure;
use crate::membership::limits::{
    ADDRESS_CHECKS_MAX, CLOCK_GENERATION_MAX, GENERATION_STEP_MAX, REJECTED_CLAIM_TTL,
};
use crate::membership::message::{JoinRejection, PeerRequest, PeerResponse, Request, RequestPurpose};
use crate::membership::table::{EncodedRecord, Member, MemberTable, MemberUpdate, Observation, UpdateSource};

/// Replaces the generation of an unknown member in [`max_successor`]. The member may have exceeded wrong generations before this
/// node joined. A process that starts with this id later reaches the limit in 64 steps of one second.
const UNKNOWN_GENERATION: Generation = Generation(CLOCK_GENERATION_MAX + 63 * GENERATION_STEP_MAX);

/// The records that wait for the response of a known address.
#[derive(Debug, Default)]
pub(super) struct AddressClaims {
    pending: BTreeMap<NodeId, EncodedRecord>,
    rejected: u64,
}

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
            if claim.generation > pending.generation {
                *pending = claim.clone();
            }
            return None;
        }
        // The next sync repeats the claim.
        if self.pending.len() >= ADDRESS_CHECKS_MAX {
            return None;
        }

        let known = member.addr();
        debug!(node = ?table.local_id(), member = ?claim.id, %known, claimed = %claim.profile.addr, "checking known address");
        self.pending.insert(claim.id, claim.clone());

        // The wrong hash makes the member send the bucket that contains its record.
        let mut bucket_hashes = Box::new(*table.bucket_hashes());
        bucket_hashes[claim.bucket()] ^= 1;
        let purpose = RequestPurpose::AddressCheck { member: claim.id };
        Some(Decision::Check(Request { to: known, message: PeerRequest::Sync { bucket_hashes }, purpose }))
    }

    pub(super) fn cancel_check(&mut self, id: NodeId) {
        self.pending.remove(&id);
    }

    /// Accepts or rejects the waiting record of a member after its known address has responded or failed.
    pub(super) fn finish_check(
        &mut self,
        table: &MemberTable,
        id: NodeId,
        result: Result<(NodeId, PeerResponse), StreamFailure>,
    ) -> Vec<Decision> {
        let Some(claim) = self.pending.remove(&id) else { return Vec::new() };
        let Some(member) = table.get(id) else { return Vec::new() };
        let mut decisions = vec![Decision::Observe(id, Observation::AddressChecked)];

        let is_gone = match &result {
            Ok((sender, _)) => *sender != id,
            Err(failure) => *failure == StreamFailure::Refused,
        };
        match result {
            Ok((_, PeerResponse::Page(page))) if !is_gone => {
                decisions.extend(self.accept_own_record(table, &claim, &page.updates));
            }
            _ if is_gone && claim.generation > member.record.generation => {
                decisions.push(Decision::Merge(MemberUpdate::Full(claim), UpdateSource::Gossip));
            }
            // The process may be paused. The next sync repeats the claim, which is accepted after the member has failed.
            _ => debug!(node = ?table.local_id(), member = ?id, "claim dropped"),
        }
        decisions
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
