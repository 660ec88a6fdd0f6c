//! Anti-entropy: finds and transfers records that gossip did not deliver.
//!
//! ```text
//!   root hash in every message ─ differs for 1 s ─▶ request with 256 bucket hashes ─▶ page with the differing buckets
//!                                                                    push of records that the peer lacks ◀─┘
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use tracing::trace;

use super::limits::{
    DIFFERING_PEERS_MAX, STREAM_BYTES_MAX, STREAM_SYNC_TIMEOUT, STREAM_UPDATES_MAX, SYNC_DELAY,
    SYNC_INTERVAL_MIN,
};
use super::message::{BUCKET_COUNT, Envelope, PeerRequest, RecordPage};
use super::record::MemberUpdate;
use super::stream_requests::RequestPurpose;
use super::{Membership, NodeId};

/// Bytes of a message that are reserved for the envelope and length fields.
const PAGE_OVERHEAD_BYTES: usize = 1_024;

/// The peers with a different root hash, and the state of the current sync.
#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    differing_peers: BTreeMap<NodeId, DifferingPeer>,
    in_flight: bool,
    not_before: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct DifferingPeer {
    /// When to start a sync if the hash still differs.
    sync_at: Instant,
    addr: SocketAddr,
}

impl AntiEntropy {
    /// Records whether the root hash of a peer equals that of this node.
    pub(super) fn record_root_comparison(
        &mut self,
        now: Instant,
        peer: NodeId,
        addr: SocketAddr,
        equal: bool,
    ) {
        if equal {
            self.differing_peers.remove(&peer);
        } else if self.differing_peers.len() < DIFFERING_PEERS_MAX || self.differing_peers.contains_key(&peer)
        {
            self.differing_peers.entry(peer).or_insert(DifferingPeer { sync_at: now + SYNC_DELAY, addr });
        }
    }

    /// Schedules a sync with a peer without the usual delay.
    pub(super) fn schedule_now(&mut self, now: Instant, peer: NodeId, addr: SocketAddr, differs: bool) {
        if differs && self.differing_peers.len() < DIFFERING_PEERS_MAX {
            self.differing_peers.insert(peer, DifferingPeer { sync_at: now, addr });
        }
    }

    pub(super) fn handle_failure(&mut self, now: Instant, peer: NodeId) {
        self.differing_peers.remove(&peer);
        self.finish_sync(now);
    }

    fn finish_sync(&mut self, now: Instant) {
        self.in_flight = false;
        self.not_before = Some(now + SYNC_INTERVAL_MIN);
    }

    /// Returns whether a sync is running or overdue.
    pub(super) fn is_syncing(&self, now: Instant) -> bool {
        self.in_flight || self.differing_peers.values().any(|differing| differing.sync_at <= now)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.in_flight {
            return None;
        }
        let due = self.differing_peers.values().map(|differing| differing.sync_at).min()?;
        Some(self.not_before.map_or(due, |at| at.max(due)))
    }
}

impl Membership {
    pub(super) fn sync_if_due(&mut self, now: Instant) {
        if self.anti_entropy.next_timeout().is_none_or(|at| at > now) {
            return;
        }
        let due = self.anti_entropy.differing_peers.iter().filter(|(_, differing)| differing.sync_at <= now);
        let due: Vec<_> = due.map(|(&peer, differing)| (peer, differing.addr)).collect();
        // A random peer, so that many nodes do not choose the same one.
        let Some((peer, to)) = self.rng.choice(due) else { return };
        trace!(node = ?self.local_id, ?peer, "starting anti-entropy sync");
        self.anti_entropy.differing_peers.remove(&peer);
        let request = PeerRequest::Sync { bucket_hashes: Box::new(*self.table.bucket_hashes()) };
        let purpose = RequestPurpose::Sync { peer, to };
        self.anti_entropy.in_flight =
            self.send_request(now, to, &request, STREAM_SYNC_TIMEOUT, purpose).is_some();
    }

    /// Returns the records of the buckets whose hashes differ from `theirs`, as many complete buckets as fit into a
    /// message.
    pub(super) fn build_page(&mut self, peer_hashes: &[u64; BUCKET_COUNT]) -> RecordPage {
        let local_hashes = self.table.bucket_hashes();
        let mut records: Vec<Vec<MemberUpdate>> = vec![Vec::new(); BUCKET_COUNT];
        let mut bytes = [0; BUCKET_COUNT];
        for (_, member) in self.table.iter() {
            let bucket = member.record.bucket();
            if local_hashes[bucket] != peer_hashes[bucket] {
                bytes[bucket] += member.record.as_bytes().len() + 2;
                records[bucket].push(MemberUpdate::Full(member.record.clone()));
            }
        }
        let mut page = RecordPage { covered_buckets: [0; BUCKET_COUNT / 8], updates: Vec::new() };
        let mut remaining_bytes = STREAM_BYTES_MAX - PAGE_OVERHEAD_BYTES;
        // The random start gives each bucket a chance to be included if not all fit.
        let start = self.rng.usize(..BUCKET_COUNT);
        for bucket in (0..BUCKET_COUNT).map(|offset| (start + offset) % BUCKET_COUNT) {
            let fits = bytes[bucket] <= remaining_bytes
                && page.updates.len() + records[bucket].len() <= STREAM_UPDATES_MAX;
            if local_hashes[bucket] != peer_hashes[bucket] && fits {
                remaining_bytes -= bytes[bucket];
                page.add_bucket(bucket);
                page.updates.append(&mut records[bucket]);
            }
        }
        page
    }

    /// Merges the page of a peer, and sends it the records that it lacks.
    pub(super) fn handle_page(&mut self, now: Instant, to: SocketAddr, from: &Envelope, page: RecordPage) {
        self.anti_entropy.finish_sync(now);
        self.notify_if_forgotten(now, from, to);
        let peer_hashes: BTreeMap<_, _> = page.updates.iter().filter_map(id_and_hash).collect();
        let covered = page.covered_buckets;
        self.merge_records(now, page.updates);
        let page = RecordPage { covered_buckets: covered, updates: Vec::new() };
        let updates = self.records_missing_at_peer(&page, &peer_hashes);
        if !updates.is_empty() {
            self.send_request(
                now,
                to,
                &PeerRequest::Push { updates },
                STREAM_SYNC_TIMEOUT,
                RequestPurpose::Push,
            );
        }
        // The page may not have contained all differences.
        self.anti_entropy.schedule_now(
            now,
            from.from,
            to,
            covers_any_bucket(&covered) && self.table.root_hash() != from.root_hash,
        );
    }

    /// Returns the records of the covered buckets that the peer does not have or has in another version.
    fn records_missing_at_peer(
        &self,
        page: &RecordPage,
        peer_hashes: &BTreeMap<NodeId, u64>,
    ) -> Vec<MemberUpdate> {
        let mut remaining_bytes = STREAM_BYTES_MAX - PAGE_OVERHEAD_BYTES;
        let mut updates = Vec::new();
        for (id, member) in self.table.iter().filter(|(_, member)| page.covers_bucket(member.record.bucket()))
        {
            if peer_hashes.get(&id) == Some(&member.record.hash()) {
                continue;
            }
            let bytes = member.record.as_bytes().len() + 2;
            if bytes > remaining_bytes || updates.len() >= STREAM_UPDATES_MAX {
                break;
            }
            remaining_bytes -= bytes;
            updates.push(MemberUpdate::Full(member.record.clone()));
        }
        updates
    }
}

fn id_and_hash(update: &MemberUpdate) -> Option<(NodeId, u64)> {
    match update {
        MemberUpdate::Full(record) => Some((record.id, record.hash())),
        MemberUpdate::StatusOnly { .. } => None,
    }
}

fn covers_any_bucket(covered: &[u8; BUCKET_COUNT / 8]) -> bool {
    covered.iter().any(|&byte| byte != 0)
}
