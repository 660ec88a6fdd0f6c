//! Tests of the partition detector of one node, in virtual time.

mod departure;
mod exclusion;
mod newcomers;
mod properties;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use uuid::Uuid;

use super::{MemberChange, PartitionDetector, PartitionOutput, PeerReport, QuorumRule, ViewSnapshot};
use crate::base::{ClusterEvent, NodeId, NodeState};

/// The detector of node 0, which monitors all other nodes of its cluster.
struct TestDetector {
    now: Instant,
    detector: PartitionDetector,
    states: Vec<NodeState>,
    /// Nodes that do not respond, independent of their state.
    unresponsive: Vec<usize>,
    /// The node has seeds and has not reached a cluster yet.
    not_joined: bool,
    /// No peer has responded since the last pause of the node.
    without_contact: bool,
    /// The peers report that they do not hold the quorum.
    peers_in_minority: bool,
    /// The node that runs at the address of each lost member.
    successor: Option<usize>,
    events: Vec<ClusterEvent>,
}

fn node_id(node: usize) -> NodeId {
    NodeId::new(Uuid::from_u128(node as u128))
}

fn node_hash(node: usize) -> u16 {
    1 << node
}

impl TestDetector {
    /// Creates a node that has been running for 10 s and holds the quorum.
    fn stable(nodes: usize) -> Self {
        let mut node = Self::new(nodes);
        node.run_for_secs(10);
        assert!(node.detector.quorum().held);
        node
    }

    /// Creates a node that has just started and met all other nodes.
    fn new(nodes: usize) -> Self {
        let mut node = Self {
            now: Instant::now(),
            detector: PartitionDetector::new((QuorumRule::Majority, 0.1, false), node_id(0), node_hash(0)),
            states: vec![NodeState::Alive; nodes],
            unresponsive: Vec::new(),
            not_joined: false,
            without_contact: false,
            peers_in_minority: false,
            successor: None,
            events: Vec::new(),
        };
        (1..nodes).for_each(|other| node.change_member(other, None, NodeState::Alive, false));
        node
    }

    fn change_member(&mut self, node: usize, previous: Option<NodeState>, current: NodeState, crashed: bool) {
        let change = member_change(node, previous, current, crashed);
        self.detector.handle_member_change(self.now, &change, node_hash(node));
        self.states[node] = current;
    }

    /// Adds a node that this node has not met before.
    fn join(&mut self, node: usize) {
        self.states.push(NodeState::Alive);
        self.change_member(node, None, NodeState::Alive, false);
    }

    fn set_states(&mut self, nodes: &[usize], state: NodeState) {
        nodes.iter().for_each(|&node| self.change_member(node, Some(self.states[node]), state, false));
    }

    fn run_for_secs(&mut self, secs: u64) {
        for _ in 0..secs * 2 {
            self.now += Duration::from_millis(500);
            let visible: Vec<_> =
                (0..self.states.len()).filter(|&node| self.states[node].is_visible()).collect();
            let observed: Vec<_> = visible.iter().skip(1).map(|&node| node_id(node)).collect();
            let unresponsive: Vec<_> = self
                .unresponsive
                .iter()
                .map(|&node| node_id(node))
                .filter(|id| observed.contains(id))
                .collect();
            let report = PeerReport {
                in_minority: self.peers_in_minority,
                ..peer_report(self.detector.local_side().0)
            };
            for &other in visible.iter().skip(1).filter(|other| !self.unresponsive.contains(other)) {
                self.detector.handle_peer_report(self.now, node_id(other), report);
            }
            let visible_members = || visible.iter().map(|&node| (node_id(node), true)).collect();
            let view = ViewSnapshot {
                local_id: node_id(0),
                is_isolated: false,
                not_joined: self.not_joined,
                is_healthy: true,
                root_hash: 1,
                observed: &observed,
                unresponsive: &unresponsive,
                contacted_at: (!self.without_contact).then_some(self.now),
                visible_members: &visible_members,
                member_at: &|_| self.successor.map(node_id),
            };
            if self.detector.is_due(self.now, false, !unresponsive.is_empty()) {
                self.detector.evaluate(self.now, &view, &mut Rng::with_seed(1));
            }
            while let Some(output) = self.detector.poll_output() {
                if let PartitionOutput::Event(event) = output {
                    self.events.push(event);
                }
            }
        }
    }

    fn take_events(&mut self) -> Vec<ClusterEvent> {
        std::mem::take(&mut self.events)
    }
}

/// Returns the report of a peer that sees the same members as this node.
fn peer_report(view_hash: u16) -> PeerReport {
    PeerReport { view_hash, root_hash: 1, in_minority: false, is_established: true }
}

fn node_ids(nodes: std::ops::Range<usize>) -> Vec<NodeId> {
    nodes.map(node_id).collect()
}

fn member_change(
    node: usize,
    previous: Option<NodeState>,
    current: NodeState,
    crashed: bool,
) -> MemberChange {
    let addr = SocketAddr::from(([10, 0, 0, 1], node as u16));
    let (id, restarted) = (node_id(node), previous.is_none());
    MemberChange {
        id,
        previous,
        current,
        is_leaving: false,
        crashed,
        restarted,
        counts_for_quorum: true,
        addr,
    }
}

#[test]
fn detects_a_partition_when_members_fail_together_and_heals_it_when_they_return() {
    let mut node = TestDetector::stable(10);
    node.set_states(&[7, 8, 9], NodeState::Failed);
    node.run_for_secs(4);
    assert_eq!(node.take_events(), []);
    node.run_for_secs(3);
    let (minority, majority) = (node_ids(7..10), node_ids(0..7));
    assert_eq!(node.take_events(), [ClusterEvent::PartitionDetected { minority, majority }]);
    node.set_states(&[7, 8, 9], NodeState::Alive);
    node.run_for_secs(5);
    let events = node.take_events();
    assert!(
        matches!(&events[..], [ClusterEvent::ViewsMerged { .. }, ClusterEvent::PartitionHealed { .. }]),
        "{events:?}"
    );
}

#[test]
fn members_that_fail_one_after_another_are_not_reported_as_a_partition() {
    let mut node = TestDetector::stable(12);
    for other in [9, 10, 11] {
        node.set_states(&[other], NodeState::Failed);
        node.run_for_secs(4);
    }
    node.run_for_secs(30);
    assert_eq!(node.take_events(), []);
    assert_eq!(node.detector.quorum().total, 9);
}

#[test]
fn reports_a_mass_failure_when_the_processes_are_known_to_have_ended() {
    let mut node = TestDetector::stable(10);
    (7..10).for_each(|other| node.change_member(other, Some(NodeState::Alive), NodeState::Failed, true));
    node.run_for_secs(20);
    assert_eq!(node.take_events(), [ClusterEvent::MassFailure { nodes: node_ids(7..10) }]);
}

#[test]
fn reports_no_partition_while_silent_members_have_not_failed_yet() {
    let mut node = TestDetector::stable(10);
    node.unresponsive = vec![5, 6, 7, 8, 9];
    node.set_states(&[5, 6], NodeState::Failed);
    node.run_for_secs(30);
    assert_eq!(node.take_events(), []);
    assert_eq!(node.detector.quorum().total, 10);
}

#[test]
fn keeps_the_baseline_after_losing_the_quorum() {
    let mut node = TestDetector::stable(5);
    for other in [1, 2, 3] {
        node.set_states(&[other], NodeState::Failed);
        node.run_for_secs(2);
    }
    node.run_for_secs(60);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible), (false, 2));
}

#[test]
fn nodes_that_join_during_a_partition_do_not_count_for_the_quorum() {
    let mut node = TestDetector::stable(12);
    // Nodes 9 to 11 leave, so that they are new members when they join again.
    node.set_states(&[9, 10, 11], NodeState::Left);
    node.run_for_secs(10);
    node.set_states(&[4, 5, 6, 7, 8], NodeState::Failed);
    node.run_for_secs(6);
    (9..12).for_each(|other| node.change_member(other, None, NodeState::Alive, false));
    node.run_for_secs(30);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible, quorum.total), (false, 4, 9));
}

/// A process that restarts on the minority side needs this information before the partition is reported.
#[test]
fn a_node_without_quorum_reports_a_minority_before_the_partition_is_detected() {
    let mut node = TestDetector::stable(5);
    assert!(!node.detector.local_side().1);
    node.set_states(&[2, 3, 4], NodeState::Failed);
    node.run_for_secs(1);
    assert_eq!(node.take_events(), []);
    assert!(node.detector.local_side().1);
}

#[test]
fn suspect_members_do_not_count_for_the_quorum() {
    let mut node = TestDetector::stable(5);
    node.set_states(&[2, 3, 4], NodeState::Suspect);
    node.run_for_secs(2);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible, quorum.total), (false, 2, 5));
}

/// When a partition heals, each side receives the other side's suspicions, and its members refute them immediately.
#[test]
fn a_suspicion_that_is_refuted_immediately_does_not_affect_the_quorum() {
    let mut node = TestDetector::stable(5);
    node.set_states(&[2, 3, 4], NodeState::Suspect);
    node.set_states(&[2, 3, 4], NodeState::Alive);
    node.run_for_secs(2);
    assert_eq!(node.detector.quorum().epoch, 1);
}

/// A node that raised a wrong suspicion must wait before it may suspect that member again.
#[test]
fn unresponsive_members_do_not_count_for_the_quorum_even_if_they_are_not_suspect() {
    let mut node = TestDetector::stable(5);
    node.unresponsive = vec![2, 3, 4];
    node.set_states(&[1], NodeState::Suspect);
    node.set_states(&[1], NodeState::Alive);
    node.run_for_secs(1);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible), (false, 2));
    node.unresponsive.clear();
    node.run_for_secs(6);
    assert!(node.detector.quorum().held);
}

#[test]
fn reports_no_partition_while_members_that_fell_silent_with_the_lost_ones_come_back() {
    let mut node = TestDetector::stable(10);
    node.set_states(&[5, 6, 7, 8, 9], NodeState::Suspect);
    node.run_for_secs(2);
    node.set_states(&[5, 6], NodeState::Failed);
    node.run_for_secs(10);
    assert_eq!(node.take_events(), []);
    // The link works again, but nodes 5 and 6 have not refuted their failure yet.
    node.set_states(&[7, 8, 9], NodeState::Alive);
    node.run_for_secs(4);
    node.set_states(&[5, 6], NodeState::Alive);
    node.run_for_secs(10);
    assert_eq!(node.take_events(), []);
}

#[test]
fn a_node_that_has_not_reached_its_seeds_does_not_hold_the_quorum() {
    let mut node = TestDetector::new(1);
    node.not_joined = true;
    node.run_for_secs(60);
    assert!(!node.detector.quorum().held);
    node.not_joined = false;
    node.run_for_secs(10);
    assert!(node.detector.quorum().held);
}

#[test]
fn a_node_that_joins_late_waits_for_the_other_members_before_it_holds_the_quorum() {
    let mut node = TestDetector::new(1);
    node.not_joined = true;
    node.run_for_secs(60);
    node.not_joined = false;
    node.states.push(NodeState::Left);
    node.change_member(1, None, NodeState::Alive, false);
    node.run_for_secs(4);
    assert!(!node.detector.quorum().held, "more members may follow the first one");
    node.run_for_secs(6);
    assert!(node.detector.quorum().held);
}

#[test]
fn the_first_baseline_includes_members_that_failed_before_it_was_formed() {
    let mut node = TestDetector::new(3);
    node.run_for_secs(2);
    node.set_states(&[1, 2], NodeState::Failed);
    node.run_for_secs(60);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.total), (false, 3));
}

#[test]
fn a_majority_of_the_first_baseline_holds_the_quorum() {
    let mut node = TestDetector::new(5);
    node.run_for_secs(2);
    node.set_states(&[3, 4], NodeState::Failed);
    assert!(!node.detector.local_side().1, "a node without a baseline does not report a minority");
    node.run_for_secs(20);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible, quorum.total), (true, 3, 5));
}

#[test]
fn a_node_whose_peers_never_respond_does_not_hold_the_quorum() {
    let mut node = TestDetector::new(5);
    node.unresponsive = vec![1, 2, 3, 4];
    node.run_for_secs(60);
    assert!(!node.detector.quorum().held);
}

/// Only a node that holds the quorum may give up the missing members.
#[test]
fn a_partition_heals_without_members_that_crashed_during_it() {
    let mut node = TestDetector::stable(10);
    node.set_states(&[6, 7, 8, 9], NodeState::Failed);
    node.run_for_secs(10);
    node.take_events();
    node.set_states(&[6, 7], NodeState::Alive);
    node.run_for_secs(25);
    assert!(node.take_events().iter().all(|event| matches!(event, ClusterEvent::PartitionChanged { .. })));
    node.run_for_secs(10);
    let events = node.take_events();
    let [ClusterEvent::ViewsMerged { .. }, ClusterEvent::PartitionHealed { rejoined, missing, .. }] =
        &events[..]
    else {
        panic!("{events:?}")
    };
    assert_eq!((rejoined, missing), (&node_ids(6..8), &node_ids(8..10)));
    assert_eq!(node.detector.quorum().total, 8);
}

#[test]
fn a_minority_stays_a_minority_when_only_some_members_come_back() {
    let mut node = TestDetector::stable(10);
    node.set_states(&[3, 4, 5, 6, 7, 8, 9], NodeState::Failed);
    node.run_for_secs(10);
    node.set_states(&[3], NodeState::Alive);
    node.run_for_secs(120);
    let quorum = node.detector.quorum();
    assert_eq!((quorum.held, quorum.visible, quorum.total), (false, 4, 10));
}

/// All members that were lost first are back or have left, but most of the baseline has been lost since.
#[test]
fn a_partition_does_not_heal_while_most_of_the_baseline_is_missing() {
    let mut node = TestDetector::stable(7);
    node.set_states(&[5, 6], NodeState::Failed);
    node.run_for_secs(7);
    assert!(matches!(&node.take_events()[..], [ClusterEvent::PartitionDetected { .. }]));
    // The link works again. Before the views have merged, this node loses the members of its own side.
    node.set_states(&[5, 6], NodeState::Alive);
    node.run_for_secs(1);
    node.set_states(&[5, 6], NodeState::Left);
    node.set_states(&[1, 2, 3, 4], NodeState::Failed);
    node.run_for_secs(60);
    let events = node.take_events();
    assert!(matches!(&events[..], [ClusterEvent::PartitionChanged { .. }]), "{events:?}");
    assert!(!node.detector.quorum().held, "only this node is reachable");
    node.set_states(&[1, 2, 3, 4], NodeState::Alive);
    node.run_for_secs(5);
    assert!(matches!(node.take_events().last(), Some(ClusterEvent::PartitionHealed { .. })));
}

#[test]
fn a_node_that_is_alone_on_its_side_does_not_report_a_split() {
    for (lost, is_split) in [(vec![1, 2, 3, 4], false), (vec![2, 3, 4], true)] {
        let mut node = TestDetector::stable(5);
        assert!(!node.detector.is_split());
        node.set_states(&lost, NodeState::Failed);
        node.run_for_secs(10);
        assert_eq!(node.detector.is_split(), is_split, "{:?}", node.take_events());
    }
}

#[test]
fn an_ended_process_and_one_silent_member_are_not_reported_as_a_partition() {
    let mut node = TestDetector::stable(7);
    node.change_member(5, Some(NodeState::Alive), NodeState::Failed, true);
    node.set_states(&[6], NodeState::Failed);
    node.run_for_secs(20);
    assert_eq!(node.take_events(), []);
    assert_eq!(node.detector.quorum().total, 5);
}

/// With a total above 0, `can_reach_majority` would return `Some(false)`.
#[test]
fn the_quorum_stays_unknown_if_a_member_fails_in_the_first_seconds() {
    let mut node = TestDetector::new(5);
    node.set_states(&[4], NodeState::Failed);
    node.run_for_secs(2);
    assert_eq!(node.detector.quorum().total, 0);
}

/// With a baseline of two, this node would win the tie while its peer and the lost member are two of three.
#[test]
fn the_baseline_shrinks_only_if_the_peers_hold_the_quorum_too() {
    let mut node = TestDetector::stable(3);
    node.peers_in_minority = true;
    node.set_states(&[2], NodeState::Failed);
    node.run_for_secs(20);
    assert_eq!(node.detector.quorum().total, 3);
    node.peers_in_minority = false;
    node.run_for_secs(1);
    assert_eq!(node.detector.quorum().total, 2);
}

#[test]
fn processes_that_end_directly_after_their_start_do_not_take_the_quorum_from_a_majority() {
    let mut node = TestDetector::stable(3);
    (3..9).for_each(|other| node.join(other));
    node.run_for_secs(1);
    node.set_states(&[3, 4, 5, 6, 7, 8], NodeState::Failed);
    node.run_for_secs(20);
    assert_eq!(node.detector.quorum().epoch, 1);
}
