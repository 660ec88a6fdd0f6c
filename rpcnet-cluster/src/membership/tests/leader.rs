//! The leader stays when nodes join or come back.

use super::super::NodeId;
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use super::test_table::test_record;
use crate::test_support::environment::sweep_size;

fn leader_seen_by(cluster: &SimulatedCluster, index: usize) -> Option<NodeId> {
    let leader = cluster.hosts[index].membership.leader(cluster.now(), "role", Some("writer"));
    leader.map(|node| node.id)
}

fn become_writer(cluster: &mut SimulatedCluster, index: usize) {
    cluster
        .with_membership(index, |membership, now| membership.set_tag(now, "role", "writer"))
        .expect("it fits");
}

/// Starts a cluster of writers and returns it with its leader.
fn cluster_with_leader(nodes: usize, seed: u64) -> (SimulatedCluster, usize) {
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    (0..nodes).for_each(|index| become_writer(&mut cluster, index));
    cluster.run_for(secs(10));
    let leader = leader_seen_by(&cluster, 0).expect("there is a leader");
    assert!((0..nodes).all(|index| leader_seen_by(&cluster, index) == Some(leader)));
    (cluster, (0..nodes).find(|&index| id(index) == leader).expect("the leader is a node"))
}

/// Runs the cluster for a minute. No node may see another leader at any time, and all see this one at the end.
fn assert_leader_stays(cluster: &mut SimulatedCluster, leader: usize) {
    for _ in 0..600 {
        cluster.run_for(ms(100));
        for index in cluster.running_nodes().collect::<Vec<_>>() {
            let seen = leader_seen_by(cluster, index);
            assert!(seen.is_none_or(|seen| seen == id(leader)), "node {index} sees {seen:?}");
        }
    }
    assert!(cluster.running_nodes().all(|index| leader_seen_by(cluster, index) == Some(id(leader))));
}

#[test]
fn a_record_with_the_highest_start_time_is_valid() {
    let mut record = test_record(1, 5);
    record.tags.set_joined_after(u64::MAX);
    assert_eq!(record.started_at(), u64::MAX);
}

#[test]
fn a_joining_node_whose_clock_is_late_does_not_replace_the_leader() {
    for (nodes, seed) in
        (1..sweep_size(4, 7)).flat_map(|nodes| (0..sweep_size(1, 5)).map(move |seed| (nodes, seed)))
    {
        let (mut cluster, leader) = cluster_with_leader(nodes, seed);
        for clock_delay in [500, 0, 900] {
            cluster.clock_delay = clock_delay;
            let joined = cluster.start_node(&[addr(0)]);
            become_writer(&mut cluster, joined);
            assert_leader_stays(&mut cluster, leader);
        }
    }
}

/// The restarted node has no seeds: the other members contact it.
#[test]
fn a_restarted_seed_whose_clock_is_late_does_not_replace_the_leader() {
    for seed in 0..sweep_size(2, 10) {
        let (mut cluster, leader) = cluster_with_leader(5, seed);
        assert_eq!(leader, 0, "all nodes started at the same time, so the lowest id decides");
        cluster.exit_process(0);
        cluster.run_for(secs(20));
        let successor = 1;
        // The node has lost its state and has a new id.
        cluster.clock_delay = 500;
        let restarted = cluster.start_node(&[]);
        become_writer(&mut cluster, restarted);
        let contacted = cluster.hosts[restarted].addr;
        cluster.with_membership(1, |membership, now| membership.join(now, &[contacted]));
        assert_leader_stays(&mut cluster, successor);
    }
}

#[test]
fn a_leader_that_was_marked_as_failed_does_not_replace_its_successor() {
    for seed in 0..sweep_size(2, 10) {
        let (mut cluster, leader) = cluster_with_leader(5, seed);
        cluster.pause(leader);
        cluster.run_for(secs(40));
        let successor = 1;
        assert!((1..5).all(|index| leader_seen_by(&cluster, index) == Some(id(successor))));
        assert_eq!(leader_seen_by(&cluster, leader), None, "its permission has expired");
        cluster.resume(leader);
        assert_leader_stays(&mut cluster, successor);
    }
}

#[test]
fn the_leader_of_the_majority_stays_when_a_partition_heals() {
    for seed in 0..sweep_size(2, 10) {
        let (mut cluster, _) = cluster_with_leader(5, seed);
        cluster.split_at(2);
        cluster.run_for(secs(40));
        let successor = 2;
        cluster.unblock_links();
        assert_leader_stays(&mut cluster, successor);
    }
}
