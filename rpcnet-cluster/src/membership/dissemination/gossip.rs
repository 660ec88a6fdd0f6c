//! Outgoing datagrams, and the gossip that they carry.

use std::net::SocketAddr;
use std::time::Instant;

use super::broadcast_queue::BroadcastOutcome;
use super::limits::{DATAGRAM_BYTES_MAX, GOSSIP_BACKLOG_DATAGRAMS, GOSSIP_FANOUT, GOSSIP_INTERVAL};
use super::message::{DatagramBody, DatagramWriter, Envelope, encode_update};
use super::{Membership, MembershipOutput, NodeId, NodeState};

/// If a datagram has less free space than this, no further update is written into it.
const UPDATE_ROOM_MIN: usize = 64;

/// Schedules gossip rounds and limits their rate.
#[derive(Debug, Default)]
pub(super) struct GossipRateLimiter {
    next_round_at: Option<Instant>,
    /// The bytes that may be sent now. Refilled at the configured rate, up to the amount of one second.
    available_bytes: usize,
    refilled_at: Option<Instant>,
}

impl GossipRateLimiter {
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.next_round_at
    }

    fn refill(&mut self, now: Instant, bytes_per_second: usize) {
        let elapsed =
            self.refilled_at.map_or(1.0, |at| now.saturating_duration_since(at).as_secs_f64().min(1.0));
        self.available_bytes = self
            .available_bytes
            .saturating_add((elapsed * bytes_per_second as f64) as usize)
            .min(bytes_per_second);
        self.refilled_at = Some(now);
    }
}

impl Membership {
    pub(super) fn envelope(&self) -> Envelope {
        let record = self.table.local_record();
        let (view_hash, in_minority) = self.partition_detector.local_side();
        Envelope {
            cluster_hash: self.cluster_hash,
            from: self.local_id,
            generation: record.generation,
            incarnation: record.status.incarnation,
            root_hash: self.table.root_hash(),
            health: self.local_health.score(),
            view_hash,
            // Nodes that lack the blocking seed in their list must not found a cluster with this node either.
            in_minority: in_minority || self.is_founding_blocked(),
            degraded: record.status.degraded,
            is_established: self.partition_detector.is_established(),
            exclusion: None,
        }
    }

    /// Returns the envelope of a message to a member, which tells the member if it was marked as failed.
    pub(super) fn envelope_to(&self, id: NodeId) -> Envelope {
        Envelope { exclusion: self.exclusion_notice_for(id), ..self.envelope() }
    }

    /// Sends a message without gossip: to suspects, to unknown nodes, and where a response must not be larger than its
    /// request.
    pub(super) fn send_without_broadcasts(&mut self, to: SocketAddr, body: DatagramBody) {
        let sequence = self.next_sequence();
        let bytes = DatagramWriter::new(&self.envelope(), sequence, body).finish();
        self.outputs.push_back(MembershipOutput::SendDatagram { to, bytes });
    }

    /// Sends a message without gossip to a member that may have been marked as failed.
    pub(super) fn send_to_member(&mut self, to: SocketAddr, id: NodeId, body: DatagramBody) {
        let sequence = self.next_sequence();
        let bytes = DatagramWriter::new(&self.envelope_to(id), sequence, body).finish();
        self.outputs.push_back(MembershipOutput::SendDatagram { to, bytes });
    }

    /// Sends a message to a member with as many pending updates as fit. Returns its size if it contains any.
    pub(super) fn send_with_broadcasts(
        &mut self,
        to: SocketAddr,
        id: NodeId,
        body: DatagramBody,
    ) -> Option<usize> {
        let sequence = self.next_sequence();
        let mut writer = DatagramWriter::new(&self.envelope_to(id), sequence, body);
        let (table, mut has_updates) = (&self.table, false);
        self.broadcasts.write_pending(table.live_count(), |update| {
            if writer.remaining_bytes() < UPDATE_ROOM_MIN {
                return BroadcastOutcome::NoRoom;
            }
            // The member has been removed from the table in the meantime.
            let Some(member) = table.get(update.id) else { return BroadcastOutcome::Obsolete };
            if update.id == id {
                return BroadcastOutcome::Skipped;
            }
            let written = if update.full_record {
                writer.push(member.record.as_bytes())
            } else {
                writer.push(&encode_update(&member.record.to_status_update()))
            };
            has_updates |= written;
            if written { BroadcastOutcome::Written } else { BroadcastOutcome::Skipped }
        });
        let bytes = writer.finish();
        let size = bytes.len();
        // A gossip message without updates is useless. All other messages are sent anyway.
        if has_updates || body != DatagramBody::Gossip {
            self.outputs.push_back(MembershipOutput::SendDatagram { to, bytes });
        }
        has_updates.then_some(size)
    }

    /// Sends a probe. Suspect and overdue members get no updates: these would probably be lost, but counted as sent.
    pub(super) fn send_ping(&mut self, id: NodeId, nonce: u64) {
        let Some(member) = self.table.get(id) else { return };
        let (to, body) = (member.record.profile.addr, DatagramBody::Ping { nonce });
        if self.is_responsive(id) {
            self.send_with_broadcasts(to, id, body);
        } else {
            self.send_to_member(to, id, body);
        }
    }

    /// Returns whether the member is alive and has no overdue probe.
    pub(super) fn is_responsive(&self, id: NodeId) -> bool {
        let is_overdue = self.monitors.get(&id).is_some_and(|monitor| monitor.overdue.is_some());
        !is_overdue && self.table.state(id) == Some(NodeState::Alive)
    }

    pub(super) fn schedule_gossip(&mut self, now: Instant) {
        if self.gossip_limiter.next_round_at.is_none()
            && !self.broadcasts.is_empty()
            && self.table.live_peers.len() > 0
        {
            // The random delay collects updates that arrive together into one round.
            self.gossip_limiter.next_round_at = Some(now + GOSSIP_INTERVAL.mul_f64(0.25 * self.rng.f64()));
        }
    }

    /// Starts a gossip round immediately, for urgent updates.
    pub(super) fn gossip_now(&mut self, now: Instant) {
        self.gossip_limiter.next_round_at = Some(now);
        self.gossip_if_due(now);
    }

    /// Runs a gossip round if it is due. It goes to random peers. While there is a backlog, recently heard peers are
    /// preferred.
    pub(super) fn gossip_if_due(&mut self, now: Instant) {
        if self.gossip_limiter.next_round_at.is_none_or(|at| at > now) {
            return;
        }
        self.gossip_limiter.next_round_at = None;
        self.gossip_limiter.refill(now, self.config.gossip_bytes_per_second);
        let (peers, datagrams) = if self.broadcasts.has_backlog() {
            (self.recently_heard_peers(), GOSSIP_BACKLOG_DATAGRAMS)
        } else {
            (self.random_peers(GOSSIP_FANOUT, |_| true), 1)
        };
        for _ in 0..datagrams {
            for &id in &peers {
                self.send_gossip(id);
            }
        }
        if !self.broadcasts.is_empty() && self.table.live_peers.len() > 0 {
            self.gossip_limiter.next_round_at = Some(now + GOSSIP_INTERVAL);
        }
    }

    fn send_gossip(&mut self, id: NodeId) {
        if self.gossip_limiter.available_bytes < DATAGRAM_BYTES_MAX {
            return;
        }
        let Some(to) = self.table.get(id).map(|member| member.record.profile.addr) else { return };
        if let Some(size) = self.send_with_broadcasts(to, id, DatagramBody::Gossip) {
            self.gossip_limiter.available_bytes -= size;
        }
    }

    fn recently_heard_peers(&mut self) -> Vec<NodeId> {
        let mut peers = self.random_peers(4 * GOSSIP_FANOUT, |_| true);
        peers.sort_by_key(|&id| {
            std::cmp::Reverse(self.table.get(id).and_then(|member| member.observations().last_heard_at))
        });
        peers.truncate(GOSSIP_FANOUT);
        peers
    }

    /// Returns up to `count` random members that are alive, not overdue and accepted by `eligible`.
    pub(super) fn random_peers(&mut self, count: usize, eligible: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut rng = self.rng.fork();
        self.table.live_peers.sample(count, &mut rng, |id| self.is_responsive(id) && eligible(id))
    }
}
