//! Checks records that move a member to another gossip address, RPC address or server identity.
//!
//! Such a record is correct if the member's process ended and a new one started. It is wrong if two processes use the same id, or
//! if a faulty node announces the id of another one. This node therefore asks the known address first. If the member responds, it
//! accepts only the record that the member sends of itself.

use std::collections::BTreeMap;
use std::time::Instant;

use tracing::{debug, warn};

use super::encoded_record::EncodedRecord;
use super::limits::{
    ADDRESS_CHECKS_MAX, CLOCK_GENERATION_MAX, GENERATION_STEP_MAX, REJECTED_CLAIM_TTL, STREAM_PROBE_TIMEOUT,
};
use super::message::{JoinRejection, PeerRequest, PeerResponse};
use super::record::MemberUpdate;
use super::stream_requests::RequestPurpose;
use super::transition::UpdateSource;
use super::{Generation, Membership, NodeId, StreamFailure};

/// The records that wait for the response of a known address.
#[derive(Debug, Default)]
pub(super) struct AddressClaims {
    pending: BTreeMap<NodeId, EncodedRecord>,
    pub(super) rejected: u64,
}

/// Replaces the generation of an unknown member in [`max_successor`]. The member may have exceeded wrong generations before this
/// node joined. A process that starts with this id later reaches the limit in 64 steps of one second.
const UNKNOWN_GENERATION: Generation = Generation(CLOCK_GENERATION_MAX + 63 * GENERATION_STEP_MAX);

/// Returns the highest generation that may replace `known`; see [`GENERATION_STEP_MAX`].
pub(super) fn max_successor(known: Generation) -> Generation {
    Generation(known.0.max(CLOCK_GENERATION_MAX).saturating_add(GENERATION_STEP_MAX))
}

impl Membership {
    /// Returns whether a record must not be merged, or not yet. If it moves a visible member, this starts a check of the
    /// known address.
    pub(super) fn is_claim_held_back(&mut self, now: Instant, update: &MemberUpdate) -> bool {
        let known = self.table.get(update.id()).map(|member| &member.record);
        let known_generation = known.map_or(UNKNOWN_GENERATION, |record| record.generation);
        if update.generation() > max_successor(known_generation) {
            self.reject_claim(update);
            return true;
        }
        let MemberUpdate::Full(record) = update else { return false };
        if self.is_foreign_loopback(record) {
            debug!(node = ?self.local_id, member = ?record.id, addr = %record.profile.addr, "loopback address ignored");
            return true;
        }
        let Some(member) = self.table.get(record.id).filter(|member| member.state().is_visible()) else {
            return false;
        };
        if record.generation < member.record.generation || record.has_same_endpoints(&member.record) {
            return false;
        }
        if record.generation == member.record.generation {
            // A process does not move within a generation. If another one runs at this address, it starts a new generation when it
            // gets the notice.
            self.notify_other_process(now, record.id, record.profile.addr);
            self.reject_claim(update);
        } else if self.was_claim_rejected(now, record.id) {
            self.reject_claim(update);
        } else {
            self.check_known_address(now, record);
        }
        true
    }

    /// Returns whether the member has recently responded at its known address although a record had moved it.
    fn was_claim_rejected(&self, now: Instant, id: NodeId) -> bool {
        let rejected_at = self.table.get(id).and_then(|member| member.observations().claim_rejected_at);
        rejected_at.is_some_and(|at| now.saturating_duration_since(at) < REJECTED_CLAIM_TTL)
    }

    fn reject_claim(&mut self, update: &MemberUpdate) {
        self.address_claims.rejected += 1;
        debug!(
            node = ?self.local_id,
            member = ?update.id(),
            generation = update.generation().0,
            "record rejected: the member responds at its known address, or the generation is out of range"
        );
    }

    /// Requests the member's own record from its known address. The claim is merged if the member does not respond there any more.
    fn check_known_address(&mut self, now: Instant, claim: &EncodedRecord) {
        if let Some(pending) = self.address_claims.pending.get_mut(&claim.id) {
            if claim.generation > pending.generation {
                *pending = claim.clone();
            }
            return;
        }
        // The next sync repeats the claim.
        if self.address_claims.pending.len() >= ADDRESS_CHECKS_MAX {
            return;
        }
        let Some(known) = self.table.get(claim.id).map(|member| member.record.profile.addr) else { return };
        debug!(node = ?self.local_id, member = ?claim.id, %known, claimed = %claim.profile.addr, "checking known address");
        let purpose = RequestPurpose::AddressCheck { member: claim.id };
        // The wrong hash makes the member send the bucket that contains its record.
        let mut bucket_hashes = Box::new(*self.table.bucket_hashes());
        bucket_hashes[claim.bucket()] ^= 1;
        let request = PeerRequest::Sync { bucket_hashes };
        // If too many requests are pending, the next sync repeats the claim.
        if self.send_request(now, known, &request, STREAM_PROBE_TIMEOUT, purpose).is_some() {
            self.address_claims.pending.insert(claim.id, claim.clone());
        }
    }

    /// Merges or rejects the waiting record of a member after its known address has responded or failed. A response comes with the
    /// id of its sender.
    pub(super) fn finish_address_check(
        &mut self,
        now: Instant,
        id: NodeId,
        response: Result<(NodeId, PeerResponse), StreamFailure>,
    ) {
        let Some(claim) = self.address_claims.pending.remove(&id) else { return };
        let Some(member) = self.table.get_mut(id) else { return };
        member.observations_mut().claim_rejected_at = None;
        let is_newer = claim.generation > member.record.generation;
        match response {
            Ok((sender, PeerResponse::Page(page))) if sender == id => {
                self.merge_own_record(now, &claim, page.updates);
            }
            Ok((sender, _)) if sender != id && is_newer => {
                self.merge_checked_update(now, MemberUpdate::Full(claim), UpdateSource::Gossip);
            }
            Err(StreamFailure::Refused) if is_newer => {
                self.merge_checked_update(now, MemberUpdate::Full(claim), UpdateSource::Gossip);
            }
            // The process may be paused. The next sync repeats the claim, which is accepted after the member has failed.
            _ => debug!(node = ?self.local_id, member = ?id, "claim dropped"),
        }
    }

    /// Merges the record that a member has sent of itself, and rejects the claim if it differs.
    fn merge_own_record(&mut self, now: Instant, claim: &EncodedRecord, updates: Vec<MemberUpdate>) {
        let is_own =
            |update: &MemberUpdate| matches!(update, MemberUpdate::Full(record) if record.id == claim.id);
        let Some(MemberUpdate::Full(record)) = updates.into_iter().find(is_own) else { return };
        let is_rejected = !record.has_same_endpoints(claim);
        if is_rejected {
            warn!(
                node = ?self.local_id,
                id = %claim.id,
                addr = %record.profile.addr,
                rejected_addr = %claim.profile.addr,
                rejected_rpc_addr = ?claim.profile.rpc_addr,
                "record rejected because the member still runs at its known address; another process uses the same node id, or a \
                 node is faulty"
            );
            self.reject_claim(&MemberUpdate::Full(claim.clone()));
        }
        self.merge_checked_update(now, MemberUpdate::Full(record), UpdateSource::Owner);
        if let Some(member) = self.table.get_mut(claim.id).filter(|_| is_rejected) {
            member.observations_mut().claim_rejected_at = Some(now);
        }
    }

    /// Returns the reason why a node may not join with this record. If a member has its id, this starts a check of the member's
    /// address, so that a further attempt succeeds if the member does not respond.
    pub(super) fn join_rejection(&mut self, now: Instant, update: &MemberUpdate) -> Option<JoinRejection> {
        let MemberUpdate::Full(record) = update else { return None };
        if self.is_foreign_loopback(record) {
            return Some(JoinRejection::LoopbackAddr);
        }
        let member = self.table.get(record.id).filter(|member| member.state().is_visible())?;
        let (addr, generation) = (member.record.profile.addr, member.record.generation);
        if addr == record.profile.addr {
            return None;
        }
        let is_local = record.id == self.local_id;
        let confirmed = is_local || member.observations().claim_rejected_at.is_some();
        if !is_local && !self.was_claim_rejected(now, record.id) {
            self.check_known_address(now, record);
        }
        Some(JoinRejection::IdInUse { addr, generation, confirmed })
    }

    /// Returns whether the record contains a loopback address, but this node uses another interface. On this host, the address
    /// leads to another process.
    fn is_foreign_loopback(&self, record: &EncodedRecord) -> bool {
        let local_addr = self.table.local_record().profile.addr;
        record.id != self.local_id && record.profile.is_loopback() && !super::record::is_loopback(local_addr)
    }

    /// Returns how many records were rejected because the member responds at its known address, or because its generation is out
    /// of range.
    pub fn claims_rejected(&self) -> u64 {
        self.address_claims.rejected
    }
}
