//! Translates the state of the four parts into the inputs of the partition detector (`partition/`).
//!
//! The functions return the exclusions that follow from the quorum, as observations for the member table.

use std::time::{Duration, Instant};

use fastrand::Rng;

use super::MembershipConfig;
use super::detection::{FailureDetector, Prober};
use super::lifecycle::{Lifecycle, exclusion};
use super::message::{Envelope, hash};
use super::table::{MemberRecord, MemberTable, Observation, Transition};
use crate::base::{LEAVING_TAG, NodeId, NodeState};
use crate::partition::{MemberChange, PartitionDetector, PeerReport, QuorumRule, ViewSnapshot};

/// A node with a worse local health score does not decide whether a loss is a partition, because its own observations
/// are late.
const HEALTH_SCORE_MAX: u8 = 4;

/// Monitored members that have not responded for this time do not count for the quorum, even if no node suspects them.
const SILENT_AFTER: Duration = Duration::from_secs(3);

pub(super) fn new_detector(config: &MembershipConfig, local_id: NodeId) -> PartitionDetector {
    let settings = (config.quorum.clone(), config.partition_threshold, config.requires_reconciliation);
    PartitionDetector::new(settings, local_id, node_hash(local_id))
}

/// Reports a changed member. If it has failed while this node holds the quorum, it is excluded.
pub(super) fn report_transition(
    partitions: &mut PartitionDetector,
    now: Instant,
    rule: &QuorumRule,
    transition: &Transition,
) -> Option<Observation> {
    if !transition.changes_state() {
        return None;
    }

    let record = &transition.current.record;
    let change = MemberChange {
        id: record.id,
        previous: transition.previous_state(),
        current: transition.current.state,
        crashed: record.status.suspicion_reports.confirmed_dead_count() > 0,
        is_leaving: record.tags.map.contains_key(LEAVING_TAG),
        restarted: transition.change.generation,
        counts_for_quorum: counts_for_quorum(rule, record),
        addr: record.profile.addr,
    };
    partitions.handle_member_change(now, &change, node_hash(record.id));

    let is_excluded = change.current == NodeState::Failed && partitions.is_on_quorum_side();
    is_excluded.then_some(Observation::Excluded { decided_at: now })
}

/// Reports the view of the cluster that a monitored peer has sent.
pub(super) fn report_peer(
    partitions: &mut PartitionDetector,
    now: Instant,
    table: &MemberTable,
    sender: &Envelope,
) -> Vec<(NodeId, Observation)> {
    let Envelope { view_hash, root_hash, in_minority, is_established, .. } = *sender;
    let report = PeerReport { view_hash, root_hash, in_minority, is_established };
    partitions.handle_peer_report(now, sender.from, report);

    let shares_view_of_quorum = report.is_from_quorum_side() && view_hash == partitions.local_side().0;
    if shares_view_of_quorum && !partitions.is_on_quorum_side() {
        exclusion::adopt_verdicts(now, table)
    } else {
        Vec::new()
    }
}

/// Runs the partition detector if it is due.
pub(super) fn evaluate(
    partitions: &mut PartitionDetector,
    now: Instant,
    rule: &QuorumRule,
    table: &MemberTable,
    detector: &FailureDetector,
    lifecycle: &Lifecycle,
    rng: &mut Rng,
) -> Vec<(NodeId, Observation)> {
    let prober = detector.prober();
    if !partitions.is_due(now, detector.is_unanswered(), prober.has_late_peer(now, SILENT_AFTER)) {
        return Vec::new();
    }

    let seeds = &lifecycle.seeds;
    let is_founding_blocked = seeds.is_founding_blocked(partitions.has_baseline());
    if is_founding_blocked {
        partitions.forget_crashed_members();
    }
    let is_joining = !partitions.is_established() && seeds.is_join_pending(table, detector.responsive(table));

    let observed = prober.visible_peers(table);
    let silent: Vec<_> =
        observed.iter().copied().filter(|&id| prober.is_silent_for(now, id, SILENT_AFTER)).collect();
    let visible_members =
        || table.visible_records().map(|record| (record.id, counts_for_quorum(rule, record))).collect();
    let snapshot = ViewSnapshot {
        local_id: table.local_id(),
        is_isolated: detector.is_unanswered(),
        not_joined: is_founding_blocked || is_joining,
        is_healthy: detector.health_score() <= HEALTH_SCORE_MAX && !detector.is_recovering_from_stall(now),
        root_hash: table.root_hash(),
        observed: &observed,
        unresponsive: &silent,
        contacted_at: if partitions.needs_contact() {
            contacted_at(now, prober, &observed, partitions.spare_member_count())
        } else {
            None
        },
        visible_members: &visible_members,
        member_at: &|addr| {
            table.visible_records().find(|record| record.profile.addr == addr).map(|record| record.id)
        },
    };

    let was_on_quorum_side = partitions.is_on_quorum_side();
    partitions.evaluate(now, &snapshot, rng);
    match (was_on_quorum_side, partitions.is_on_quorum_side()) {
        (true, false) => exclusion::revoke_recent_verdicts(now, table),
        (false, true) => exclusion::confirm_failures(now, table),
        _ => Vec::new(),
    }
}

/// Returns since when at least half of the monitored `peers` have responded. With this node itself, they are a majority of the
/// cluster, or of a sample if the cluster is large. At most `silent_max` of the peers may be without a response.
fn contacted_at(now: Instant, prober: &Prober, peers: &[NodeId], silent_max: usize) -> Option<Instant> {
    let mut responses: Vec<_> = peers.iter().map(|&id| prober.answered_probe_sent_at(id)).collect();
    responses.sort_unstable();
    responses.get(silent_max.min(responses.len() / 2)).copied().unwrap_or(Some(now))
}

fn counts_for_quorum(rule: &QuorumRule, record: &MemberRecord) -> bool {
    match rule {
        QuorumRule::Tagged { key, value } => record.tags.map.get(key) == Some(value),
        _ => true,
    }
}

fn node_hash(id: NodeId) -> u16 {
    hash(0x7369_6465, &id.to_bytes()) as u16
}
