//! The table of all known members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::{debug, trace};

use super::{
    encoded_record::{EncodedRecord, RecordPool},
    limits::{FAILED_RETENTION, LEFT_RETENTION, MEMBERS_MAX},
    member::Member,
    message::{BUCKET_COUNT, bucket_of},
    record::{MemberRecord, MemberUpdate, RecordChanges},
};
use crate::base::DEPARTED_MEMBERS_MAX;

use super::rings::ObserverRings;
use super::shuffled_peers::ShuffledPeers;
use super::tombstones::Tombstones;
use super::{Generation, Incarnation, Node, NodeId, NodeState};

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
    pub(crate) live_peers: ShuffledPeers,
    pub(crate) rings: ObserverRings,
    bucket_hashes: Box<[u64; BUCKET_COUNT]>,
    /// The XOR of all bucket hashes. It is part of every message.
    root_hash: u64,
    tombstones: Tombstones,
    /// Failed and left members, oldest first.
    departed: VecDeque<NodeId>,
    /// Records of new members that were rejected because the table is full.
    pub(crate) records_rejected_by_limit: u64,
    /// Records that were rejected because they are not newer than the tombstone of a removed member.
    pub(crate) records_rejected_by_tombstone: u64,
}

/// A change of a member, with its previous data.
#[derive(Clone, Debug)]
pub(crate) struct Transition {
    pub(crate) id: NodeId,
    pub(crate) change: RecordChanges,
    pub(crate) previous: Option<PreviousMember>,
}

/// The data of a member before a change.
#[derive(Clone, Debug)]
pub(crate) struct PreviousMember {
    pub(crate) state: NodeState,
    pub(crate) node: Node,
    /// This node had suspected the member.
    pub(crate) suspected_locally: bool,
    /// This node had evidence that the process was gone.
    pub(crate) confirmed_dead_locally: bool,
}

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

    /// Returns a member to update its local observations. Its record changes only through
    /// [`apply_update`](Self::apply_update) and [`mark_failed`](Self::mark_failed).
    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Member> {
        self.members.get_mut(&id)
    }

    /// Returns all members to update their local observations, like [`get_mut`](Self::get_mut).
    pub(crate) fn members_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.values_mut()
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

    pub(crate) fn state(&self, id: NodeId) -> Option<NodeState> {
        self.members.get(&id).map(Member::state)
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

    /// Extends the rings after a [`RingTruncated`](super::rings::RingTruncated) error.
    pub(crate) fn grow_rings(&mut self) {
        self.rings.grow(ring_members(&self.members));
    }

    /// Returns the members that monitor this node, assuming that they have the same view of the cluster.
    pub(crate) fn observers(&self) -> BTreeSet<NodeId> {
        self.rings.predecessors(ring_members(&self.members))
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
        let (record, change) = merge_update(&member.record, update)?;
        let previous = PreviousMember::from_member(member, self.local_id);
        let previous_hash = member.replace_record(intern_record(self.pool.as_ref(), record), change);
        if member.state() != previous.state || change.generation {
            member.state_changed_at = Some(now);
        }
        let hashes = (previous_hash, member.sync_hash());
        self.update_derived(id, hashes, previous.state, rng);
        Some(Transition { id, change, previous: Some(previous) })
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
        let record = intern_record(self.pool.as_ref(), record.clone());
        let id = record.id;
        self.insert_member(Member::new(record, Some(now)), rng);
        let change = RecordChanges { generation: true, status: true, tags: true };
        Some(Transition { id, change, previous: None })
    }

    fn insert_member(&mut self, member: Member, rng: &mut Rng) {
        let (id, hash, state) = (member.record.id, member.sync_hash(), member.state());
        self.members.insert(id, member);
        self.update_hashes(id, (None, hash));
        self.update_memberships(id, None, state, rng);
    }

    /// Marks a suspect as failed. If `alone`, no second observer confirmed it: other nodes still see a suspect.
    pub(crate) fn mark_failed(
        &mut self,
        now: Instant,
        id: NodeId,
        alone: bool,
        rng: &mut Rng,
    ) -> Option<Transition> {
        let member = self.members.get_mut(&id).filter(|member| member.state() == NodeState::Suspect)?;
        let previous = PreviousMember::from_member(member, self.local_id);
        let change = RecordChanges { status: true, ..RecordChanges::default() };
        let mut record = MemberRecord::clone(&member.record);
        record.status.state = NodeState::Failed;
        let previous_hash = member.replace_record(intern_record(self.pool.as_ref(), record.into()), change);
        if alone {
            member.observations_mut().locally_failed = true;
        }
        member.state_changed_at = Some(now);
        let hashes = (previous_hash, member.sync_hash());
        self.update_derived(id, hashes, previous.state, rng);
        Some(Transition { id, change, previous: Some(previous) })
    }

    /// Updates everything that is derived from a member after its record changed.
    fn update_derived(
        &mut self,
        id: NodeId,
        hashes: (Option<u64>, Option<u64>),
        previous: NodeState,
        rng: &mut Rng,
    ) {
        let Some(member) = self.members.get(&id) else { return };
        let current = member.state();
        if id == self.local_id {
            self.local_record = member.record.clone();
        }
        self.update_hashes(id, hashes);
        self.update_memberships(id, Some(previous), current, rng);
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

    /// Returns the version to send to a removed member that still uses an old one; see [`Tombstones::notice_for`].
    pub(crate) fn tombstone_notice(
        &mut self,
        now: Instant,
        id: NodeId,
        version: (Generation, Incarnation),
    ) -> Option<(Generation, Incarnation)> {
        self.tombstones.notice_for(now, id, version)
    }

    /// Returns the last known version of a removed member.
    pub(crate) fn tombstone_version(&self, id: NodeId) -> Option<(Generation, Incarnation)> {
        self.tombstones.version(id)
    }
}

/// Returns the merged record, or `None` if the update changes nothing.
fn merge_update(current: &EncodedRecord, update: &MemberUpdate) -> Option<(EncodedRecord, RecordChanges)> {
    match update {
        MemberUpdate::Full(other) if current == other => None,
        MemberUpdate::Full(other) if other.generation > current.generation => {
            Some((other.clone(), RecordChanges { generation: true, status: true, tags: true }))
        }
        MemberUpdate::Full(other) => {
            let mut record = MemberRecord::clone(current);
            let change = record.merge(other);
            change.any().then(|| (record.into(), change))
        }
        // A status is useless without the profile of the same generation. A sync transfers both.
        MemberUpdate::StatusOnly { generation, .. } if *generation != current.generation => None,
        MemberUpdate::StatusOnly { status, .. } => {
            let mut merged = current.status.clone();
            let change = RecordChanges { status: merged.merge(status), ..RecordChanges::default() };
            let record = || MemberRecord { status: merged, ..MemberRecord::clone(current) };
            change.any().then(|| (record().into(), change))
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

impl PreviousMember {
    fn from_member(member: &Member, local_id: NodeId) -> Self {
        let reports = &member.record.status.suspicion_reports;
        Self {
            state: member.state(),
            node: member.record.to_node(),
            suspected_locally: reports.has_report_from(local_id),
            confirmed_dead_locally: reports
                .iter()
                .any(|report| report.reporter == local_id && report.confirmed_dead),
        }
    }
}

/// Returns whether members in this state are monitored. Failed members still are, to detect when they respond again.
fn belongs_in_rings(state: NodeState) -> bool {
    state != NodeState::Left
}

fn ring_members(members: &BTreeMap<NodeId, Member>) -> impl Iterator<Item = NodeId> + Clone + '_ {
    members.iter().filter(|(_, member)| belongs_in_rings(member.state())).map(|(&id, _)| id)
}

#[cfg(test)]
pub(crate) mod tests;
