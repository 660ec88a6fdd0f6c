//! Missing members that stop counting.

use super::TestDetector;
use crate::base::NodeState;

#[test]
fn missing_members_stop_counting_when_their_addresses_have_successors() {
    let mut node = TestDetector::stable(3);
    node.set_states(&[1, 2], NodeState::Failed);
    node.join(3);
    node.run_for_secs(60);
    assert!(!node.detector.quorum().held);

    node.successor = Some(3);
    node.run_for_secs(10);
    assert!(node.detector.quorum().held);
}
