//! The quorum of a fixed size, where the detection of failures matters.

use super::simulation::{SimulatedCluster, addr, ms, secs};
use crate::{ClusterEvent, QuorumRule};

fn cluster_of_size(size: usize, nodes: usize) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::empty(1);
    cluster.quorum_rule = QuorumRule::FixedSize(size.try_into().unwrap());
    cluster.start_and_converge(nodes);
    cluster.run_for(secs(6));
    cluster
}

fn holds_quorum(cluster: &SimulatedCluster, index: usize) -> bool {
    cluster.hosts[index].membership.holds_quorum(cluster.now())
}

#[test]
fn a_new_node_gets_no_quorum_from_the_outdated_members_of_an_isolated_seed() {
    for size in [5, 21, 35, 61, 101] {
        let mut cluster = cluster_of_size(size, size - 1);
        cluster.split_at(1);
        cluster.run_for(secs(12));

        let new = cluster.start_node(&[addr(0)]);
        for other in 1..new {
            cluster.block_link(new, other);
            cluster.block_link(other, new);
        }
        for _ in 0..150 {
            cluster.run_for(ms(100));
            assert_eq!(
                [0, new, 1].map(|index| holds_quorum(&cluster, index)),
                [false, false, true],
                "{size}"
            );
        }
    }
}

#[test]
fn a_short_pause_in_the_majority_does_not_end_a_partition() {
    let mut cluster = cluster_of_size(5, 5);
    cluster.split_at(2);
    cluster.run_for(secs(30));

    cluster.pause(4);
    assert!(cluster.run_until(secs(10), |cluster| !holds_quorum(cluster, 2)).is_some());
    cluster.resume(4);
    cluster.run_for(secs(20));

    let is_healed = |event: &&ClusterEvent| matches!(event, ClusterEvent::PartitionHealed { .. });
    assert!(holds_quorum(&cluster, 2));
    assert!(!cluster.events_after(2, secs(0)).iter().any(is_healed));
}

#[test]
fn nodes_that_reach_each_other_only_through_a_third_one_get_their_first_quorum() {
    let mut cluster = cluster_of_size(3, 2);
    let new = cluster.start_node(&[addr(0)]);
    cluster.block_link(new, 1);
    cluster.block_link(1, new);
    cluster.run_for(secs(15));

    assert!((0..3).all(|index| holds_quorum(&cluster, index)));
}
