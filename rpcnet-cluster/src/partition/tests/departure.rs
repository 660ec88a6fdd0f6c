//! Missing members that stop counting.

use super::{TestDetector, node_id};
use crate::base::NodeState;

#[test]
fn a_leaving_node_counts_successors_only_beside_a_peer_with_the_quorum() {
    let mut node = TestDetector::stable(3);
    node.detector.handle_shutdown([1, 2].map(node_id).into_iter());

    node.peers_in_minority = true;
    node.set_states(&[1, 2], NodeState::Failed);
    node.join(3);
    node.successor = Some(3);

    node.run_for_secs(60);
    assert!(!node.detector.quorum().held);

    node.peers_in_minority = false;
    node.run_for_secs(10);
    assert!(node.detector.quorum().held);
}
