//! The events that a change of a member causes for the application.

use super::transition::Transition;
use crate::base::NodeState::{Alive, Failed, Left, Suspect};
use crate::base::{ClusterEvent, Node, NodeId, NodeState};

/// Returns the events of a transition, in order. `phi` returns the current φ of the member.
pub(crate) fn events_of(
    transition: &Transition,
    local_id: NodeId,
    phi: impl FnOnce() -> f64,
) -> Vec<ClusterEvent> {
    let previous = transition.previous.as_ref();
    let state = transition.current.state;
    let node = transition.current.record.to_node();
    let is_new_process = transition.change.generation;
    let mut events = Vec::new();

    let replaced_process =
        previous.filter(|previous| is_new_process && previous.state.is_visible() && node.id != local_id);
    if let Some(replaced) = replaced_process.filter(|_| state.is_visible()) {
        events.push(ClusterEvent::NodeFailed(replaced.record.to_node()));
    }

    let earlier_state = transition.previous_state().filter(|_| !is_new_process);
    match (earlier_state, state) {
        // The member was already gone when this node first received its record, or its failure is already known.
        (None, Failed | Left) if replaced_process.is_none() => {}
        (Some(Failed | Left), Failed | Left) => {}
        (_, Failed) => events.push(ClusterEvent::NodeFailed(node.clone())),
        (_, Left) => events.push(ClusterEvent::NodeLeft(node.clone())),
        (None | Some(Left), _) => events.push(ClusterEvent::NodeJoined(node.clone())),
        (Some(Failed), _) | (Some(Suspect), Alive) => events.push(ClusterEvent::NodeRecovered(node.clone())),
        (Some(Alive | Suspect), _) => {}
    }

    if state == Suspect && earlier_state != Some(Suspect) {
        events.push(ClusterEvent::NodeSuspected { node: node.clone(), phi: phi() });
    }

    let stays_visible = earlier_state.is_some_and(NodeState::is_visible) && state.is_visible();
    if stays_visible
        && previous.is_some_and(|previous| is_described_differently(previous.record.to_node(), &node))
    {
        events.push(ClusterEvent::TagsChanged(node));
    }
    events
}

/// Returns whether anything except the version differs.
fn is_described_differently(previous: Node, node: &Node) -> bool {
    Node { generation: node.generation, incarnation: node.incarnation, ..previous } != *node
}
