//! Detects network partitions, decides which side holds the quorum, and detects when a partition has healed.
//!
//! ```text
//!         many members silent at once,       90 % of them are back,       the application's
//!         stable for 5 s, peers agree        views agree for 3 s          reconciliation ends
//! normal ────────────────────────────▶ split ─────────────────────▶ merged ─────────────────▶ normal
//!   │                                   │  ▲
//!   │ many crashes: `MassFailure`       └──┘ other members missing: `PartitionChanged`
//!   ▼
//! normal, with a new baseline
//! ```
//!
//! This module is a state machine without I/O. Membership passes in state changes
//! ([`PartitionDetector::handle_member_change`]) and the reports of peers ([`PartitionDetector::handle_peer_report`]). It
//! calls [`PartitionDetector::evaluate`] after inputs that changed something, and when [`PartitionDetector::next_timeout`]
//! expires.
//!
//! With a `fixed_size`, the quorum is a share of that number, and only such a quorum permits writes. Otherwise it is a share of the
//! *baseline*, the members of the last stable view. This moving majority selects the side of the leader, and the majority of the events.
//! **Only a side that holds the quorum of the baseline may replace the baseline.** Otherwise two sides that lose their members gradually
//! could each become the majority of the members that they still see.
//!
//! The nodes do not agree on the baseline, because that would need consensus. If members change around a partition, both sides can
//! therefore have a leader. `departure` decides when missing members stop counting.

mod baseline;
mod count;
mod departure;
mod exclusion;
mod fixed_size;
mod loss;
mod peer_reports;
mod quorum;
mod split;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::debug;

use crate::base::{ClusterEvent, NodeId};

pub(crate) use baseline::MemberChange;
pub(crate) use peer_reports::PeerReport;
pub use quorum::{Quorum, QuorumRule};
pub(crate) use view::{PartitionOutput, ViewSnapshot};

use baseline::Baseline;
use exclusion::LateNews;
use loss::{Loss, classify_loss};
use peer_reports::PeerReports;
use quorum::QuorumTracker;
use split::{CONTACT_INTERVAL, CONTACTED_PEERS_MAX, Split};

/// The view is stable when no member was lost or came back for this time.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// An additional delay before a partition is reported, while the peers on this side see different members.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the wait for a stable view, for clusters in which members come and go all the time: after this time the first
/// baseline is formed, and lost members count as crashed.
const CHANGE_EXPIRES_AFTER: Duration = Duration::from_secs(30);
/// A node counts as established this time after it formed its baseline. Nodes that start together form theirs within about a
/// second, so they do not regard each other as established.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(3);
/// A joining node has met most members of the cluster when it has met no further one for this time. It is shorter than
/// [`STABLE_AFTER`], after which the other nodes can select the node as their leader.
const JOINED_AFTER: Duration = Duration::from_secs(2);
/// The interval at which the state is evaluated while a change is in progress.
const EVALUATION_INTERVAL: Duration = Duration::from_millis(500);

/// The partition detector of one node.
#[derive(Debug, Default)]
pub(crate) struct PartitionDetector {
    quorum_rule: QuorumRule,
    /// The share of the baseline whose loss is reported as a partition or mass failure.
    loss_threshold: f64,
    /// The application reconciles its data after the views have merged, and before the partition counts as healed.
    has_reconcile_hook: bool,
    baseline: Baseline,
    peer_reports: PeerReports,
    /// The reported partition that has not healed yet.
    split: Option<Split>,
    isolated_since: Option<Instant>,
    /// The time of the last loss that was reported as a mass failure, so that it is reported once.
    last_reported_crashes: Option<Instant>,
    /// The last classification that was logged.
    last_loss: Loss,
    quorum: QuorumTracker,
    /// The hash of the visible members when this node's side last held the quorum.
    last_quorum_view: u16,
    /// When this node resumed after a pause, until it has contacted a majority again.
    contact_needed_since: Option<Instant>,
    late_news: LateNews,
    started_at: Option<Instant>,
    formed_at: Option<Instant>,
    is_established: bool,
    /// An established node responded before this node had a baseline, so this node joins a running cluster.
    joins_running_cluster: bool,
    /// Something changed since the last evaluation.
    dirty: bool,
    last_evaluation: Option<Instant>,
    next_evaluation: Option<Instant>,
    outputs: VecDeque<PartitionOutput>,
}

impl PartitionDetector {
    /// Creates the detector of a node that knows no other member. `hash` is the hash of `me`.
    ///
    /// `settings` are the quorum rule, the loss threshold, and whether the application has a reconciliation hook.
    pub(crate) fn new(settings: (QuorumRule, f64, bool), me: NodeId, hash: u16) -> Self {
        let (quorum_rule, loss_threshold, has_reconcile_hook) = settings;
        let baseline = Baseline::new(me, hash);
        Self { quorum_rule, loss_threshold, has_reconcile_hook, baseline, dirty: true, ..Self::default() }
    }

    /// Handles a changed member state. `hash` is the hash of the member's id.
    pub(crate) fn handle_member_change(&mut self, now: Instant, change: &MemberChange, hash: u16) {
        self.late_news.record_change(change);
        self.baseline.apply_change(now, change, hash);
        self.dirty = true;
    }

    /// Handles the report that a packet from a monitored peer contains.
    pub(crate) fn handle_peer_report(&mut self, now: Instant, peer: NodeId, report: PeerReport) {
        self.joins_running_cluster |= report.is_established && !self.baseline.is_formed;
        self.peer_reports.record(now, peer, report);
    }

    /// Returns whether this node has belonged to a stable cluster for several seconds.
    pub(crate) fn is_established(&self) -> bool {
        self.is_established
    }

    /// Returns whether this node has formed its first baseline. Until then, it holds no quorum.
    pub(crate) fn has_baseline(&self) -> bool {
        self.baseline.is_formed
    }

    /// Keeps the processes that have ended out of the first baseline. During a long wait for it, they could become its majority.
    pub(crate) fn forget_crashed_members(&mut self) {
        debug_assert!(!self.baseline.is_formed, "only a side with the quorum may change its baseline");
        self.baseline.lost.retain(|_, member| !member.crashed);
    }

    /// Returns this node's report for outgoing packets: the hash of its view, and whether it is in a minority.
    ///
    /// A node reports a minority as soon as it misses its quorum, which is seconds before a partition is detected. A process
    /// that restarts on this side would otherwise form its own baseline, and hold the quorum of it, in the meantime.
    pub(crate) fn local_side(&self) -> (u16, bool) {
        let is_minority_of_split = self.split.as_ref().is_some_and(Split::must_reconcile);
        let misses_quorum =
            self.baseline.is_formed && self.baseline.has_losses() && !self.quorum.current.held;
        (self.baseline.view_hash, is_minority_of_split || misses_quorum)
    }

    pub(crate) fn quorum(&self) -> Quorum {
        self.quorum.current
    }

    /// Returns whether baseline members are missing or a partition has not healed yet.
    ///
    /// The other side may have marked members of this side as failed, and that gossip can still arrive.
    pub(crate) fn has_missing_members(&self) -> bool {
        self.split.is_some() || self.baseline.has_losses()
    }

    /// Returns whether two thirds of the monitored peers see the same members as this node.
    pub(crate) fn is_view_agreed(&self, observed: &[NodeId]) -> bool {
        self.peer_reports.two_thirds_match(observed, |report| report.view_hash == self.baseline.view_hash)
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.next_evaluation
    }

    pub(crate) fn poll_output(&mut self) -> Option<PartitionOutput> {
        self.outputs.pop_front()
    }

    /// Returns whether [`evaluate`](Self::evaluate) must run now. `has_late_peer` is whether a monitored peer currently
    /// does not respond.
    pub(crate) fn is_due(&self, now: Instant, is_isolated: bool, has_late_peer: bool) -> bool {
        let evaluated_recently =
            self.last_evaluation.is_some_and(|at| elapsed_since(now, at) < EVALUATION_INTERVAL);
        let has_expired = self.next_evaluation.is_some_and(|at| at <= now);
        self.dirty
            || self.contact_needed_since.is_some()
            || self.isolated_since.is_some() != is_isolated
            || has_expired
            || (has_late_peer && !evaluated_recently)
    }

    /// Returns whether a reported partition has not healed yet.
    ///
    /// Returns `false` if this node was alone on its side: the node itself may be faulty then.
    pub(crate) fn is_split(&self) -> bool {
        self.split.as_ref().is_some_and(|split| !split.is_isolated)
    }

    /// Ends the partition after the application has reconciled its data. Does nothing if no reconciliation is in progress.
    pub(crate) fn handle_reconciled(&mut self, now: Instant) {
        if let Some(split) = self.split.take_if(|split| split.is_reconciling) {
            self.heal(now, &split);
        }
    }

    /// Updates the partition state, the baseline and the quorum.
    pub(crate) fn evaluate(&mut self, now: Instant, view: &ViewSnapshot<'_>, rng: &mut Rng) {
        self.dirty = false;
        self.last_evaluation = Some(now);
        self.baseline.update_unresponsive(now, view.unresponsive);
        self.baseline.joined_at.retain(|_, &mut at| elapsed_since(now, at) < STABLE_AFTER);
        let started = *self.started_at.get_or_insert(now);
        self.peer_reports.retain_only(view.observed);
        if self.isolated_since.is_some() != view.is_isolated {
            debug!(is_isolated = view.is_isolated, "isolation of this node changed");
            self.isolated_since = view.is_isolated.then_some(now);
            self.baseline.last_change = Some(now);
        }
        self.merge_after_late_news(now, view);
        self.declare_departures(now, view);
        match self.split.take() {
            Some(split) => self.update_split(now, split, view, rng),
            None if !self.baseline.is_formed => self.form_baseline(now, started, view),
            None => self.evaluate_losses(now, view),
        }
        self.update_quorum(now, view);
        self.is_established = self.formed_at.is_some_and(|at| elapsed_since(now, at) >= ESTABLISHED_AFTER);
        self.next_evaluation = self.needs_reevaluation().then_some(now + EVALUATION_INTERVAL);
    }

    fn needs_reevaluation(&self) -> bool {
        let Baseline { newcomers, joined_at, returned, .. } = &self.baseline;
        let has_doubtful_members = self.baseline.suspect_count() > 0 || self.baseline.has_unresponsive();
        let is_changing = !self.is_established
            || !newcomers.is_empty()
            || !joined_at.is_empty()
            || !returned.is_empty()
            || self.baseline.has_losses()
            || self.isolated_since.is_some()
            || has_doubtful_members;
        is_changing || self.split.is_some() || self.quorum.regained_at().is_some()
    }

    /// Forms the first baseline from all members that this node has met, once the view is stable.
    ///
    /// No baseline is formed while this node is isolated, has not reached the cluster of its seeds, or hears from too few
    /// peers.
    fn form_baseline(&mut self, now: Instant, started: Instant, view: &ViewSnapshot<'_>) {
        if view.not_joined && self.baseline.is_alone() && !self.has_fixed_size() {
            // The wait for a stable view starts with the first member that this node meets. The others follow after it.
            self.started_at = Some(now);
            return;
        }
        let last = self.baseline.last_join.max(self.baseline.last_change).unwrap_or(started);
        let (stable_for, has_expired) =
            (elapsed_since(now, last), elapsed_since(now, started) >= CHANGE_EXPIRES_AFTER);
        // Must happen before the baseline is formed, even if members come and go all the time.
        if stable_for >= JOINED_AFTER || has_expired {
            self.become_youngest_after_join();
        }
        if self.has_fixed_size() {
            return self.form_baseline_of_size(now, view);
        }
        let is_stable = stable_for >= STABLE_AFTER || has_expired;
        if !is_stable || view.is_isolated || !self.peer_reports.are_fresh(now, view.observed) {
            return;
        }
        // This process may have started on the minority side of a partition. It does not know all missing members, so its own
        // baseline could wrongly give it the quorum.
        if self.peer_reports.indicate_minority()
            || view.not_joined && !self.peer_reports.any_from_quorum_side()
        {
            return;
        }
        self.baseline.form();
        self.formed_at = Some(now);
        debug!(members = self.baseline.member_count(), "first baseline formed");
    }

    fn become_youngest_after_join(&mut self) {
        if std::mem::take(&mut self.joins_running_cluster) {
            self.outputs.push_back(PartitionOutput::BecomeYoungest);
        }
    }

    fn evaluate_losses(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        if view.is_isolated {
            return self.evaluate_isolation(now, view);
        }
        let stable_for =
            self.baseline.last_change.map_or(CHANGE_EXPIRES_AFTER, |changed| elapsed_since(now, changed));
        let loss = classify_loss(&self.baseline, self.loss_threshold);
        self.log_loss(loss);
        match loss {
            Loss::None => self.admit_newcomers(now),
            _ if stable_for < STABLE_AFTER => self.expire_old_losses(now, loss, view),
            _ if !self.is_loss_complete(now, view) => {}
            Loss::BelowThreshold | Loss::Gradual => self.rebase_if_quorum_held(view),
            Loss::MassCrash => self.report_mass_failure(view),
            Loss::NetworkPartition if !view.is_healthy => {}
            Loss::NetworkPartition
                if stable_for < STABLE_AFTER + AGREEMENT_TIMEOUT && !self.is_view_agreed(view.observed) => {}
            Loss::NetworkPartition => self.report_split(now, view),
        }
    }

    /// Logs the classification of the missing members when it changes.
    fn log_loss(&mut self, loss: Loss) {
        if std::mem::replace(&mut self.last_loss, loss) == loss {
            return;
        }
        let (lost, members) = (self.baseline.lost.len(), self.baseline.member_count());
        match loss {
            Loss::None => debug!(members, "no baseline member is missing any more"),
            Loss::NetworkPartition => debug!(lost, members, "network partition suspected"),
            _ => debug!(?loss, lost, members, "baseline members are missing"),
        }
    }

    /// Returns whether all members of the other side have probably been marked as failed.
    ///
    /// While many members are suspect or silent, they may be on the other side too, and no side is reported.
    fn is_loss_complete(&self, now: Instant, view: &ViewSnapshot<'_>) -> bool {
        let suspects = self.baseline.suspect_count();
        suspects * 10 <= self.baseline.lost.len() && self.peer_reports.are_fresh(now, view.observed)
    }

    /// Reports a partition with this node alone on its side after 5 s of isolation.
    ///
    /// An isolated node does not mark other members as failed, so there is no loss to classify.
    fn evaluate_isolation(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        let is_stable = self.isolated_since.is_some_and(|at| elapsed_since(now, at) >= STABLE_AFTER);
        if is_stable && self.baseline.member_count() > 1 {
            self.report_split(now, view);
        }
    }

    fn admit_newcomers(&mut self, now: Instant) {
        let Baseline { newcomers, joined_at, returned, last_change, .. } = &mut self.baseline;
        newcomers.retain(|id| joined_at.contains_key(id));
        if last_change.is_none_or(|at| elapsed_since(now, at) >= STABLE_AFTER) {
            returned.clear();
        }
    }

    /// Removes old losses from the baseline although the view is not stable.
    ///
    /// In a cluster whose members come and go all the time, the view may never be stable for 5 s.
    fn expire_old_losses(&mut self, now: Instant, loss: Loss, view: &ViewSnapshot<'_>) {
        let has_expired = self
            .baseline
            .lost
            .values()
            .any(|member| elapsed_since(now, member.failed_at) >= CHANGE_EXPIRES_AFTER);
        if has_expired && loss != Loss::NetworkPartition && self.holds_quorum(view) {
            self.baseline
                .lost
                .retain(|_, member| elapsed_since(now, member.failed_at) < CHANGE_EXPIRES_AFTER);
            self.baseline.newcomers.clear();
        }
    }

    /// Replaces the baseline if this node and its peers hold the quorum. Peers without it keep their baseline, and could later form
    /// a majority with the lost members.
    fn rebase_if_quorum_held(&mut self, view: &ViewSnapshot<'_>) {
        if self.holds_quorum(view)
            && self.peer_reports.two_thirds_match(view.observed, PeerReport::is_from_quorum_side)
        {
            self.baseline.rebase_on_visible();
            debug!(members = self.baseline.member_count(), "baseline replaced by the visible members");
        }
    }

    fn report_mass_failure(&mut self, view: &ViewSnapshot<'_>) {
        if self.last_reported_crashes != self.baseline.last_change {
            self.last_reported_crashes = self.baseline.last_change;
            let nodes: Vec<_> = self.baseline.lost.keys().copied().collect();
            self.late_news.record_mass_failure(&nodes);
            self.emit_event(ClusterEvent::MassFailure { nodes });
        }
        self.rebase_if_quorum_held(view);
    }

    fn report_split(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        let (own_side, other_side) = self.sides(view);
        let silent_since =
            self.baseline.lost.values().map(|member| member.silent_since).chain(self.isolated_since).min();
        let in_minority = !self.holds_quorum(view);
        let lost = other_side.iter().copied().collect();
        let mut split = Split::new(now, silent_since.unwrap_or(now), lost, in_minority);
        split.is_isolated = own_side.len() == 1;
        self.split = Some(split);
        debug!(
            own_side = own_side.len(),
            other_side = other_side.len(),
            in_minority,
            "network partition detected"
        );
        let (minority, majority) = if in_minority { (own_side, other_side) } else { (other_side, own_side) };
        self.emit_event(ClusterEvent::PartitionDetected { minority, majority });
    }

    /// Updates a reported partition: contacts the other side, and detects whether the sides have merged or changed.
    fn update_split(&mut self, now: Instant, mut split: Split, view: &ViewSnapshot<'_>, rng: &mut Rng) {
        if split.next_contact <= now {
            split.next_contact = now + CONTACT_INTERVAL;
            let missing: Vec<_> = self.baseline.lost.values().map(|member| member.addr).collect();
            self.outputs
                .push_back(PartitionOutput::ContactPeers(rng.choose_multiple(missing, CONTACTED_PEERS_MAX)));
        }
        let is_root_agreed =
            self.peer_reports.two_thirds_match(view.observed, |report| report.root_hash == view.root_hash);
        let is_partly_rejoined =
            split.is_partly_rejoined(now, &self.baseline, view.is_isolated) && self.holds_quorum(view);
        let is_mostly_rejoined =
            split.is_mostly_rejoined(&self.baseline, view.is_isolated) && self.sees_majority(view);
        if is_partly_rejoined || is_mostly_rejoined || self.is_replenished(&split, view) {
            if split.must_reconcile() && !std::mem::replace(&mut split.has_become_youngest, true) {
                self.outputs.push_back(PartitionOutput::BecomeYoungest);
            }
            // Outdated reports would agree with this node for as long as it is cut off.
            let is_view_agreed =
                self.peer_reports.are_fresh(now, view.observed) && self.is_view_agreed(view.observed);
            if split.update_agreement(now, (is_view_agreed, is_root_agreed)) && !split.is_reconciling {
                if self.has_fixed_size() {
                    // The replacements of lost members can have accepted writes on the other side.
                    split.lost.extend(&self.baseline.newcomers);
                }
                let (rejoined, missing) = split.rejoined_and_missing(&self.baseline, view.is_isolated);
                debug!(rejoined = rejoined.len(), missing = missing.len(), "views merged after a partition");
                self.emit_event(ClusterEvent::ViewsMerged { rejoined, missing });
                if !self.has_reconcile_hook {
                    return self.heal(now, &split);
                }
                split.is_reconciling = true;
            }
        } else {
            split.update_agreement(now, (false, false));
            split.is_reconciling = false;
            self.report_split_change(now, &mut split, view);
        }
        self.split = Some(split);
    }

    /// Reports the new sides of the partition if members were lost or came back since the last report, and the view is stable
    /// again.
    fn report_split_change(&mut self, now: Instant, split: &mut Split, view: &ViewSnapshot<'_>) {
        let Some(changed) = self.baseline.last_change.filter(|&changed| changed > split.last_reported) else {
            return;
        };
        if elapsed_since(now, changed) < STABLE_AFTER || !self.is_loss_complete(now, view) {
            return;
        }
        let (own_side, other_side) = self.sides(view);
        split.last_reported = now;
        split.lost.extend(&other_side);
        split.was_excluded |= split.in_minority;
        split.in_minority = !self.holds_quorum(view);
        debug!(
            own_side = own_side.len(),
            other_side = other_side.len(),
            in_minority = split.in_minority,
            "network partition changed"
        );
        let (minority, majority) =
            if split.in_minority { (own_side, other_side) } else { (other_side, own_side) };
        self.emit_event(ClusterEvent::PartitionChanged { minority, majority });
    }

    fn heal(&mut self, now: Instant, split: &Split) {
        let (rejoined, missing) = split.rejoined_and_missing(&self.baseline, self.isolated_since.is_some());
        self.baseline.rebase_on_visible();
        // The other side may already have selected one of these members as the leader.
        self.baseline.joined_at.clear();
        self.last_loss = Loss::None;
        self.quorum.handle_healed(now);
        self.dirty = true;
        self.next_evaluation = Some(now);
        let duration = elapsed_since(now, split.started_at);
        debug!(rejoined = rejoined.len(), missing = missing.len(), ?duration, "network partition healed");
        self.emit_event(ClusterEvent::PartitionHealed { rejoined, missing, duration });
    }

    /// Returns the baseline members on this node's side, and those on the other side.
    fn sides(&self, view: &ViewSnapshot<'_>) -> (Vec<NodeId>, Vec<NodeId>) {
        let visible = (view.visible_members)().into_iter().map(|(id, _)| id);
        let visible = visible.filter(|id| !self.baseline.newcomers.contains(id));
        let (own_side, unreachable): (Vec<_>, Vec<_>) =
            visible.partition(|&id| !view.is_isolated || id == view.local_id);
        let other_side: BTreeSet<_> = self.baseline.lost.keys().copied().chain(unreachable).collect();
        (own_side, other_side.into_iter().collect())
    }

    fn emit_event(&mut self, event: ClusterEvent) {
        self.outputs.push_back(PartitionOutput::Event(event));
    }
}

fn elapsed_since(now: Instant, then: Instant) -> Duration {
    now.saturating_duration_since(then)
}
