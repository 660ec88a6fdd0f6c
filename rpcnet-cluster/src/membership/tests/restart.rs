//! Processes that restart with the same or another id or address.

use super::super::{ClusterEvent, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};

fn assert_converges(cluster: &mut SimulatedCluster, nodes: usize) {
    let elapsed = cluster.run_until(secs(10), |cluster| {
        cluster.all_views_have(nodes)
            && cluster.running_nodes().all(|observer| {
                cluster.running_nodes().all(|subject| {
                    let known_node = cluster.hosts[observer].view.get(&id(subject));
                    known_node.is_some_and(|node| {
                        node.addr == cluster.hosts[subject].addr
                            && node.generation == cluster.hosts[subject].membership.local_node().generation
                    })
                })
            })
    });
    println!("converged after {elapsed:?}");
    assert!(elapsed.is_some(), "within ten seconds");
    cluster.assert_events_match_views();
}

#[test]
fn the_same_id_at_a_new_address_replaces_the_old_process() {
    let mut cluster = SimulatedCluster::converged(5, 1);
    cluster.exit_process(2);
    cluster.restart(2, addr(50), &[addr(0)]);
    assert_converges(&mut cluster, 5);
    let failures = cluster
        .events_after(0, secs(0))
        .into_iter()
        .filter(|event| matches!(event, ClusterEvent::NodeFailed(_)));
    assert_eq!(failures.count(), 1, "the failure of the old process is reported once");
}

#[test]
fn the_same_id_at_the_same_address_is_a_new_generation() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    cluster.exit_process(2);
    cluster.run_for(secs(4));
    assert!(cluster.all_others_see(2, NodeState::Failed));
    cluster.restart(2, addr(2), &[addr(0), addr(1)]);
    assert_converges(&mut cluster, 5);
}

#[test]
fn distinguishes_two_nodes_that_swap_addresses() {
    let mut cluster = SimulatedCluster::converged(6, 3);
    cluster.exit_process(2);
    cluster.exit_process(3);
    cluster.restart(2, addr(60), &[addr(0)]);
    cluster.restart(3, addr(2), &[addr(0)]);
    cluster.restart(2, addr(3), &[addr(0)]);
    assert_converges(&mut cluster, 6);
}

#[test]
fn a_new_id_at_an_old_address_is_a_new_node() {
    let mut cluster = SimulatedCluster::converged(4, 4);
    cluster.exit_process(2);
    let newcomer = cluster.start_node(&[addr(0)]);
    // It uses the address of the exited process.
    cluster.restart(newcomer, addr(2), &[addr(0)]);
    let elapsed = cluster.run_until(secs(10), |cluster| {
        cluster.all_views_have(4) && cluster.all_others_see(2, NodeState::Failed)
    });
    assert!(elapsed.is_some(), "the old id has failed and the new one has joined");
    cluster.assert_events_match_views();
}

#[test]
fn all_nodes_find_each_other_after_a_simultaneous_restart() {
    let mut cluster = SimulatedCluster::converged(6, 5);
    (0..6).for_each(|index| cluster.exit_process(index));
    cluster.run_for(secs(1));
    for index in 0..6 {
        cluster.restart(index, addr(index), &[addr(0), addr(1)]);
    }
    assert_converges(&mut cluster, 6);
}

#[test]
fn a_restart_after_the_clock_was_set_back_replaces_the_old_process() {
    let mut cluster = SimulatedCluster::converged(4, 6);
    // Node 2 has had several generations that its next start does not know.
    for _ in 0..3 {
        cluster.exit_process(2);
        cluster.restart(2, addr(2), &[addr(0)]);
        cluster.run_for(secs(3));
    }
    cluster.exit_process(2);
    cluster.run_for(secs(4));
    cluster.forget_starts(2);
    cluster.restart(2, addr(2), &[addr(0)]);
    assert_converges(&mut cluster, 4);
}

#[test]
fn finds_members_that_return_from_silent_hosts_in_any_order() {
    for seed in 0..40 {
        let nodes = 3 + seed as usize % 4;
        let mut cluster = SimulatedCluster::converged(nodes, seed);
        let mut rng = fastrand::Rng::with_seed(seed);
        let moved = rng.choose_multiple(0..nodes, nodes / 2 + 1);

        let new_addr = |index| if moved.contains(&index) { addr(50 + index) } else { addr(index) };
        let seeds = Vec::from_iter((0..nodes).map(new_addr));
        for &index in &moved {
            cluster.silence_host(index);
            cluster.run_for(ms(rng.u64(..2_000)));
        }
        for &index in &moved {
            cluster.restart(index, seeds[index], &seeds);
            cluster.run_for(ms(rng.u64(..1_000)));
        }

        cluster.run_for(secs(15));
        assert_converges(&mut cluster, nodes);
    }
}
