//! Gossip: sends pending updates to random peers, in rounds with a limited rate.

use std::cmp::Reverse;
use std::time::Instant;

use fastrand::Rng;

use super::broadcast_queue::{BroadcastOutcome, BroadcastPriority, BroadcastQueue};
use crate::base::{NodeId, NodeState};
use crate::membership::limits::{
    DATAGRAM_BYTES_MAX, GOSSIP_BACKLOG_DATAGRAMS, GOSSIP_FANOUT, GOSSIP_INTERVAL,
};
use crate::membership::message::{DatagramBody, DatagramWriter, Piggyback, Transmit, encode_update};
use crate::membership::table::{MemberTable, Transition};

/// If a datagram has less free space than this, no further update is written into it.
const UPDATE_ROOM_MIN: usize = 64;

/// The pending updates, and the schedule of the rounds that send them.
#[derive(Debug)]
pub(crate) struct Gossip {
    queue: BroadcastQueue,
    next_round_at: Option<Instant>,
    bytes_per_second: usize,
    /// The bytes that rounds may send now. Refilled at the configured rate, up to the amount of one second.
    available_bytes: usize,
    refilled_at: Option<Instant>,
}

impl Gossip {
    pub(super) fn new(bytes_per_second: usize) -> Self {
        Self {
            queue: BroadcastQueue::default(),
            next_round_at: None,
            bytes_per_second,
            available_bytes: 0,
            refilled_at: None,
        }
    }

    pub(super) fn push_transition(&mut self, transition: &Transition) {
        let needs_full_record = transition.change.generation || transition.change.tags;
        self.queue.push(transition.id(), priority_of(transition), needs_full_record);
    }

    /// Puts the refutation of this node first, and makes a round due now, before the suspicion timeout expires.
    pub(crate) fn push_refutation(&mut self, now: Instant, local_id: NodeId) {
        self.queue.push(local_id, BroadcastPriority::Refuted, false);
        self.next_round_at = Some(now);
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.next_round_at
    }

    /// Must be called after each input.
    pub(crate) fn schedule_round(&mut self, now: Instant, table: &MemberTable, rng: &mut Rng) {
        if self.next_round_at.is_none() && self.needs_round(table) {
            // The random delay collects updates that arrive together into one round.
            self.next_round_at = Some(now + GOSSIP_INTERVAL.mul_f64(0.25 * rng.f64()));
        }
    }

    /// Returns the datagrams of a round if one is due. It goes to random peers. While there is a backlog, recently heard peers
    /// are preferred, and each gets several datagrams.
    pub(crate) fn start_round(
        &mut self,
        now: Instant,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
        rng: &mut Rng,
    ) -> Option<Vec<Transmit>> {
        self.next_round_at.take_if(|at| *at <= now)?;
        self.refill(now);

        let (peers, datagrams_per_peer) = if self.queue.has_backlog() {
            (recently_heard_peers(table, is_responsive, rng), GOSSIP_BACKLOG_DATAGRAMS)
        } else {
            (table.random_peers(GOSSIP_FANOUT, rng, is_responsive), 1)
        };

        let datagram =
            |id| Some(Transmit::to_member(id, table.addr(id)?, DatagramBody::Gossip).with(Piggyback::Gossip));
        Some(peers.repeat(datagrams_per_peer).into_iter().filter_map(datagram).collect())
    }

    /// Must be called after the datagrams of a round are encoded.
    pub(crate) fn finish_round(&mut self, now: Instant, table: &MemberTable) {
        if self.needs_round(table) {
            self.next_round_at = Some(now + GOSSIP_INTERVAL);
        }
    }

    /// Returns whether a datagram may be sent now. Only those of rounds count for the rate.
    pub(super) fn is_within_rate(&self, transmit: &Transmit) -> bool {
        !belongs_to_round(transmit) || self.available_bytes >= DATAGRAM_BYTES_MAX
    }

    /// Adds as many pending updates as fit, and returns the datagram. Returns `None` if it would be useless.
    pub(super) fn fill(
        &mut self,
        table: &MemberTable,
        transmit: &Transmit,
        mut writer: DatagramWriter,
    ) -> Option<Vec<u8>> {
        let mut has_updates = false;
        self.queue.write_pending(table.live_count(), |update| {
            if writer.remaining_bytes() < UPDATE_ROOM_MIN {
                return BroadcastOutcome::NoRoom;
            }
            // The member has been removed from the table in the meantime.
            let Some(member) = table.get(update.id) else { return BroadcastOutcome::Obsolete };
            if transmit.receiver == Some(update.id) {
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
        if belongs_to_round(transmit) {
            if !has_updates {
                return None;
            }
            self.available_bytes -= bytes.len();
        }
        Some(bytes)
    }

    fn needs_round(&self, table: &MemberTable) -> bool {
        !self.queue.is_empty() && table.live_count() > 1
    }

    fn refill(&mut self, now: Instant) {
        let seconds =
            self.refilled_at.map_or(1.0, |at| now.saturating_duration_since(at).as_secs_f64().min(1.0));
        let earned = (seconds * self.bytes_per_second as f64) as usize;

        self.available_bytes = self.available_bytes.saturating_add(earned).min(self.bytes_per_second);
        self.refilled_at = Some(now);
    }
}

/// Returns whether updates are the only purpose of a datagram.
fn belongs_to_round(transmit: &Transmit) -> bool {
    transmit.body == DatagramBody::Gossip && transmit.piggyback == Piggyback::Gossip
}

fn recently_heard_peers(
    table: &MemberTable,
    is_responsive: impl Fn(NodeId) -> bool,
    rng: &mut Rng,
) -> Vec<NodeId> {
    let mut peers = table.random_peers(4 * GOSSIP_FANOUT, rng, is_responsive);
    peers.sort_by_key(|&id| Reverse(table.get(id).and_then(|member| member.observations().last_heard_at)));
    peers.truncate(GOSSIP_FANOUT);
    peers
}

fn priority_of(transition: &Transition) -> BroadcastPriority {
    match transition.current.state {
        NodeState::Failed | NodeState::Left => BroadcastPriority::Departed,
        NodeState::Suspect => BroadcastPriority::Suspected,
        NodeState::Alive if transition.change.generation => BroadcastPriority::Joined,
        NodeState::Alive if transition.change.status => BroadcastPriority::Refuted,
        NodeState::Alive => BroadcastPriority::TagsChanged,
    }
}
