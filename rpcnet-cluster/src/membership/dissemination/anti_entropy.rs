//! Anti-entropy: finds and transfers records that gossip did not deliver.
//!
//! ```text
//!   root hash in every message ─ differs for 1 s ─▶ request with 256 bucket hashes ─▶ page with the differing buckets
//!                                                                    push of records that the peer lacks ◀─┘
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::trace;

use crate::base::NodeId;
use crate::membership::limits::{
    DIFFERING_PEERS_MAX, STREAM_BYTES_MAX, STREAM_UPDATES_MAX, SYNC_DELAY, SYNC_INTERVAL_MIN,
};
use crate::membership::message::{BUCKET_COUNT, Envelope, PeerRequest, RecordPage, Request, RequestPurpose};
use crate::membership::table::{MemberTable, MemberUpdate};

/// Bytes of a message that are reserved for the envelope and length fields.
const PAGE_OVERHEAD_BYTES: usize = 1_024;

/// The peers with a different root hash, and the state of the current sync.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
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
    /// Records whether the root hash of a visible or restarted member equals that of this node.
    pub(crate) fn compare_root_hash(&mut self, now: Instant, table: &MemberTable, sender: &Envelope) {
        let Some(member) = table.get(sender.from) else { return };
        let is_restarted = sender.generation > member.record.generation;
        if !member.state().is_visible() && !is_restarted {
            return;
        }

        if sender.root_hash == table.root_hash() {
            self.differing_peers.remove(&sender.from);
        } else if self.differing_peers.len() < DIFFERING_PEERS_MAX {
            // The address comes from the member table, not from the packet, so that a forged packet cannot direct a
            // stream to a third party.
            let differing = DifferingPeer { sync_at: now + SYNC_DELAY, addr: member.addr() };
            self.differing_peers.entry(sender.from).or_insert(differing);
        }
    }

    /// Schedules a sync with a peer without the usual delay.
    pub(super) fn schedule_now(&mut self, now: Instant, peer: NodeId, addr: SocketAddr) {
        if self.differing_peers.len() < DIFFERING_PEERS_MAX {
            self.differing_peers.insert(peer, DifferingPeer { sync_at: now, addr });
        }
    }

    pub(crate) fn poll_request(
        &mut self,
        now: Instant,
        table: &MemberTable,
        rng: &mut Rng,
    ) -> Option<Request> {
        if self.next_timeout()? > now {
            return None;
        }

        // A random peer, so that many nodes do not choose the same one.
        let due = self.differing_peers.iter().filter(|(_, differing)| differing.sync_at <= now);
        let due: Vec<_> = due.map(|(&peer, differing)| (peer, differing.addr)).collect();
        let (peer, to) = rng.choice(due)?;
        trace!(node = ?table.local_id(), ?peer, "starting anti-entropy sync");
        self.differing_peers.remove(&peer);

        let message = PeerRequest::Sync { bucket_hashes: Box::new(*table.bucket_hashes()) };
        Some(Request { to, message, purpose: RequestPurpose::Sync { peer } })
    }

    /// Records that the request of a sync is pending.
    pub(super) fn record_request(&mut self) {
        self.in_flight = true;
    }

    pub(crate) fn handle_failure(&mut self, now: Instant, peer: NodeId) {
        self.differing_peers.remove(&peer);
        self.finish_sync(now);
    }

    pub(super) fn finish_sync(&mut self, now: Instant) {
        self.in_flight = false;
        self.not_before = Some(now + SYNC_INTERVAL_MIN);
    }

    /// Returns whether a sync is running or overdue.
    pub(crate) fn is_syncing(&self, now: Instant) -> bool {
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

/// Returns the records of the buckets whose hashes differ from `peer_hashes`, as many complete buckets as fit into a message.
pub(crate) fn build_page(
    table: &MemberTable,
    peer_hashes: &[u64; BUCKET_COUNT],
    rng: &mut Rng,
) -> RecordPage {
    let differs = |bucket: usize| table.bucket_hashes()[bucket] != peer_hashes[bucket];

    let mut records: Vec<Vec<MemberUpdate>> = vec![Vec::new(); BUCKET_COUNT];
    let mut bytes = [0; BUCKET_COUNT];
    for (_, member) in table.iter() {
        let bucket = member.record.bucket();
        if differs(bucket) {
            bytes[bucket] += member.record.as_bytes().len() + 2;
            records[bucket].push(MemberUpdate::Full(member.record.clone()));
        }
    }

    let mut page = RecordPage { covered_buckets: [0; BUCKET_COUNT / 8], updates: Vec::new() };
    let mut remaining_bytes = STREAM_BYTES_MAX - PAGE_OVERHEAD_BYTES;
    // The random start gives each bucket a chance to be included if not all fit.
    let start = rng.usize(..BUCKET_COUNT);
    for bucket in (0..BUCKET_COUNT).map(|offset| (start + offset) % BUCKET_COUNT) {
        let fits = bytes[bucket] <= remaining_bytes
            && page.updates.len() + records[bucket].len() <= STREAM_UPDATES_MAX;
        if differs(bucket) && fits {
            remaining_bytes -= bytes[bucket];
            page.add_bucket(bucket);
            page.updates.append(&mut records[bucket]);
        }
    }
    page
}

/// The content of a peer's page, for a comparison with the table after the page is merged.
#[derive(Debug)]
pub(crate) struct PageSummary {
    /// The page without its records.
    buckets: RecordPage,
    record_hashes: BTreeMap<NodeId, u64>,
}

impl PageSummary {
    pub(crate) fn new(page: &RecordPage) -> Self {
        let id_and_hash = |update: &MemberUpdate| update.record().map(|record| (record.id, record.hash()));
        Self {
            buckets: RecordPage { covered_buckets: page.covered_buckets, updates: Vec::new() },
            record_hashes: page.updates.iter().filter_map(id_and_hash).collect(),
        }
    }

    pub(super) fn covers_any_bucket(&self) -> bool {
        self.buckets.covered_buckets.iter().any(|&byte| byte != 0)
    }

    /// Returns the request with the records of the covered buckets that the peer does not have, or has in another version.
    pub(super) fn push_request(&self, table: &MemberTable, to: SocketAddr) -> Option<Request> {
        let missing = table.iter().map(|(_, member)| &member.record).filter(|record| {
            self.buckets.covers_bucket(record.bucket())
                && self.record_hashes.get(&record.id) != Some(&record.hash())
        });

        let mut remaining_bytes = STREAM_BYTES_MAX - PAGE_OVERHEAD_BYTES;
        let mut updates = Vec::new();
        for record in missing.take(STREAM_UPDATES_MAX) {
            let Some(rest) = remaining_bytes.checked_sub(record.as_bytes().len() + 2) else { break };
            remaining_bytes = rest;
            updates.push(MemberUpdate::Full(record.clone()));
        }

        (!updates.is_empty()).then_some(Request {
            to,
            message: PeerRequest::Push { updates },
            purpose: RequestPurpose::Push,
        })
    }
}
