//! Clusters of one, two and three nodes.

use super::super::{ClusterEvent, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

#[test]
fn a_single_node_keeps_running_and_reports_its_unreachable_seed() {
    let mut cluster = SimulatedCluster::empty(1);
    let seed = addr(99);
    cluster.start_node(&[seed]);
    cluster.run_for(secs(120));
    assert_eq!(cluster.hosts[0].view.len(), 1, "a seed is not a member");
    let attempts = cluster.seeds_unreachable.len();
    assert!((8..30).contains(&attempts), "retries with backoff: {attempts} attempts");
    assert!(cluster.seeds_unreachable.iter().all(|&(_, reported, _)| reported == seed));
    assert!(!cluster.hosts[0].has_joined);
}

#[test]
fn one_of_two_nodes_detects_a_silent_peer_after_the_maximum_timeout() {
    for seed in 0..sweep_size(2, 10) {
        let mut cluster = SimulatedCluster::converged(2, seed);
        cluster.run_for(ms(100 * seed));
        cluster.silence_host(1);
        let elapsed = cluster.run_until(secs(30), |cluster| cluster.state(0, 1) == Some(NodeState::Failed));
        println!("silent n=2: {elapsed:?}");
        assert!(elapsed.is_some_and(|elapsed| elapsed >= secs(18) && elapsed <= secs(19)), "{elapsed:?}");
        assert_eq!(cluster.hosts[0].view.len(), 1);
    }
}

#[test]
fn a_new_node_does_not_revive_a_failed_one() {
    let mut cluster = SimulatedCluster::converged(2, 3);
    cluster.silence_host(1);
    cluster.run_for(secs(25));
    let third = cluster.start_node(&[addr(0)]);
    cluster.run_for(secs(30));
    assert_eq!(cluster.state(0, 1), Some(NodeState::Failed));
    assert_ne!(cluster.state(third, 1), Some(NodeState::Alive));
    cluster.assert_events_match_views();
}

#[test]
fn the_last_of_three_nodes_detects_both_failures() {
    let mut cluster = SimulatedCluster::converged(3, 4);
    cluster.silence_host(1);
    cluster.silence_host(2);
    let elapsed = cluster.run_until(secs(60), |cluster| cluster.all_views_have(1));
    println!("two of three silent: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(25)), "{elapsed:?}");
}

#[test]
fn two_nodes_rejoin_after_a_broken_link() {
    let mut cluster = SimulatedCluster::converged(2, 5);
    cluster.block_link(0, 1);
    cluster.block_link(1, 0);
    assert!(cluster.run_until(secs(30), |cluster| cluster.all_views_have(1)).is_some());
    cluster.unblock_links();
    let elapsed = cluster.run_until(secs(20), |cluster| cluster.all_views_have(2));
    println!("two nodes heal: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(5)), "{elapsed:?}");
    let recovered =
        |event: &&ClusterEvent| matches!(event, ClusterEvent::NodeRecovered(node) if node.id == id(1));
    assert_eq!(cluster.events_after(0, secs(0)).iter().filter(|event| recovered(event)).count(), 1);
    cluster.assert_events_match_views();
}

#[test]
fn joins_through_the_second_seed_if_the_first_is_unreachable() {
    let mut cluster = SimulatedCluster::empty(6);
    cluster.start_node(&[]);
    let joiner = cluster.start_node(&[addr(77), addr(0)]);
    let elapsed = cluster.run_until(secs(5), |cluster| cluster.all_views_have(2));
    assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(500)), "{elapsed:?}");
    assert!(cluster.hosts[joiner].has_joined);
    assert!(cluster.seeds_unreachable.iter().any(|&(index, seed, _)| (index, seed) == (joiner, addr(77))));
}

#[test]
fn joins_a_seed_that_starts_later() {
    let mut cluster = SimulatedCluster::empty(7);
    cluster.start_node(&[addr(1)]);
    cluster.run_for(secs(40));
    cluster.start_node(&[]);
    let elapsed = cluster.run_until(secs(30), |cluster| cluster.all_views_have(2));
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(16)), "{elapsed:?}");
}
