//! Leaves the cluster in an orderly way, so that other nodes need not detect a failure.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;

use crate::base::NodeId;
use crate::membership::limits::{LEAVE_ACK_TIMEOUT, LEAVE_EXTRA_PEERS, LEAVE_LINGER, LEAVE_RETRY_INTERVAL};
use crate::membership::message::{DatagramBody, Piggyback, Transmit};
use crate::membership::table::MemberTable;

/// The state of a node that is leaving.
///
/// It is done `LEAVE_LINGER` after half of the notified members have acknowledged, or after `LEAVE_ACK_TIMEOUT`. A
/// single notice could be lost, and members that have not received the notice yet would suspect a node that stops
/// responding.
#[derive(Debug)]
pub(super) struct Leave {
    /// The members that have not acknowledged, by nonce: at most five observers and three others.
    unacked: BTreeMap<u64, (NodeId, SocketAddr)>,
    notified_count: usize,
    next_send_at: Instant,
    ack_deadline: Instant,
    linger_until: Option<Instant>,
}

impl Leave {
    /// Selects the members to notify: the observers of this node, and some random ones.
    pub(super) fn new(
        now: Instant,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) -> Self {
        let mut peers = table.observers();
        peers.extend(table.random_peers(LEAVE_EXTRA_PEERS, rng, is_responsive));

        let members = peers.into_iter().filter_map(|id| table.visible(id));
        let unacked: BTreeMap<_, _> =
            members.map(|member| (rng.u64(..), (member.record.id, member.addr()))).collect();
        Self {
            notified_count: unacked.len(),
            unacked,
            next_send_at: now,
            ack_deadline: now + LEAVE_ACK_TIMEOUT,
            linger_until: None,
        }
    }

    pub(super) fn handle_ack(&mut self, nonce: u64) {
        self.unacked.remove(&nonce);
    }

    /// Returns the notices that are due: pings with this node's record in the state `Left`. The response acknowledges one.
    pub(super) fn poll_notices(&mut self, now: Instant) -> Vec<Transmit> {
        let has_enough_acks = self.unacked.len() * 2 <= self.notified_count;
        if has_enough_acks || self.ack_deadline <= now {
            self.linger_until.get_or_insert(now + LEAVE_LINGER);
        }
        if self.linger_until.is_some() || now < self.next_send_at {
            return Vec::new();
        }

        self.next_send_at = now + LEAVE_RETRY_INTERVAL;
        let notice = |(&nonce, &(id, to))| {
            Transmit::to_member(id, to, DatagramBody::Ping { nonce }).with(Piggyback::LocalRecord)
        };
        self.unacked.iter().map(notice).collect()
    }

    pub(super) fn is_done(&self, now: Instant) -> bool {
        self.notified_count == 0 || self.linger_until.is_some_and(|until| until <= now)
    }

    pub(super) fn unacked_count(&self) -> usize {
        self.unacked.len()
    }

    pub(super) fn next_timeout(&self) -> Instant {
        self.linger_until.unwrap_or(self.next_send_at.min(self.ack_deadline))
    }
}
