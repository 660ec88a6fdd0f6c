//! Dissemination: how changes of the member table reach the other nodes.
//!
//! * `gossip` sends the updates in the `broadcast_queue` in rounds, and adds them to probes.
//! * `anti_entropy` transfers the records that gossip did not deliver.
//! * `notices` tell a member what this node has recorded about it, so that it can refute.
//! * `stream_requests` tracks the requests of all parts until their result arrives.
//!
//! [`Disseminator`] reads the member table, returns the messages to send, and encodes the messages of all parts.

mod anti_entropy;
mod broadcast_queue;
mod gossip;
mod notices;
mod stream_requests;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;

use super::limits::{GOSSIP_BACKLOG_MIN, RESYNC_PEERS};
use super::message::{
    DatagramWriter, Envelope, Piggyback, Request, RequestPurpose, Transmit, encode_request,
};
use super::table::{MemberTable, MemberUpdate, Transition, UpdateSource};
use super::{MembershipOutput, StreamRequestId};
use crate::base::NodeId;

use anti_entropy::AntiEntropy;
use gossip::Gossip;
use notices::NoticeQueue;
use stream_requests::StreamRequests;

pub(super) use anti_entropy::{PageSummary, build_page};
pub(super) use notices::Notice;
pub(super) use stream_requests::PendingRequest;

/// The outgoing traffic of one node.
#[derive(Debug)]
pub(super) struct Disseminator {
    /// The sequence number of the last datagram. The numbers start at 1 after each restart.
    last_sequence: u64,
    pub(super) gossip: Gossip,
    pub(super) anti_entropy: AntiEntropy,
    pub(super) notices: NoticeQueue,
    pub(super) requests: StreamRequests,
}

/// Returns the source of records from a sync. They are forwarded as gossip unless there are too many.
pub(super) fn source_of_synced(updates: &[MemberUpdate]) -> UpdateSource {
    UpdateSource::Stream { rebroadcast: updates.len() <= GOSSIP_BACKLOG_MIN }
}

// Encoding.
impl Disseminator {
    pub(super) fn new(gossip_bytes_per_second: usize) -> Self {
        Self {
            last_sequence: 0,
            gossip: Gossip::new(gossip_bytes_per_second),
            anti_entropy: AntiEntropy::default(),
            notices: NoticeQueue::default(),
            requests: StreamRequests::default(),
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let timeouts =
            [self.gossip.next_timeout(), self.anti_entropy.next_timeout(), self.notices.next_timeout()];
        timeouts.into_iter().flatten().min()
    }

    /// Encodes a datagram. Returns `None` for a datagram of a gossip round that exceeds the rate or would have no updates.
    pub(super) fn encode_datagram(
        &mut self,
        table: &MemberTable,
        envelope: &Envelope,
        transmit: Transmit,
    ) -> Option<MembershipOutput> {
        if !self.gossip.is_within_rate(&transmit) {
            return None;
        }

        let mut writer = DatagramWriter::new(envelope, self.next_sequence(), transmit.body);
        if let Some(id) = transmit.receiver {
            writer.address_to(id);
        }

        let bytes = match transmit.piggyback {
            Piggyback::Nothing => writer.finish(),
            Piggyback::Gossip => self.gossip.fill(table, &transmit, writer)?,
            Piggyback::LocalRecord => {
                writer.push(table.local_record().as_bytes());
                writer.finish()
            }
        };
        Some(MembershipOutput::SendDatagram { to: transmit.to, bytes })
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sequence
    }

    /// Encodes a request and tracks it. Returns `None` if too many requests are pending.
    pub(super) fn start_request(
        &mut self,
        now: Instant,
        envelope: &Envelope,
        request: &Request,
    ) -> Option<(StreamRequestId, MembershipOutput)> {
        let id = self.requests.insert(now, envelope.from, request)?;
        if matches!(request.purpose, RequestPurpose::Sync { .. }) {
            self.anti_entropy.record_request();
        }

        let bytes = encode_request(envelope, &request.message);
        Some((
            id,
            MembershipOutput::SendRequest { id, to: request.to, bytes, timeout: request.purpose.timeout() },
        ))
    }
}

// Gossip and notices.
impl Disseminator {
    /// Queues a change of the table as gossip.
    pub(super) fn handle_transition(&mut self, transition: &Transition, source: UpdateSource) {
        if source != (UpdateSource::Stream { rebroadcast: false }) {
            self.gossip.push_transition(transition);
        }
    }

    pub(super) fn discard_notices(&mut self) {
        self.notices = NoticeQueue::default();
    }
}

// Anti-entropy.
impl Disseminator {
    /// Schedules an immediate sync with the node at `addr` if its root hash differs: a page may not contain all records.
    pub(super) fn continue_sync(
        &mut self,
        now: Instant,
        table: &MemberTable,
        sender: &Envelope,
        addr: SocketAddr,
    ) {
        if sender.root_hash != table.root_hash() {
            self.anti_entropy.schedule_now(now, sender.from, addr);
        }
    }

    /// Schedules immediate syncs with random members.
    pub(super) fn resync(
        &mut self,
        now: Instant,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) {
        for id in table.random_peers(RESYNC_PEERS, rng, is_responsive) {
            if let Some(addr) = table.addr(id) {
                self.anti_entropy.schedule_now(now, id, addr);
            }
        }
    }

    /// Ends a sync after its page was merged. Returns the request with the records that the node at `addr` lacks.
    pub(super) fn finish_sync(
        &mut self,
        now: Instant,
        table: &MemberTable,
        sender: &Envelope,
        addr: SocketAddr,
        page: &PageSummary,
    ) -> Option<Request> {
        self.anti_entropy.finish_sync(now);
        if page.covers_any_bucket() {
            self.continue_sync(now, table, sender, addr);
        }
        page.push_request(table, addr)
    }
}
