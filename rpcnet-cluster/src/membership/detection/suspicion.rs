//! Evidence that a process is gone, in contrast to one that merely does not respond.
//!
//! A refused stream counts as evidence, and so does another node that responds at the member's address. An ICMP message "port
//! unreachable" does not: it is neither encrypted nor tied to a connection, so anyone who knows two addresses can forge it. A
//! refused stream can be forged only by an attacker who sees the packets. The ICMP message therefore only triggers a stream
//! probe: a forged message costs one stream, and a true one is confirmed a round trip later.

use std::net::SocketAddr;
use std::time::Instant;

use tracing::{debug, trace};

use super::peer_monitor::MonitorPurpose;
use super::state_machine::LifecyclePhase;
use super::{Membership, NodeId, NodeState};

impl Membership {
    /// Processes an ICMP message "port unreachable" from the host at `addr`.
    ///
    /// If this node monitors a member at that address, it probes it over a stream immediately. The next message has an effect
    /// only after the member has restarted or refuted a suspicion. Otherwise the host would answer each probe with another
    /// message, which would trigger another probe.
    pub fn handle_port_unreachable(&mut self, now: Instant, addr: SocketAddr) {
        if !matches!(self.phase, LifecyclePhase::Running) {
            return;
        }
        self.begin_input(now);
        let is_at_addr =
            |id: &NodeId| self.table.get(*id).is_some_and(|member| member.record.profile.addr == addr);
        let members: Vec<_> = self.monitors.keys().copied().filter(is_at_addr).collect();
        for id in members {
            trace!(node = ?self.local_id, member = ?id, %addr, "port unreachable");
            self.probe_by_stream_now(now, id);
        }
        self.finish_input(now);
    }

    /// Probes a monitored member over a stream, once per generation and incarnation.
    pub(super) fn probe_by_stream_now(&mut self, now: Instant, id: NodeId) {
        let Some(member) = self.table.get(id).filter(|member| member.state().is_visible()) else {
            return;
        };
        let version = (member.record.generation, member.record.status.incarnation);
        let Some(monitor) =
            self.monitors.get_mut(&id).filter(|monitor| monitor.purpose != MonitorPurpose::RecoveryCheck)
        else {
            return;
        };
        if monitor.reported_dead_version.replace(version) == Some(version) {
            return;
        }
        self.escalate_probe_by_stream(now, id);
    }

    /// Suspects `target`, because the node `other` of this cluster responded at its address.
    pub(super) fn handle_replaced_process(&mut self, now: Instant, target: NodeId, other: NodeId) {
        let Some(addr) = self.table.get(target).map(|member| member.record.profile.addr) else { return };
        debug!(
            node = ?self.local_id,
            member = ?target,
            ?other,
            %addr,
            "another node responds at the member's address"
        );
        self.suspect_dead_process(now, target);
        // The new node may not know the cluster yet.
        if !self.table.state(other).is_some_and(NodeState::is_visible) {
            self.send_join_request(now, addr);
        }
    }

    /// Suspects an overdue member whose process seems to have ended.
    ///
    /// Happens once per generation. If the member refutes the suspicion, for example because a firewall resets all connections
    /// to a running process, further evidence of this kind is ignored until the process restarts.
    pub(super) fn suspect_dead_process(&mut self, now: Instant, id: NodeId) {
        let is_overdue = self.monitors.get(&id).is_some_and(|monitor| monitor.overdue.is_some());
        if !is_overdue || self.stall_detector.grace_until(now).is_some() {
            return;
        }
        let Some(member) = self.table.get(id) else { return };
        let is_reported = member
            .record
            .status
            .suspicion_reports
            .iter()
            .any(|report| report.reporter == self.local_id && report.confirmed_dead);
        let is_disproved =
            member.observations().suspicion_backoff.refusal_disproved_in == Some(member.record.generation);
        if !is_reported && !is_disproved && member.state().is_visible() {
            self.suspect(now, id, true);
        }
    }
}
