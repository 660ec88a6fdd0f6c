//! The rules by which a member becomes a suspect: it is silent, its process is gone, or an old verdict reports it as failed.
//!
//! A refused stream is evidence that a process is gone, and so is another node that responds at the member's address. An ICMP
//! message "port unreachable" is not: it is neither encrypted nor tied to a connection, so anyone who knows two addresses can
//! forge it. A refused stream can be forged only by an attacker who sees the packets. The ICMP message therefore only triggers a
//! stream probe: a forged message costs one stream, and a true one is confirmed a round trip later.

use std::time::Instant;

use tracing::debug;

use super::Decision;
use super::peer_monitor::{PeerMonitor, PhiParams};
use crate::base::{NodeId, NodeState};
use crate::membership::limits::RECENTLY_HEARD_WITHIN;
use crate::membership::message::{DatagramBody, SuspectNotice, Transmit};
use crate::membership::table::{
    Member, MemberStatus, MemberTable, MemberUpdate, Observation, SuspicionReports, Transition, UpdateSource,
};

/// Suspects a peer whose φ has reached the threshold and that no helper has reached.
pub(super) fn of_silent_peer(
    now: Instant,
    table: &MemberTable,
    id: NodeId,
    monitor: &PeerMonitor,
    params: &PhiParams,
) -> Option<Decision> {
    let is_silent =
        monitor.suspect_at(params).is_some_and(|at| at <= now) && !monitor.was_reached_by_helper(now);
    if !is_silent || table.is_suspected_locally(id) {
        return None;
    }

    let member = table.visible(id)?;
    if !member.observations().suspicion_backoff.allows_suspicion(now) {
        // The member has recently refuted a suspicion of this node, so probably only the link between them is faulty.
        return Some(Decision::Observe(id, Observation::LinkDown));
    }
    Some(suspect(table.local_id(), member, monitor.phi(now, params), false))
}

/// Suspects an overdue peer after evidence that its process is gone.
///
/// Happens once per generation. If the member refutes the suspicion, for example because a firewall resets all connections
/// to a running process, further evidence of this kind is ignored until the process restarts.
pub(super) fn of_dead_process(
    now: Instant,
    table: &MemberTable,
    id: NodeId,
    monitor: &PeerMonitor,
    params: &PhiParams,
) -> Option<Decision> {
    let member = table.visible(id).filter(|_| monitor.overdue.is_some())?;

    let is_reported = member.record.status.suspicion_reports.is_confirmed_dead_by(table.local_id());
    let is_disproved =
        member.observations().suspicion_backoff.refusal_disproved_in == Some(member.record.generation);
    (!is_reported && !is_disproved).then(|| suspect(table.local_id(), member, monitor.phi(now, params), true))
}

fn suspect(local_id: NodeId, member: &Member, phi: f64, confirmed_dead: bool) -> Decision {
    let id = member.record.id;
    let (generation, incarnation) = member.record.version();
    let state = NodeState::Suspect;
    debug!(node = ?local_id, member = ?id, phi, confirmed_dead, "suspecting member");

    let notice = SuspectNotice { subject: id, state, generation, incarnation, addr: Some(member.addr()) };
    let status = MemberStatus {
        incarnation,
        state,
        suspicion_reports: SuspicionReports::single(local_id, confirmed_dead),
        degraded: member.record.status.degraded,
    };
    Decision::Suspect {
        notice: Transmit::to_addr(member.addr(), DatagramBody::SuspectNotice(notice)),
        report: MemberUpdate::StatusOnly { id, generation, status },
    }
}

/// Changes a failure verdict that may be outdated into a suspicion. If it does, it returns the source to merge it with.
///
/// A sync, or gossip while a partition heals, can deliver an old verdict from the other side. The member is visible on this
/// node, so it gets a suspicion timeout to refute the verdict, and a notice. Otherwise both sides of a partition would
/// declare each other failed when it heals.
pub(crate) fn downgrade_outdated_verdict(
    now: Instant,
    table: &MemberTable,
    update: &mut MemberUpdate,
    source: UpdateSource,
    may_be_partitioned: bool,
) -> Option<UpdateSource> {
    let is_confirmed_dead = update.status().suspicion_reports.confirmed_dead_count() >= 2;
    let is_verdict = match update.status().state {
        NodeState::Failed => true,
        NodeState::Suspect => is_confirmed_dead,
        NodeState::Alive | NodeState::Left => false,
    };
    if !is_verdict {
        return None;
    }

    let member =
        table.visible(update.id()).filter(|member| update.generation() >= member.record.generation)?;
    let is_recent = |at| now.saturating_duration_since(at) < RECENTLY_HEARD_WITHIN;
    let may_be_from_other_side =
        may_be_partitioned && member.observations().last_heard_at.is_some_and(is_recent);
    if !may_be_from_other_side && !matches!(source, UpdateSource::Stream { .. }) {
        return None;
    }

    debug!(
        node = ?table.local_id(),
        member = ?update.id(),
        "failure verdict may be outdated: treated as a suspicion"
    );
    update.set_state(NodeState::Suspect);

    // Forwarded as gossip, such an update would immediately mark the member as failed on other nodes.
    Some(if is_confirmed_dead { UpdateSource::Stream { rebroadcast: false } } else { source })
}

/// Returns the observation that delays the next suspicion, if the member has refuted one of this node.
pub(crate) fn learn_from_refutation(
    transition: &Transition,
    local_id: NodeId,
    is_split: bool,
) -> Option<Observation> {
    let reports = &transition.previous.as_ref()?.record.status.suspicion_reports;
    if !reports.has_report_from(local_id) || transition.change.generation || !transition.raises_version() {
        return None;
    }

    // A suspicion caused by a network partition was justified. A backoff would delay the detection of the next partition.
    let mistaken = !is_split;
    debug!(node = ?local_id, member = ?transition.id(), mistaken, "member refuted a suspicion of this node");
    Some(Observation::Refuted { mistaken, confirmed_dead: reports.is_confirmed_dead_by(local_id) })
}
