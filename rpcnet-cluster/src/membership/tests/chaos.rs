//! Random faults of all kinds, followed by a period without faults in which all running nodes must find each other
//! again.

use fastrand::Rng;

use super::super::NodeState;
use super::simulation::{SimulatedCluster, addr, ms, secs};
use crate::test_support::environment::sweep_size;

/// Nodes 0 and 1 are the seeds of all others. They only lose packets and stall; the other nodes can have any fault.
const SEED_NODES: usize = 2;

/// Injects 40 random faults, one after the other. Returns the number of faults of each kind.
fn inject_faults(cluster: &mut SimulatedCluster, rng: &mut Rng, nodes: usize) -> [u32; 5] {
    let mut faults = [0; 5];
    cluster.packet_loss = rng.f64() * 0.25;
    for _ in 0..40 {
        let victim = rng.usize(SEED_NODES..nodes);
        let kind = rng.usize(..5);
        faults[kind] += 1;
        match kind {
            0 => cluster.exit_process(victim),
            1 => (0..nodes).filter(|_| rng.bool()).for_each(|other| cluster.block_link(other, victim)),
            2 => (0..nodes).filter(|_| rng.bool()).for_each(|other| cluster.block_link(victim, other)),
            3 => pause_random_node(cluster, rng, nodes),
            _ => cluster.unblock_links(),
        }
        cluster.run_for(ms(rng.u64(100..3_000)));
        let candidate = rng.usize(SEED_NODES..nodes);
        if !cluster.is_running(candidate) {
            cluster.restart(candidate, addr(candidate), &[addr(0), addr(1)]);
        }
    }
    faults
}

fn pause_random_node(cluster: &mut SimulatedCluster, rng: &mut Rng, nodes: usize) {
    let stalled = rng.usize(..nodes);
    if cluster.is_running(stalled) {
        cluster.pause(stalled);
        cluster.run_for(ms(rng.u64(100..12_000)));
        cluster.resume(stalled);
    }
}

fn run_scenario(seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let nodes = rng.usize(4..10);
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    let faults = inject_faults(&mut cluster, &mut rng, nodes);
    cluster.unblock_links();
    cluster.packet_loss = 0.0;
    let running: Vec<_> = cluster.running_nodes().collect();
    let all_alive_in_all_views = |cluster: &SimulatedCluster| {
        let alive =
            |observer: usize, subject: usize| cluster.state(observer, subject) == Some(NodeState::Alive);
        cluster.all_views_have(running.len()) && running.iter().all(|&a| running.iter().all(|&b| alive(a, b)))
    };
    let elapsed = cluster.run_until(secs(40), all_alive_in_all_views);
    assert!(
        elapsed.is_some(),
        "seed {seed}: {nodes} nodes, {faults:?}, views still differ 40 s after the last fault"
    );
    cluster.run_for(secs(20));
    assert!(all_alive_in_all_views(&cluster), "seed {seed}: the views agreed, but differ again");
    cluster.assert_events_match_views();
}

#[test]
fn all_running_nodes_see_each_other_after_random_faults() {
    (0..sweep_size(2, 12)).for_each(run_scenario);
}
