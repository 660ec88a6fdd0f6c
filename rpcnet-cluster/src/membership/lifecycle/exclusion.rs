//! Exclusions: the side with the quorum has marked a running node as failed, and has continued without it.
//!
//! Such a node must reconcile its data before it accepts writes again. The other nodes therefore keep a verdict about it, and
//! add a notice to each message for it.

use std::time::{Duration, Instant};

use tracing::warn;

use crate::base::{Generation, Incarnation, NodeId, NodeState};
use crate::membership::message::ExclusionNotice;
use crate::membership::table::{Member, MemberRecord, MemberTable, Observation};

/// A node in a minority loses the quorum within this time after it has marked the first member of the other side as failed.
const VERDICT_CONFIRMED_AFTER: Duration = Duration::from_secs(5);
/// A peer that still holds the quorum this time after a failure is not in a minority that the failure has caused.
const PEER_QUORUM_CONFIRMED_AFTER: Duration = Duration::from_secs(10);

/// The exclusions of this node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Exclusions {
    /// The last version of this node that is known to be excluded.
    latest: Option<(Generation, Incarnation)>,
}

impl Exclusions {
    pub(super) fn is_new(&self, local: &MemberRecord, notice: ExclusionNotice) -> bool {
        let is_for_this_process =
            notice == ExclusionNotice::new(local.id, local.generation, notice.incarnation);
        // A later incarnation does not exist yet. If it were accepted, all real notices would count as known.
        let exists = notice.incarnation <= local.status.incarnation;

        is_for_this_process && exists && self.latest < Some((local.generation, notice.incarnation))
    }

    pub(super) fn record(&mut self, local: &MemberRecord, from: NodeId, notice: ExclusionNotice) {
        self.latest = Some((local.generation, notice.incarnation));
        warn!(
            node = ?local.id,
            ?from,
            "the other nodes had marked this node as failed and continued without it; it holds no quorum until it has merged \
             with them"
        );
    }
}

/// Returns the notice for a member that was excluded from the cluster.
pub(crate) fn notice_for(
    table: &MemberTable,
    id: NodeId,
    is_on_quorum_side: bool,
) -> Option<ExclusionNotice> {
    let (generation, incarnation) = match table.get(id) {
        Some(member) => (member.record.generation, member.observations().failure_verdict?.incarnation),
        // The member had failed long before this node removed it.
        None => table.tombstone_version(id).filter(|_| is_on_quorum_side)?,
    };
    Some(ExclusionNotice::new(id, generation, incarnation))
}

/// Returns the verdicts of a node that gains the quorum: from now on, the cluster continues without the members that have failed
/// before.
pub(crate) fn confirm_failures(now: Instant, table: &MemberTable) -> Vec<(NodeId, Observation)> {
    failed_members(table).map(|(id, _)| (id, Observation::Excluded { decided_at: now })).collect()
}

/// Returns the verdicts of a node that lacks the quorum, but sees the same members as a peer that holds it. The cluster continues
/// without the failed members, and this node may later be the only one that can notify them.
pub(crate) fn adopt_verdicts(now: Instant, table: &MemberTable) -> Vec<(NodeId, Observation)> {
    let is_confirmed = |at: &Instant| now.saturating_duration_since(*at) >= PEER_QUORUM_CONFIRMED_AFTER;
    let verdict = |(id, member): (NodeId, &Member)| {
        let decided_at = member.state_changed_at.filter(is_confirmed)?;
        Some((id, Observation::Excluded { decided_at }))
    };
    failed_members(table).filter_map(verdict).collect()
}

/// Revokes the recent verdicts of a node that loses the quorum: it was probably already in the minority when it marked the other
/// members as failed.
pub(crate) fn revoke_recent_verdicts(now: Instant, table: &MemberTable) -> Vec<(NodeId, Observation)> {
    let is_recent = |member: &Member| {
        let verdict = member.observations().failure_verdict;
        verdict.is_some_and(|verdict| {
            now.saturating_duration_since(verdict.decided_at) < VERDICT_CONFIRMED_AFTER
        })
    };
    table
        .iter()
        .filter(|(_, member)| is_recent(member))
        .map(|(id, _)| (id, Observation::ExclusionRevoked))
        .collect()
}

fn failed_members(table: &MemberTable) -> impl Iterator<Item = (NodeId, &Member)> {
    table.iter().filter(|(_, member)| member.state() == NodeState::Failed)
}
