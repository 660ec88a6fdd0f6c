//! Detection times of failed nodes, and the absence of false positives.

use std::time::Duration;

use super::super::NodeState;
use super::simulation::{SimulatedCluster, ms, secs};
use crate::test_support::environment::sweep_size;

/// Returns the time until all other nodes have detected that a host fell silent.
fn silent_host_detection_time(nodes: usize, seed: u64, loss: f64) -> Duration {
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    cluster.packet_loss = loss;
    cluster.run_for(secs(2) + ms(seed * 137 % 1_000));
    let victim = nodes - 1;
    cluster.silence_host(victim);
    let elapsed = cluster.run_until(secs(30), |cluster| cluster.all_others_see(victim, NodeState::Failed));
    assert_eq!(
        cluster.failure_events().len(),
        nodes - 1,
        "each other node reports one failure (seed {seed})"
    );
    cluster.assert_events_match_views();
    elapsed.expect("the silent host is detected")
}

/// Returns the time until all other nodes have detected that a process exited.
fn exited_process_detection_time(nodes: usize, seed: u64, loss: f64) -> Duration {
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    cluster.packet_loss = loss;
    cluster.run_for(secs(2) + ms(seed * 137 % 1_000));
    cluster.exit_process(nodes - 1);
    let elapsed = cluster.run_until(secs(30), |cluster| cluster.all_others_see(nodes - 1, NodeState::Failed));
    assert_eq!(
        cluster.failure_events().len(),
        nodes - 1,
        "each other node reports one failure (seed {seed})"
    );
    elapsed.expect("the exited process is detected")
}

fn print_durations(label: &str, nodes: usize, loss: f64, mut elapsed: Vec<Duration>) -> (Duration, Duration) {
    elapsed.sort();
    let (median, worst) = (elapsed[elapsed.len() / 2], elapsed[elapsed.len() - 1]);
    let (first, runs) = (elapsed[0], elapsed.len());
    println!("{label} n={nodes} loss={loss} runs={runs}: {first:?} / median {median:?} / worst {worst:?}");
    (first, worst)
}

#[test]
fn detects_a_silent_host_within_four_to_eight_seconds() {
    for (nodes, seeds) in sweep_size([(3, 3), (4, 3), (10, 1), (20, 1)], [(3, 8), (4, 8), (10, 3), (100, 1)])
    {
        for loss in [0.0, 0.05] {
            let elapsed = (0..seeds).map(|seed| silent_host_detection_time(nodes, seed, loss)).collect();
            let (first, worst) = print_durations("silent", nodes, loss, elapsed);
            assert!(
                first >= secs(4) && worst <= secs(8),
                "{nodes} nodes, loss {loss}: {first:?} to {worst:?}"
            );
        }
    }
}

#[test]
fn detects_an_exited_process_within_two_seconds() {
    for (nodes, seeds) in [(2, 10), (3, 10), (4, 10), (10, 4), (sweep_size(20, 60), 1)] {
        let elapsed = (0..seeds).map(|seed| exited_process_detection_time(nodes, seed, 0.0)).collect();
        let (_, worst) = print_durations("exit", nodes, 0.0, elapsed);
        assert!(worst <= secs(2), "{nodes} nodes: {worst:?}");
    }
}

#[test]
fn detects_the_failure_of_a_node_that_has_just_joined() {
    for seed in 0..sweep_size(2, 10) {
        let mut cluster = SimulatedCluster::converged(5, seed);
        let newcomer = cluster.start_node(&[super::simulation::addr(0)]);
        cluster.run_for(secs(1));
        cluster.silence_host(newcomer);
        let elapsed =
            cluster.run_until(secs(10), |cluster| cluster.all_others_see(newcomer, NodeState::Failed));
        assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(8)), "{elapsed:?}");
    }
}

#[test]
fn reports_no_failure_with_ten_percent_packet_loss() {
    let mut cluster = SimulatedCluster::converged(12, 5);
    cluster.packet_loss = 0.1;
    cluster.run_for(secs(120));
    assert!(cluster.datagrams_lost > 1_000, "datagrams were lost");
    assert_eq!(cluster.failure_events().len(), 0);
    assert!(cluster.all_views_have(12));
}

#[test]
fn a_node_reachable_only_by_streams_stays_a_member() {
    let mut cluster = SimulatedCluster::converged(4, 6);
    cluster.datagrams_blocked = true;
    cluster.run_for(secs(60));
    assert_eq!(cluster.failure_events().len(), 0);
    assert!(cluster.datagrams_lost > 100, "datagrams were lost");
}

#[test]
fn a_broken_link_between_two_nodes_is_reported_without_a_suspicion() {
    let mut cluster = SimulatedCluster::converged(6, 7);
    let before = cluster.elapsed();
    cluster.block_link(1, 2);
    cluster.block_link(2, 1);
    cluster.run_for(secs(60));
    assert_eq!(cluster.failure_events().len(), 0);
    let suspected = cluster.events_after(0, before);
    assert!(suspected.is_empty(), "{suspected:?}");
    let now = cluster.now();
    let down = cluster.hosts[1].membership.members(now).find(|view| view.node.id == super::simulation::id(2));
    assert!(down.is_some_and(|view| view.link_down && view.state == NodeState::Alive));
}

#[test]
fn detects_a_node_that_can_send_but_not_receive() {
    for nodes in [5, 10] {
        let mut cluster = SimulatedCluster::converged(nodes, 8);
        (1..nodes).for_each(|index| cluster.block_link(index, 0));
        let is_detected = |cluster: &SimulatedCluster| {
            (1..nodes).all(|index| cluster.state(index, 0) == Some(NodeState::Failed))
        };
        let elapsed = cluster.run_until(secs(20), is_detected);
        println!("receives nothing n={nodes}: {elapsed:?}");
        assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(6_500)), "{elapsed:?}");
        let wrong = cluster.failure_events().iter().filter(|logged| logged.observer == 0).count();
        assert_eq!(wrong, 0, "the node that receives nothing suspects no other node");
    }
}

#[test]
fn reports_phi_and_the_time_to_suspicion_of_a_silent_peer() {
    let mut cluster = SimulatedCluster::converged(3, 9);
    cluster.silence_host(2);
    cluster.run_for(secs(2));
    let later = cluster.now();
    let view = |cluster: &SimulatedCluster, now| {
        let mut views = cluster.hosts[0].membership.members(now);
        views.find(|view| view.node.id == super::simulation::id(2)).expect("node 2 is known")
    };
    let silent = view(&cluster, later);
    assert!(silent.time_to_suspicion.is_some_and(|deadline| deadline < secs(2)), "{silent:?}");
    assert!(view(&cluster, later + ms(100)).phi > silent.phi, "{silent:?}");
}
