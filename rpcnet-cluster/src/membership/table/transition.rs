//! Applies updates to members, and everything that follows from a change: gossip, events and timers.

use std::time::Instant;

use tracing::debug;

use super::broadcast_queue::BroadcastPriority;
use super::record::{MemberRecord, MemberUpdate};
use super::table::{PreviousMember, Transition};
use super::{ClusterEvent, Membership, MembershipOutput, Node, NodeId, NodeState};

/// The origin of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpdateSource {
    /// A datagram from any node.
    Gossip,
    /// The member itself.
    Owner,
    /// A stream, which may carry many records. `rebroadcast` tells whether to forward them as gossip.
    Stream { rebroadcast: bool },
    /// A decision of this node.
    Local,
}

impl Membership {
    /// Merges an update about a member, or responds to it if it is about this node.
    pub(super) fn merge_update(&mut self, now: Instant, update: MemberUpdate, source: UpdateSource) {
        if update.id() == self.local_id {
            self.handle_self_update(now, &update);
            return;
        }
        if !self.is_claim_held_back(now, &update) {
            self.merge_checked_update(now, update, source);
        }
    }

    /// Merges an update about another member whose address need not be checked.
    pub(super) fn merge_checked_update(
        &mut self,
        now: Instant,
        mut update: MemberUpdate,
        source: UpdateSource,
    ) {
        let may_be_outdated =
            matches!(source, UpdateSource::Stream { .. }) || self.may_be_from_other_side(now, update.id());
        let downgraded = may_be_outdated && self.downgrade_to_suspect(&mut update);
        // Forwarded as gossip, the update would immediately mark the member as failed on other nodes.
        let source = if downgraded && update.status().suspicion_reports.confirmed_dead_count() >= 2 {
            UpdateSource::Stream { rebroadcast: false }
        } else {
            source
        };
        if let Some(transition) = self.table.apply_update(now, &update, &mut self.rng) {
            self.apply_transition(now, &transition, source);
        }
        if downgraded {
            self.suspect_notices.push(update.id());
        }
    }

    /// Changes a failure verdict that may be outdated into a suspicion, and returns whether it did.
    ///
    /// A sync, or gossip while a partition heals, can deliver an old verdict from the other side. The member is visible
    /// on this node, so it gets a suspicion timeout to refute the verdict, and a notice. Otherwise both sides of a
    /// partition would declare each other failed when it heals.
    fn downgrade_to_suspect(&self, update: &mut MemberUpdate) -> bool {
        let member = self.table.get(update.id()).filter(|member| member.state().is_visible());
        let status = update.status();
        let is_verdict = match status.state {
            NodeState::Failed => true,
            NodeState::Suspect => status.suspicion_reports.confirmed_dead_count() >= 2,
            NodeState::Alive | NodeState::Left => false,
        };
        let downgraded =
            is_verdict && member.is_some_and(|member| update.generation() >= member.record.generation);
        if downgraded {
            debug!(
                node = ?self.local_id,
                member = ?update.id(),
                "failure verdict may be outdated: treated as a suspicion"
            );
            update.set_state(NodeState::Suspect);
        }
        downgraded
    }

    /// Replaces this node's own record.
    pub(super) fn update_local_record(&mut self, now: Instant, record: MemberRecord) {
        if let Some(transition) =
            self.table.apply_update(now, &MemberUpdate::Full(record.into()), &mut self.rng)
        {
            self.apply_transition(now, &transition, UpdateSource::Owner);
        }
    }

    /// Forwards a change of the table, emits its events and updates the timers.
    pub(super) fn apply_transition(&mut self, now: Instant, transition: &Transition, source: UpdateSource) {
        let id = transition.id;
        let Some(member) = self.table.get(id) else { return };
        let (state, node) = (member.state(), member.record.to_node());
        debug!(
            node = ?self.local_id,
            member = ?id,
            ?state,
            previous_state = ?transition.previous.as_ref().map(|previous| previous.state),
            generation = node.generation.0,
            incarnation = node.incarnation.0,
            reports = ?member.record.status.suspicion_reports,
            ?source,
            "member updated"
        );
        if source != (UpdateSource::Stream { rebroadcast: false }) {
            let full = transition.change.generation || transition.change.tags;
            self.broadcasts.push(id, broadcast_priority(transition, state), full);
        }
        self.record_refutation(now, transition, &node);
        self.record_member_change(now, transition);
        self.emit_transition_events(now, transition, &node, state);
        self.monitors_stale |= transition.previous.as_ref().is_none_or(|previous| previous.state != state);
        if id == self.local_id {
            return;
        }
        if transition.previous.as_ref().is_some_and(|previous| is_newer(&node, &previous.node)) {
            self.suspicion_timers.cancel(id);
        }
        if state == NodeState::Suspect {
            self.schedule_suspicion(now, id, source);
        } else {
            self.suspicion_timers.cancel(id);
        }
    }

    /// Starts a backoff if the member refuted a suspicion of this node.
    fn record_refutation(&mut self, now: Instant, transition: &Transition, node: &Node) {
        let Some(previous) = transition.previous.as_ref().filter(|previous| previous.suspected_locally)
        else {
            return;
        };
        let refuted = !transition.change.generation && node.incarnation > previous.node.incarnation;
        // A suspicion caused by a network partition was justified. A backoff would delay the detection of the next
        // partition.
        let mistaken = refuted && !self.partition_detector.is_split();
        if refuted {
            debug!(
                node = ?self.local_id,
                member = ?transition.id,
                mistaken,
                "member refuted a suspicion of this node"
            );
        }
        if let Some(member) = self.table.get_mut(transition.id).filter(|_| refuted) {
            if mistaken {
                member.observations_mut().suspicion_backoff.record_refutation(now);
            }
            if previous.confirmed_dead_locally {
                member.observations_mut().suspicion_backoff.refusal_disproved_in = Some(node.generation);
            }
        }
    }

    fn emit_transition_events(
        &mut self,
        now: Instant,
        transition: &Transition,
        node: &Node,
        state: NodeState,
    ) {
        let previous = transition.previous.as_ref();
        let replaced_process = previous.filter(|previous| {
            transition.change.generation && previous.state.is_visible() && transition.id != self.local_id
        });
        if let Some(previous) = replaced_process.filter(|_| state.is_visible()) {
            self.emit_event(ClusterEvent::NodeFailed(previous.node.clone()));
        }
        let state_in_same_generation =
            previous.filter(|_| !transition.change.generation).map(|previous| previous.state);
        match (state_in_same_generation, state) {
            // The member was already gone when this node first received its record, or its failure is already known.
            (None, NodeState::Failed | NodeState::Left) if replaced_process.is_none() => {}
            (Some(NodeState::Failed | NodeState::Left), NodeState::Failed | NodeState::Left) => {}
            (_, NodeState::Failed) => self.emit_event(ClusterEvent::NodeFailed(node.clone())),
            (_, NodeState::Left) => self.emit_event(ClusterEvent::NodeLeft(node.clone())),
            (None | Some(NodeState::Left), _) => self.emit_event(ClusterEvent::NodeJoined(node.clone())),
            (Some(NodeState::Failed), _) | (Some(NodeState::Suspect), NodeState::Alive) => {
                self.emit_event(ClusterEvent::NodeRecovered(node.clone()));
            }
            (Some(NodeState::Alive | NodeState::Suspect), _) => {}
        }
        if state == NodeState::Suspect && state_in_same_generation != Some(NodeState::Suspect) {
            let phi = self.phi_of(now, node.id);
            self.emit_event(ClusterEvent::NodeSuspected { node: node.clone(), phi });
        }
        let description_changed =
            previous.is_some_and(|previous| is_described_differently(&previous.node, node));
        if description_changed
            && state_in_same_generation.is_some_and(NodeState::is_visible)
            && state.is_visible()
        {
            self.emit_event(ClusterEvent::TagsChanged(node.clone()));
        }
    }

    /// Returns the current φ of a member, or 0 if this node does not monitor it.
    pub(super) fn phi_of(&self, now: Instant, id: NodeId) -> f64 {
        self.monitors.get(&id).map_or(0.0, |monitor| monitor.phi(now, &self.phi_params()))
    }

    fn emit_event(&mut self, event: ClusterEvent) {
        self.outputs.push_back(MembershipOutput::Event(event));
    }
}

/// Returns whether anything except the version differs.
fn is_described_differently(previous: &Node, node: &Node) -> bool {
    let same_version =
        Node { generation: node.generation, incarnation: node.incarnation, ..previous.clone() };
    same_version != *node
}

/// Returns whether the node itself has raised its version.
fn is_newer(node: &Node, previous: &Node) -> bool {
    (node.generation, node.incarnation) > (previous.generation, previous.incarnation)
}

fn broadcast_priority(transition: &Transition, state: NodeState) -> BroadcastPriority {
    let previous_state = transition.previous.as_ref().map(|previous: &PreviousMember| previous.state);
    match state {
        NodeState::Failed | NodeState::Left => BroadcastPriority::Departed,
        NodeState::Suspect => BroadcastPriority::Suspected,
        NodeState::Alive if transition.change.generation || previous_state.is_none() => {
            BroadcastPriority::Joined
        }
        NodeState::Alive if transition.change.status => BroadcastPriority::Refuted,
        NodeState::Alive => BroadcastPriority::TagsChanged,
    }
}
