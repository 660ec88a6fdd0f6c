//! The member table: the records of all known members, and what this node has observed about them.
//!
//! * `record` has the replicated fields and the rules for merging them, with `tags` and `suspicion_reports`.
//! * `member` adds the facts that only this node knows. `tombstones` remain after a member is removed.
//! * `rings` and `shuffled_peers` are orders of the members, from which the other parts select peers.
//! * Each change of a record returns a `transition`, and `events` translates it for the application.

mod encoded_record;
mod events;
mod member;
mod record;
mod replay_window;
mod rings;
mod shuffled_peers;
mod suspicion_reports;
mod tags;
#[cfg(test)]
mod tests;
mod tombstones;
mod transition;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::{debug, trace};

use super::limits::{FAILED_RETENTION, LEFT_RETENTION, MEMBERS_MAX};
use super::message::{BUCKET_COUNT, bucket_of};
use crate::base::{DEPARTED_MEMBERS_MAX, Generation, Incarnation, NodeId, NodeState};

use record::RecordChanges;
use shuffled_peers::ShuffledPeers;
use tombstones::Tombstones;
use transition::MemberSnapshot;

#[cfg_attr(
    not(feature = "__internals"),
    expect(unreachable_pub, reason = "public for the simulator only")
)]
pub use encoded_record::RecordPool;
pub use tags::TagError;

pub(crate) use encoded_record::EncodedRecord;
pub(crate) use events::events_of;
pub(crate) use member::{Member, Observation, Recipient};
pub(crate) use record::{MemberRecord, MemberStatus, MemberUpdate, NodeProfile, is_loopback};
pub(crate) use rings::{ObserverRings, RingTruncated, SuccessorState};
pub(crate) use suspicion_reports::{SuspicionReport, SuspicionReports};
pub(crate) use tags::{Tags, check_label, tags_bytes};
pub(crate) use transition::{Transition, UpdateSource};

/// The maximum number of members that [`MemberTable::next_peer`] examines.
const NEXT_PEER_ATTEMPTS: usize = 8;

/// All known members, with the peer list, rings and hashes derived from them.
///
/// Invariant: `live_peers` contains the visible members except this node, `rings` the nearest of those that have not
/// left, and `bucket_hashes` the XOR of the members' hashes.
#[derive(Debug)]
pub(crate) struct MemberTable {
    local_id: NodeId,
    /// A copy of this node's record, which is also in `members`: every outgoing message starts with its data.
    local_record: EncodedRecord,
    members: BTreeMap<NodeId, Member>,
    /// The records that the nodes of this process share, if there are several.
    pool: Option<RecordPool>,
    live_peers: ShuffledPeers,
    rings: ObserverRings,
    bucket_hashes: Box<[u64; BUCKET_COUNT]>,
    /// The XOR of all bucket hashes. It is part of every message.
    root_hash: u64,
    tombstones: Tombstones,
    /// Failed and left members, oldest first.
    departed: VecDeque<NodeId>,
    /// Records of new members that were rejected because the table is full.
    records_rejected_by_limit: u64,
    /// Records that were rejected because they are not newer than the tombstone of a removed member.
    records_rejected_by_tombstone: u64,
}

// Queries.
impl MemberTable {
    /// Creates a table that contains only this node.
    pub(crate) fn new(record: MemberRecord, pool: Option<RecordPool>) -> Self {
        let local_record = intern_record(pool.as_ref(), record.into());
        let mut table = Self {
            local_id: local_record.id,
            local_record: local_record.clone(),
            members: BTreeMap::new(),
            pool,
            live_peers: ShuffledPeers::default(),
            rings: ObserverRings::new(local_record.id),
            bucket_hashes: Box::new([0; BUCKET_COUNT]),
            root_hash: 0,
            tombstones: Tombstones::default(),
            departed: VecDeque::new(),
            records_rejected_by_limit: 0,
            records_rejected_by_tombstone: 0,
        };
        table.insert_member(Member::new(local_record, None), &mut Rng::with_seed(0));
        table
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Returns a member if it is alive or suspect.
    pub(crate) fn visible(&self, id: NodeId) -> Option<&Member> {
        self.get(id).filter(|member| member.state().is_visible())
    }

    pub(crate) fn local_id(&self) -> NodeId {
        self.local_id
    }

    pub(crate) fn local_record(&self) -> &EncodedRecord {
        &self.local_record
    }

    /// Returns a member's record if its encoding equals `bytes`, so that a known record need not be decoded.
    pub(crate) fn lookup_encoded(&self, id: NodeId, bytes: &[u8]) -> Option<EncodedRecord> {
        let find_in_table = || {
            let record = self.members.get(&id).map(|member| &member.record);
            record.filter(|record| record.as_bytes() == bytes).cloned()
        };
        match &self.pool {
            // The shared pool is more likely to be in the processor's cache than this node's own table.
            Some(pool) => pool.find(id, bytes).or_else(find_in_table),
            None => find_in_table(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> + '_ {
        self.members.iter().map(|(&id, member)| (id, member))
    }

    /// Returns the records of the visible members, including this node, ordered by id.
    pub(crate) fn visible_records(&self) -> impl Iterator<Item = &MemberRecord> {
        self.members.values().filter(|member| member.state().is_visible()).map(|member| &*member.record)
    }

    pub(crate) fn addr(&self, id: NodeId) -> Option<SocketAddr> {
        self.get(id).map(Member::addr)
    }

    pub(crate) fn state(&self, id: NodeId) -> Option<NodeState> {
        self.members.get(&id).map(Member::state)
    }

    pub(crate) fn is_visible(&self, id: NodeId) -> bool {
        self.visible(id).is_some()
    }

    pub(crate) fn is_alive(&self, id: NodeId) -> bool {
        self.state(id) == Some(NodeState::Alive)
    }

    /// Returns whether this node has already reported the member's current incarnation as suspect.
    pub(crate) fn is_suspected_locally(&self, id: NodeId) -> bool {
        self.get(id)
            .is_some_and(|member| member.record.status.suspicion_reports.has_report_from(self.local_id))
    }

    pub(crate) fn last_notified_at(&self, id: NodeId, recipient: Recipient) -> Option<Instant> {
        match recipient {
            Recipient::Member => self.get(id)?.observations().last_notified_at,
            Recipient::OtherProcess => self.get(id)?.observations().other_process_notified_at,
            Recipient::Removed => self.tombstones.last_notified_at(id),
        }
    }

    /// Returns the last known version of a removed member.
    pub(crate) fn tombstone_version(&self, id: NodeId) -> Option<(Generation, Incarnation)> {
        self.tombstones.version(id)
    }

    /// Returns whether a node is a member in any state, or was one.
    pub(crate) fn has_met(&self, id: NodeId) -> bool {
        self.get(id).is_some() || self.tombstone_version(id).is_some()
    }

    /// Returns the number of visible members, including this node.
    pub(crate) fn live_count(&self) -> usize {
        self.live_peers.len() + 1
    }

    pub(crate) fn root_hash(&self) -> u64 {
        self.root_hash
    }

    pub(crate) fn bucket_hashes(&self) -> &[u64; BUCKET_COUNT] {
        &self.bucket_hashes
    }

    pub(crate) fn records_rejected_by_limit(&self) -> u64 {
        self.records_rejected_by_limit
    }

    pub(crate) fn records_rejected_by_tombstone(&self) -> u64 {
        self.records_rejected_by_tombstone
    }
}

// The selection of peers.
impl MemberTable {
    /// Returns the visible members except this node.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.live_peers.iter()
    }

    /// Returns up to `count` random peers that `eligible` accepts.
    pub(crate) fn random_peers(
        &self,
        count: usize,
        rng: &mut Rng,
        eligible: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        self.live_peers.sample(count, &mut rng.fork(), eligible)
    }

    /// Continues the round that visits every peer, up to the next one that `eligible` accepts.
    pub(crate) fn next_peer(&mut self, rng: &mut Rng, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let attempts = self.live_peers.len().min(NEXT_PEER_ATTEMPTS);
        std::iter::from_fn(|| self.live_peers.next_peer(rng)).take(attempts).find(|&id| eligible(id))
    }

    pub(crate) fn rings(&self) -> &ObserverRings {
        &self.rings
    }

    /// Extends the rings after a [`RingTruncated`] error.
    pub(crate) fn grow_rings(&mut self) {
        self.rings.grow(ring_members(&self.members));
    }

    /// Returns the members that monitor this node, assuming that they have the same view of the cluster.
    pub(crate) fn observers(&self) -> BTreeSet<NodeId> {
        self.rings.predecessors(ring_members(&self.members))
    }
}

// Changes.
impl MemberTable {
    pub(crate) fn observe(&mut self, now: Instant, id: NodeId, observation: Observation) {
        if observation == Observation::Notified(Recipient::Removed) {
            self.tombstones.record_notice(now, id);
        } else if let Some(member) = self.members.get_mut(&id) {
            member.observe(now, observation);
        }
    }

    pub(crate) fn observe_all(&mut self, now: Instant, observations: Vec<(NodeId, Observation)>) {
        observations.into_iter().for_each(|(id, observation)| self.observe(now, id, observation));
    }

    /// Records the sequence number of a received datagram. Returns `false` if it was received before or is too old to tell.
    ///
    /// Accepts datagrams of a process that is unknown or newer than its record. Such a datagram is not trusted as a report
    /// about the current state of the cluster, and its record usually follows within a second.
    pub(crate) fn accept_sequence(&mut self, id: NodeId, generation: Generation, sequence: u64) -> bool {
        let member = self.members.get_mut(&id).filter(|member| member.record.generation == generation);
        member.is_none_or(|member| member.observations_mut().replay_window.accept(sequence))
    }

    /// Merges an update. Returns `None` if it changes nothing.
    pub(crate) fn apply_update(
        &mut self,
        now: Instant,
        update: &MemberUpdate,
        rng: &mut Rng,
    ) -> Option<Transition> {
        let id = update.id();
        let Some(member) = self.members.get_mut(&id) else { return self.insert(now, update, rng) };
        let (record, change) = member.record.merged(update)?;

        let previous = MemberSnapshot::from(&*member);
        let previous_hash = member.replace_record(intern_record(self.pool.as_ref(), record), change);
        if member.state() != previous.state || change.generation {
            member.state_changed_at = Some(now);
        }

        self.finish_change(previous, previous_hash, change, rng)
    }

    fn insert(&mut self, now: Instant, update: &MemberUpdate, rng: &mut Rng) -> Option<Transition> {
        let MemberUpdate::Full(record) = update else {
            trace!(node = ?self.local_id, member = ?update.id(), "update ignored: no record of the member");
            return None;
        };
        if self.tombstones.is_stale(record) {
            self.records_rejected_by_tombstone += 1;
            debug!(
                node = ?self.local_id,
                member = ?record.id,
                generation = record.generation.0,
                incarnation = record.status.incarnation.0,
                "record rejected: not newer than the tombstone of the member"
            );
            return None;
        }

        if self.members.len() >= MEMBERS_MAX {
            self.forget_oldest_departed();
        }
        if self.members.len() >= MEMBERS_MAX {
            self.records_rejected_by_limit += 1;
            debug!(
                node = ?self.local_id,
                member = ?record.id,
                limit = MEMBERS_MAX,
                "record rejected: the member table is full"
            );
            return None;
        }

        self.tombstones.remove(record.id);
        let member = Member::new(intern_record(self.pool.as_ref(), record.clone()), Some(now));
        let current = MemberSnapshot::from(&member);
        self.insert_member(member, rng);
        Some(Transition { previous: None, current, change: RecordChanges::ALL })
    }

    fn insert_member(&mut self, member: Member, rng: &mut Rng) {
        let (id, hash, state) = (member.record.id, member.sync_hash(), member.state());
        self.members.insert(id, member);
        self.update_hashes(id, (None, hash));
        self.update_memberships(id, None, state, rng);
    }

    /// Marks a suspect as failed. If no second observer has confirmed it, other nodes still see a suspect.
    pub(crate) fn mark_failed(&mut self, now: Instant, id: NodeId, rng: &mut Rng) -> Option<Transition> {
        let member = self.members.get_mut(&id).filter(|member| member.state() == NodeState::Suspect)?;
        let confirmed = member.record.status.suspicion_reports.len() >= 2;
        debug!(node = ?self.local_id, member = ?id, confirmed, "marking suspect as failed");

        let previous = MemberSnapshot::from(&*member);
        let change = RecordChanges { status: true, ..RecordChanges::default() };
        let mut record = MemberRecord::clone(&member.record);
        record.status.state = NodeState::Failed;
        let previous_hash = member.replace_record(intern_record(self.pool.as_ref(), record.into()), change);
        if !confirmed {
            member.observations_mut().locally_failed = true;
        }
        member.state_changed_at = Some(now);

        self.finish_change(previous, previous_hash, change, rng)
    }

    /// Updates everything that is derived from a member after its record changed.
    fn finish_change(
        &mut self,
        previous: MemberSnapshot,
        previous_hash: Option<u64>,
        change: RecordChanges,
        rng: &mut Rng,
    ) -> Option<Transition> {
        let id = previous.record.id;
        let member = self.members.get(&id)?;
        let current = MemberSnapshot::from(member);

        self.update_hashes(id, (previous_hash, member.sync_hash()));
        self.update_memberships(id, Some(previous.state), current.state, rng);
        if id == self.local_id {
            self.local_record = current.record.clone();
        }
        Some(Transition { previous: Some(previous), current, change })
    }

    /// Adds the member to the rings and peer lists of its new state, and removes it from the others.
    fn update_memberships(
        &mut self,
        id: NodeId,
        previous: Option<NodeState>,
        current: NodeState,
        rng: &mut Rng,
    ) {
        match (previous.is_some_and(belongs_in_rings), belongs_in_rings(current)) {
            (false, true) => self.rings.insert(id),
            (true, false) => self.rings.remove(id),
            _ => {}
        }
        if id == self.local_id {
            return;
        }
        match (previous.map(NodeState::is_visible), current.is_visible()) {
            (None, true) => self.live_peers.insert(id, rng),
            (Some(false), true) => {
                self.departed.retain(|&other| other != id);
                self.live_peers.insert(id, rng);
            }
            (Some(true), false) => {
                self.live_peers.remove(id);
                self.departed.push_back(id);
            }
            (None, false) => self.departed.push_back(id),
            (Some(true), true) | (Some(false), false) => {}
        }
    }

    fn update_hashes(&mut self, id: NodeId, (old, new): (Option<u64>, Option<u64>)) {
        let difference = old.unwrap_or(0) ^ new.unwrap_or(0);
        self.bucket_hashes[bucket_of(id)] ^= difference;
        self.root_hash ^= difference;
    }

    /// Removes members that failed or left long ago, and keeps their versions as tombstones.
    pub(crate) fn sweep(&mut self, now: Instant) {
        let is_expired = |member: &Member| {
            let age =
                member.state_changed_at.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
            match member.state() {
                NodeState::Failed => age >= FAILED_RETENTION,
                NodeState::Left => age >= LEFT_RETENTION,
                NodeState::Alive | NodeState::Suspect => false,
            }
        };
        let (expired, retained): (Vec<_>, Vec<_>) =
            self.departed.iter().copied().partition(|id| self.members.get(id).is_some_and(is_expired));
        self.departed = retained.into();
        expired.into_iter().for_each(|id| self.forget(id));
        // A process in a crash loop that starts with a new id each time must not fill the table.
        while self.departed.len() > DEPARTED_MEMBERS_MAX {
            self.forget_oldest_departed();
        }
    }

    fn forget_oldest_departed(&mut self) {
        if let Some(id) = self.departed.pop_front() {
            self.forget(id);
        }
    }

    /// Replaces a member by a tombstone. The caller has already removed it from `departed`.
    fn forget(&mut self, id: NodeId) {
        if let Some(member) = self.members.remove(&id) {
            self.update_hashes(id, (member.sync_hash(), None));
            self.rings.remove(id);
            self.tombstones.add(&member.record);
        }
    }
}

/// Shares the record with the other nodes of this process if there is a pool.
fn intern_record(pool: Option<&RecordPool>, record: EncodedRecord) -> EncodedRecord {
    match pool {
        Some(pool) => pool.intern(record),
        None => record,
    }
}

/// Returns whether members in this state are monitored. Failed members still are, to detect when they respond again.
fn belongs_in_rings(state: NodeState) -> bool {
    state != NodeState::Left
}

fn ring_members(members: &BTreeMap<NodeId, Member>) -> impl Iterator<Item = NodeId> + Clone + '_ {
    members.iter().filter(|(_, member)| belongs_in_rings(member.state())).map(|(&id, _)| id)
}
