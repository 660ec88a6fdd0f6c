//! Checks that a seed determines the result.

use super::super::NodeState;
use super::simulation::{SimulatedCluster, ms, secs};

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run_scenario = |seed| {
        let mut cluster = SimulatedCluster::converged(8, seed);
        cluster.packet_loss = 0.1;
        cluster.run_for(secs(5));
        cluster.exit_process(3);
        cluster.pause(4);
        cluster.run_for(secs(9) + ms(3));
        cluster.resume(4);
        cluster.run_for(secs(20));
        assert_eq!(cluster.state(0, 3), Some(NodeState::Failed));
        cluster.trace_hash()
    };
    assert_eq!(run_scenario(11), run_scenario(11));
    assert_ne!(run_scenario(11), run_scenario(12), "another seed gives another trace");
}
