//! The last remaining nodes of a cluster, and clusters whose halves have removed each other's members.

use super::super::NodeState;
use super::super::limits::FAILED_RETENTION;
use super::simulation::{SimulatedCluster, addr, ms, secs};
use crate::test_support::environment::sweep_size;

/// Creates two nodes that know each other and have another seed that refuses connections.
fn two_nodes_with_dead_seed(seed: u64) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::empty(seed);
    cluster.start_node(&[addr(99)]);
    cluster.start_node(&[addr(0), addr(99)]);
    assert!(cluster.run_until(secs(5), |cluster| cluster.all_views_have(2)).is_some());
    cluster.run_for(secs(3) + ms(100 * seed));
    cluster
}

#[test]
fn the_last_node_detects_a_failure_although_a_seed_refuses_connections() {
    for seed in 0..sweep_size(2, 5) {
        let mut cluster = two_nodes_with_dead_seed(seed);
        cluster.silence_host(1);
        let elapsed = cluster.run_until(secs(40), |cluster| cluster.state(0, 1) == Some(NodeState::Failed));
        println!("silent n=2 with a dead seed: {elapsed:?}");
        assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(19)), "{elapsed:?}");
    }
}

#[test]
fn halves_rejoin_after_they_have_removed_each_other() {
    for nodes in [2, 4, 6] {
        let mut cluster = SimulatedCluster::converged(nodes, nodes as u64);
        let half = nodes / 2;
        let pairs = (0..half).flat_map(|a| (half..nodes).map(move |b| (a, b)));
        let pairs: Vec<_> = pairs.collect();
        pairs.iter().for_each(|&(a, b)| {
            cluster.block_link(a, b);
            cluster.block_link(b, a);
        });
        assert!(cluster.run_until(secs(60), |cluster| cluster.all_views_have(half)).is_some());
        let tomorrow = cluster.now() + FAILED_RETENTION;
        cluster.hosts.iter_mut().for_each(|host| host.membership.sweep(tomorrow));
        cluster.unblock_links();
        // Contacting a seed again can take 15 s plus a timeout.
        let elapsed = cluster.run_until(secs(30), |cluster| cluster.all_views_have(nodes));
        println!("forgotten halves of {nodes}: {elapsed:?}");
        assert!(elapsed.is_some(), "{nodes} nodes form one cluster again");
        cluster.assert_events_match_views();
    }
}

#[test]
fn a_node_joins_another_one_that_replaced_its_seed() {
    for seed in 0..sweep_size(2, 5) {
        let mut cluster = SimulatedCluster::converged(2, seed);
        cluster.exit_process(0);
        let newcomer = cluster.start_node(&[]);
        cluster.restart(newcomer, addr(0), &[]);
        let elapsed = cluster.run_until(secs(30), |cluster| cluster.all_views_have(2));
        println!("replaced seed: {elapsed:?}");
        assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(10)), "{elapsed:?}");
        assert_eq!(cluster.state(1, 0), Some(NodeState::Failed));
        cluster.assert_events_match_views();
    }
}
