//! Incoming datagrams: the sender's data, the updates that they carry, and the message itself.

use std::net::SocketAddr;
use std::time::Instant;

use tracing::trace;

use super::limits::REFUTATION_INTERVAL;
use super::message::{Datagram, DatagramBody, Envelope, SuspectNotice};
use super::record::{MemberStatus, MemberUpdate};
use super::state_machine::LifecyclePhase;
use super::transition::UpdateSource;
use super::{Membership, MessageError, NodeId, NodeState};

impl Membership {
    /// Processes a datagram that was received from the address `from`.
    ///
    /// # Errors
    /// Returns an error if it is not a valid message of another node in this cluster, or if it was received before. Nothing
    /// has changed; count the error.
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Result<(), MessageError> {
        let table = &self.table;
        let datagram =
            Datagram::decode(self.cluster_hash, bytes, &|id, bytes| table.lookup_encoded(id, bytes))?;
        if datagram.envelope.from == self.local_id {
            return Err(MessageError::FromSelf);
        }
        if matches!(self.phase, LifecyclePhase::Left) {
            return Ok(());
        }
        self.check_replay(&datagram)?;
        self.begin_input(now);
        if self.is_from_outdated_process(&datagram.envelope) {
            // The rest of the datagram is as old as the process. The notices help processes that restarted with a clock that was
            // set back.
            match datagram.body {
                DatagramBody::SuspectNotice(notice) => {
                    self.handle_suspect_notice(now, datagram.envelope.from, notice);
                }
                _ => self.notify_other_process(now, datagram.envelope.from, from),
            }
            self.finish_input(now);
            return Ok(());
        }
        // A notice never triggers another notice, or two nodes could send them to each other forever.
        let may_notify = !matches!(datagram.body, DatagramBody::SuspectNotice(_));
        self.handle_envelope(now, &datagram.envelope, may_notify.then_some(from));
        for update in datagram.updates {
            self.merge_update(now, update, UpdateSource::Gossip);
        }
        self.handle_body(now, from, datagram.envelope.from, datagram.body);
        self.finish_input(now);
        Ok(())
    }

    /// Returns whether the sender is a member of which a newer process is known.
    fn is_from_outdated_process(&self, envelope: &Envelope) -> bool {
        self.table.get(envelope.from).is_some_and(|member| envelope.generation < member.record.generation)
    }

    fn handle_body(&mut self, now: Instant, from: SocketAddr, id: NodeId, body: DatagramBody) {
        match body {
            DatagramBody::Ping { nonce } => self.respond_to_ping(from, id, nonce),
            DatagramBody::Ack { nonce } => self.handle_ack(now, id, nonce),
            DatagramBody::PingReq { nonce, target } => self.relay_probe(now, from, nonce, target),
            DatagramBody::Nack { nonce } => self.handle_helper_response(now, id, nonce, false),
            DatagramBody::Gossip => {}
            DatagramBody::SuspectNotice(notice) => {
                self.handle_suspect_notice(now, id, notice);
                // The response carries this node's own data, from which the sender learns whether the suspicion is
                // refuted.
                self.send_without_broadcasts(from, DatagramBody::Gossip);
            }
        }
    }

    /// Responds to a probe. Gossip is added only for a member at its own address, so that a response to a forged source
    /// address is not larger than the request.
    fn respond_to_ping(&mut self, from: SocketAddr, id: NodeId, nonce: u64) {
        let is_member_addr = self.table.get(id).is_some_and(|member| member.record.profile.addr == from);
        if is_member_addr && self.is_responsive(id) {
            self.send_with_broadcasts(from, id, DatagramBody::Ack { nonce });
        } else {
            self.send_to_member(from, id, DatagramBody::Ack { nonce });
        }
    }

    fn handle_ack(&mut self, now: Instant, id: NodeId, nonce: u64) {
        let is_healthy =
            self.table.state(id) == Some(NodeState::Alive) && self.stall_detector.grace_until(now).is_none();
        if let Some(monitor) = self.monitors.get_mut(&id) {
            let was_overdue = monitor.overdue.is_some();
            if monitor.handle_ack(now, nonce, is_healthy) {
                if !was_overdue {
                    self.local_health.improve();
                }
                self.handle_peer_response(now, id, was_overdue);
                return;
            }
        }
        if self.handle_relayed_ack(id, nonce) || self.isolation_detector.has_probe_nonce(nonce) {
            self.record_response(now);
            return;
        }
        if let LifecyclePhase::Leaving(leave) = &mut self.phase {
            leave.handle_ack(nonce);
            return;
        }
        self.handle_helper_response(now, id, nonce, true);
    }

    /// Processes the sender's data, which every message contains: its generation, incarnation and root hash.
    ///
    /// If this node suspects the sender or knows a newer version of it, it sends a suspect notice to `notify_addr`.
    /// With `None`, as for stream messages, it sends no notice and does not compare root hashes.
    pub(super) fn handle_envelope(
        &mut self,
        now: Instant,
        envelope: &Envelope,
        notify_addr: Option<SocketAddr>,
    ) {
        let root_hash = self.table.root_hash();
        if let Some(exclusion) = envelope.exclusion {
            self.handle_exclusion(envelope.from, exclusion);
        }
        let Some(member) = self.table.get_mut(envelope.from) else {
            if let Some(to) = notify_addr {
                self.notify_if_forgotten(now, envelope, to);
            }
            return;
        };
        let is_current = envelope.generation == member.record.generation;
        if is_current {
            member.observations_mut().last_heard_at = Some(now);
        }
        let (state, addr) = (member.state(), member.record.profile.addr);
        let known_version = (member.record.generation, member.record.status.incarnation);
        let sender_version = (envelope.generation, envelope.incarnation);
        // The sender may believe that it is a member, although another process with its id is one.
        let is_rejected =
            sender_version.0 > known_version.0 && member.observations().claim_rejected_at.is_some();
        let is_suspected =
            sender_version == known_version && matches!(state, NodeState::Suspect | NodeState::Failed);
        if sender_version.0 == known_version.0 && sender_version.1 > known_version.1 {
            let status =
                MemberStatus { degraded: envelope.degraded, ..MemberStatus::alive(envelope.incarnation) };
            let update = MemberUpdate::StatusOnly { id: envelope.from, generation: sender_version.0, status };
            self.merge_update(now, update, UpdateSource::Owner);
        } else if let Some(to) =
            notify_addr.filter(|_| sender_version < known_version || is_suspected || is_rejected)
        {
            self.notify_subject(now, envelope.from, to);
        }
        if is_current {
            self.seeds.record_sender(envelope);
            self.record_peer_report(now, envelope);
        }
        let is_restarted = sender_version.0 > known_version.0;
        if (state.is_visible() || is_restarted) && notify_addr.is_some() {
            // The address comes from the member table, not from the packet, so that a forged packet cannot direct a
            // stream to a third party.
            self.anti_entropy.record_root_comparison(
                now,
                envelope.from,
                addr,
                envelope.root_hash == root_hash,
            );
        }
    }

    /// Notifies a member of its state on this node, so that it can refute. At most one notice per second.
    pub(super) fn notify_subject(&mut self, now: Instant, id: NodeId, to: SocketAddr) {
        let Some(member) = self.table.get_mut(id) else { return };
        if start_interval(&mut member.observations_mut().last_notified_at, now) {
            self.send_notice(id, to);
        }
    }

    /// Notifies another process with a member's id of the member's state, so that it starts a new generation. At most one notice per
    /// second. They have their own limit, because an attacker can cause them with recorded datagrams of an earlier process.
    pub(super) fn notify_other_process(&mut self, now: Instant, id: NodeId, to: SocketAddr) {
        let Some(member) = self.table.get_mut(id) else { return };
        if start_interval(&mut member.observations_mut().other_process_notified_at, now) {
            self.send_notice(id, to);
        }
    }

    fn send_notice(&mut self, id: NodeId, to: SocketAddr) {
        let Some(member) = self.table.get(id) else { return };
        let (record, state) = (&member.record, member.state());
        let notice = SuspectNotice {
            subject: id,
            state,
            generation: record.generation,
            incarnation: record.status.incarnation,
            addr: Some(record.profile.addr),
        };
        trace!(node = ?self.local_id, member = ?id, ?state, "sending suspect notice");
        self.send_to_member(to, id, DatagramBody::SuspectNotice(notice));
    }
}

/// Returns whether the last notice was sent at least [`REFUTATION_INTERVAL`] ago, and replaces its time in this case.
fn start_interval(last: &mut Option<Instant>, now: Instant) -> bool {
    let has_passed = last.is_none_or(|at| now.saturating_duration_since(at) >= REFUTATION_INTERVAL);
    if has_passed {
        *last = Some(now);
    }
    has_passed
}
