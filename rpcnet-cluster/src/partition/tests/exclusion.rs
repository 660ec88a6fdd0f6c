//! Tests of pauses, and of partitions that a node notices after their end.

use super::{MemberChange, TestDetector, member_change, node_hash, node_ids};
use crate::base::{ClusterEvent, NodeState};

#[test]
fn after_a_pause_a_node_holds_the_quorum_only_when_a_majority_has_responded() {
    let mut node = TestDetector::stable(5);
    node.without_contact = true;
    node.detector.handle_pause(node.now);
    node.run_for_secs(20);
    assert!(!node.detector.quorum().held);
    node.without_contact = false;
    node.run_for_secs(1);
    assert!(node.detector.quorum().held, "there is no delay after the contact");
}

#[test]
fn a_node_that_was_marked_as_failed_reconciles_before_it_holds_the_quorum_again() {
    let mut node = TestDetector::stable(5);
    assert!(node.detector.handle_exclusion());
    node.run_for_secs(2);
    assert!(!node.detector.quorum().held);
    assert_eq!(node.take_events(), []);
    node.run_for_secs(3);
    let events = node.take_events();
    let [ClusterEvent::ViewsMerged { rejoined, .. }, ClusterEvent::PartitionHealed { .. }] = &events[..]
    else {
        panic!("{events:?}")
    };
    assert_eq!(rejoined, &node_ids(1..5));
    assert!(node.detector.quorum().held);
}

/// Another loss during the reconciliation must not end it.
#[test]
fn an_excluded_node_that_loses_further_members_still_reconciles_first() {
    let mut node = TestDetector::stable(7);
    node.detector.handle_exclusion();
    node.run_for_secs(1);
    node.set_states(&[5, 6], NodeState::Failed);
    for _ in 0..60 {
        node.run_for_secs(1);
        let has_healed =
            node.events.iter().any(|event| matches!(event, ClusterEvent::PartitionHealed { .. }));
        assert_eq!(node.detector.quorum().held, has_healed);
    }
    assert!(node.detector.quorum().held);
}

/// The last reports of the silent peers still agree with this node.
#[test]
fn an_excluded_node_does_not_reconcile_while_it_is_cut_off() {
    let mut node = TestDetector::stable(5);
    node.detector.handle_exclusion();
    node.unresponsive = vec![1, 2, 3, 4];
    node.run_for_secs(20);
    assert_eq!(node.take_events(), []);
    node.unresponsive.clear();
    node.run_for_secs(10);
    let events = node.take_events();
    assert!(matches!(events[..], [ClusterEvent::ViewsMerged { .. }, ClusterEvent::PartitionHealed { .. }]));
}

/// A firewall that rejects connections looks like crashed processes.
#[test]
fn members_of_a_mass_failure_that_are_alive_count_as_the_other_side_of_a_partition() {
    for restarted in [false, true] {
        let mut node = TestDetector::stable(5);
        (3..5).for_each(|other| node.change_member(other, Some(NodeState::Alive), NodeState::Failed, true));
        node.run_for_secs(20);
        assert_eq!(node.take_events(), [ClusterEvent::MassFailure { nodes: node_ids(3..5) }]);
        for other in 3..5 {
            let change = member_change(other, Some(NodeState::Failed), NodeState::Alive, false);
            node.detector.handle_member_change(
                node.now,
                &MemberChange { restarted, ..change },
                node_hash(other),
            );
            node.states[other] = NodeState::Alive;
        }
        node.run_for_secs(10);
        let events = node.take_events();
        if restarted {
            assert_eq!(events, []);
        } else {
            let [ClusterEvent::ViewsMerged { rejoined, .. }, ClusterEvent::PartitionHealed { .. }] =
                &events[..]
            else {
                panic!("{events:?}")
            };
            assert_eq!(rejoined, &node_ids(3..5));
        }
        assert!(node.detector.quorum().held, "this side has held the quorum all the time");
    }
}

/// The node was alone with one other node while the rest of the cluster continued.
#[test]
fn a_minority_that_becomes_part_of_the_majority_reconciles_before_it_holds_the_quorum() {
    let mut node = TestDetector::stable(7);
    node.set_states(&[2, 3, 4, 5, 6], NodeState::Failed);
    node.run_for_secs(10);
    node.take_events();
    node.set_states(&[2, 3, 4], NodeState::Alive);
    for _ in 0..60 {
        node.run_for_secs(1);
        let has_healed =
            node.events.iter().any(|event| matches!(event, ClusterEvent::PartitionHealed { .. }));
        assert_eq!(node.detector.quorum().held, has_healed);
    }
    assert!(node.detector.quorum().held);
}
