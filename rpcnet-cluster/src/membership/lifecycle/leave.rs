//! Leaves the cluster in an orderly way, so that other nodes need not detect a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use tracing::debug;

use super::limits::{LEAVE_ACK_TIMEOUT, LEAVE_EXTRA_PEERS, LEAVE_LINGER, LEAVE_RETRY_INTERVAL};
use super::message::{DatagramBody, DatagramWriter};
use super::record::MemberRecord;
use super::state_machine::LifecyclePhase;
use super::{Membership, MembershipOutput, NodeState};

/// The state of a node that is leaving.
///
/// It is done `LEAVE_LINGER` after half of the notified members have acknowledged, or after `LEAVE_ACK_TIMEOUT`. A
/// single notice could be lost, and members that have not received the notice yet would suspect a node that stops
/// responding.
#[derive(Debug)]
pub(super) struct LeaveState {
    /// The members that have not acknowledged, by nonce: at most five observers and three others.
    unacked: BTreeMap<u64, SocketAddr>,
    notified_count: usize,
    next_send_at: Instant,
    ack_deadline: Instant,
    linger_until: Option<Instant>,
}

impl LeaveState {
    pub(super) fn handle_ack(&mut self, nonce: u64) {
        self.unacked.remove(&nonce);
    }

    fn has_enough_acks(&self) -> bool {
        self.unacked.len() * 2 <= self.notified_count
    }

    pub(super) fn next_timeout(&self) -> Instant {
        self.linger_until.unwrap_or(self.next_send_at.min(self.ack_deadline))
    }
}

impl Membership {
    /// Leaves the cluster.
    ///
    /// Notifies this node's observers and three other members, and repeats the notice until half of them have
    /// acknowledged, for at most two seconds. Then the node responds to probes for another second.
    /// [`MembershipOutput::Left`] is the last output.
    pub fn leave(&mut self, now: Instant) {
        if matches!(self.phase, LifecyclePhase::Leaving(_) | LifecyclePhase::Left) {
            return;
        }
        self.begin_input(now);
        let mut record = MemberRecord::clone(self.table.local_record());
        record.status.state = NodeState::Left;
        self.phase = LifecyclePhase::Leaving(self.new_leave_state(now));
        debug!(node = ?self.local_id, "leaving the cluster");
        self.monitors.clear();
        self.partition_detector.handle_leave();
        self.update_local_record(now, record);
        self.drive_leave(now);
        self.finish_input(now);
    }

    fn new_leave_state(&mut self, now: Instant) -> LeaveState {
        let mut peers: BTreeSet<_> = self.table.observers();
        peers.extend(self.random_peers(LEAVE_EXTRA_PEERS, |_| true));
        peers.remove(&self.local_id);
        let addrs: Vec<_> = peers
            .into_iter()
            .filter_map(|id| self.table.get(id))
            .filter(|member| member.state().is_visible())
            .map(|member| member.record.profile.addr)
            .collect();
        let unacked: BTreeMap<_, _> = addrs.into_iter().map(|addr| (self.rng.u64(..), addr)).collect();
        LeaveState {
            notified_count: unacked.len(),
            unacked,
            next_send_at: now,
            ack_deadline: now + LEAVE_ACK_TIMEOUT,
            linger_until: None,
        }
    }

    /// Runs the timers of a node that is leaving.
    pub(super) fn drive_leave(&mut self, now: Instant) {
        let LifecyclePhase::Leaving(leave) = &mut self.phase else { return };
        if leave.notified_count == 0 || leave.linger_until.is_some_and(|until| until <= now) {
            debug!(node = ?self.local_id, unacknowledged = leave.unacked.len(), "left the cluster");
            self.phase = LifecyclePhase::Left;
            self.outputs.push_back(MembershipOutput::Left);
            return;
        }
        if leave.linger_until.is_none() && (leave.has_enough_acks() || leave.ack_deadline <= now) {
            leave.linger_until = Some(now + LEAVE_LINGER);
        }
        if leave.linger_until.is_none() && leave.next_send_at <= now {
            leave.next_send_at = now + LEAVE_RETRY_INTERVAL;
            let unacked: Vec<_> = leave.unacked.iter().map(|(&nonce, &to)| (nonce, to)).collect();
            for (nonce, to) in unacked {
                self.send_leave_notice(nonce, to);
            }
        }
    }

    /// Sends a ping that contains this node's record with the state `Left`. The response acknowledges it.
    fn send_leave_notice(&mut self, nonce: u64, to: SocketAddr) {
        let sequence = self.next_sequence();
        let mut writer = DatagramWriter::new(&self.envelope(), sequence, DatagramBody::Ping { nonce });
        writer.push(self.table.local_record().as_bytes());
        self.outputs.push_back(MembershipOutput::SendDatagram { to, bytes: writer.finish() });
    }
}
