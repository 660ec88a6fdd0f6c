//! Nodes that join a running cluster.

use super::{TestDetector, node_id};
use crate::base::NodeState;

#[test]
fn admits_each_newcomer_after_five_seconds_although_others_keep_joining() {
    let mut node = TestDetector::stable(3);
    for newcomer in 3..9 {
        node.join(newcomer);
        node.run_for_secs(2);
    }
    // The last two joined four and two seconds ago.
    assert_eq!(node.detector.quorum().total, 7);
}

#[test]
fn a_new_member_is_recent_for_five_seconds_although_the_baseline_is_replaced() {
    let mut node = TestDetector::stable(10);
    node.set_states(&[9], NodeState::Failed);
    node.run_for_secs(4);
    node.join(10);
    node.run_for_secs(3);
    assert_eq!(node.detector.quorum().total, 10, "the new member has replaced the lost one");
    assert!(node.detector.is_recent(node_id(10)));
    node.run_for_secs(2);
    assert!(!node.detector.is_recent(node_id(10)));
}
