//! Nodes that the cluster had marked as failed although they run.

use super::super::limits::FAILED_RETENTION;
use super::super::{ClusterEvent, NodeId};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

fn holds_quorum(cluster: &SimulatedCluster, index: usize) -> bool {
    cluster.hosts[index].membership.holds_quorum(cluster.now())
}

/// Starts a cluster in which all nodes hold the quorum.
fn stable_cluster(nodes: usize, seed: u64) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    cluster.run_for(secs(10));
    assert!((0..nodes).all(|index| holds_quorum(&cluster, index)));
    cluster
}

/// Returns the nodes of the last `PartitionHealed` event of a node.
fn reconciled_nodes(cluster: &SimulatedCluster, index: usize) -> Option<Vec<NodeId>> {
    let healed = cluster.event_log.iter().rev().filter(|logged| logged.observer == index);
    healed.into_iter().find_map(|logged| match &logged.event {
        ClusterEvent::PartitionHealed { rejoined, .. } => Some(rejoined.clone()),
        _ => None,
    })
}

#[test]
fn a_paused_node_that_resumes_without_a_network_never_holds_the_quorum() {
    for seed in 0..sweep_size(2, 20) {
        let mut cluster = stable_cluster(5, seed);
        cluster.pause(0);
        cluster.run_for(secs(40));
        assert!(!holds_quorum(&cluster, 0), "the permission has expired before the node runs again");
        cluster.split_at(1);
        cluster.resume(0);
        for _ in 0..600 {
            assert!(!holds_quorum(&cluster, 0), "seed {seed}");
            cluster.run_for(ms(100));
        }
        assert!((1..5).all(|index| holds_quorum(&cluster, index)));
    }
}

#[test]
fn a_node_that_was_paused_for_a_short_time_holds_the_quorum_again_after_one_round_trip() {
    for seed in 0..sweep_size(2, 20) {
        let mut cluster = stable_cluster(5, seed);
        cluster.pause(0);
        cluster.run_for(secs(3));
        assert!(!holds_quorum(&cluster, 0));
        cluster.resume(0);
        assert!(!holds_quorum(&cluster, 0), "messages that arrived during the pause prove nothing");
        cluster.run_for(ms(50));
        assert!(holds_quorum(&cluster, 0), "seed {seed}");
        assert_eq!(reconciled_nodes(&cluster, 0), None);
    }
}

#[test]
fn a_paused_node_that_was_marked_as_failed_reconciles_before_it_holds_the_quorum() {
    for (nodes, seed) in (3..8).flat_map(|nodes| (0..sweep_size(1, 10)).map(move |seed| (nodes, seed))) {
        let mut cluster = stable_cluster(nodes, seed);
        cluster.packet_loss = 0.1;
        cluster.pause(0);
        cluster.run_for(secs(40));
        cluster.resume(0);
        let mut healed_after = None;
        for step in 0..300 {
            let reconciled = reconciled_nodes(&cluster, 0);
            assert!(reconciled.is_some() || !holds_quorum(&cluster, 0), "{nodes} nodes, seed {seed}");
            if reconciled.is_some() && healed_after.is_none() {
                healed_after = Some(step);
                assert_eq!(reconciled, Some((1..nodes).map(id).collect()));
            }
            cluster.run_for(ms(100));
        }
        assert!(healed_after.is_some() && holds_quorum(&cluster, 0), "{nodes} nodes, seed {seed}");
    }
}

#[test]
fn a_node_that_returns_after_the_others_have_removed_it_reconciles_before_it_holds_the_quorum() {
    for seed in 0..sweep_size(2, 10) {
        let mut cluster = stable_cluster(5, seed);
        cluster.pause(0);
        cluster.run_for(secs(40));
        let tomorrow = cluster.now() + FAILED_RETENTION;
        cluster.hosts.iter_mut().for_each(|host| host.membership.sweep(tomorrow));
        assert_eq!(cluster.state(1, 0), None);
        cluster.resume(0);
        for _ in 0..600 {
            assert!(reconciled_nodes(&cluster, 0).is_some() || !holds_quorum(&cluster, 0), "seed {seed}");
            cluster.run_for(ms(100));
        }
        assert!(holds_quorum(&cluster, 0), "seed {seed}");
    }
}

#[test]
fn both_sides_reconcile_after_a_firewall_has_rejected_the_packets_between_them() {
    for seed in 0..sweep_size(2, 20) {
        let mut cluster = stable_cluster(5, seed);
        cluster.rejects_blocked = true;
        cluster.split_at(2);
        cluster.run_for(secs(40));
        assert!((0..5).all(|index| holds_quorum(&cluster, index) == (index >= 2)), "seed {seed}");
        cluster.unblock_links();
        for _ in 0..300 {
            cluster.run_for(ms(100));
            assert!((2..5).all(|index| holds_quorum(&cluster, index)), "the majority may always write");
            assert!(
                (0..2).all(
                    |index| reconciled_nodes(&cluster, index).is_some() || !holds_quorum(&cluster, index)
                )
            );
        }
        for index in 0..5 {
            let reconciled = reconciled_nodes(&cluster, index).expect("each node reconciles");
            let other_side = if index < 2 { 2..5 } else { 0..2 };
            assert!(other_side.map(id).all(|node| reconciled.contains(&node)), "node {index}, seed {seed}");
            assert!(holds_quorum(&cluster, index), "node {index}, seed {seed}");
        }
    }
}

/// Nodes 3 and 4 alone have no quorum when they mark the paused node as failed. They gain it when two others restart.
#[test]
fn a_node_reconciles_even_if_the_others_gained_the_quorum_after_they_had_marked_it_as_failed() {
    for seed in 0..sweep_size(2, 10) {
        let mut cluster = stable_cluster(5, seed);
        cluster.pause(0);
        (1..3).for_each(|index| cluster.exit_process(index));
        cluster.run_for(secs(20));
        assert!((3..5).all(|index| !holds_quorum(&cluster, index)), "seed {seed}");
        (1..3).for_each(|index| cluster.restart(index, addr(index), &[addr(3)]));
        cluster.run_for(secs(60));
        assert!((1..5).all(|index| holds_quorum(&cluster, index)), "seed {seed}");
        cluster.resume(0);
        for _ in 0..300 {
            assert!(reconciled_nodes(&cluster, 0).is_some() || !holds_quorum(&cluster, 0), "seed {seed}");
            cluster.run_for(ms(100));
        }
        assert!(holds_quorum(&cluster, 0), "seed {seed}");
    }
}

/// The response to a stream probe waits in the socket during the pause.
#[test]
fn a_response_to_a_probe_from_before_a_pause_does_not_restore_the_quorum() {
    let mut cluster = stable_cluster(3, 1);
    cluster.with_membership(0, |membership, now| membership.handle_port_unreachable(now, addr(1)));
    cluster.pause(0);
    cluster.run_for(ms(10));
    cluster.split_at(1);
    cluster.run_for(secs(40));
    cluster.resume(0);
    assert!(!holds_quorum(&cluster, 0));
}

#[test]
fn a_minority_does_not_gain_the_quorum_when_more_nodes_join_than_it_has() {
    for seed in 0..sweep_size(1, 5) {
        let mut cluster = stable_cluster(5, seed);
        (2..5).for_each(|index| cluster.pause(index));
        cluster.run_for(secs(30));
        let joined = [(); 3].map(|()| cluster.start_node(&[addr(0)]));
        for _ in 0..60 {
            cluster.run_for(secs(1));
            assert!(cluster.running_nodes().all(|index| !holds_quorum(&cluster, index)), "seed {seed}");
        }
        (2..5).for_each(|index| cluster.resume(index));
        cluster.run_for(secs(30));
        assert!(joined.iter().all(|&index| holds_quorum(&cluster, index)), "seed {seed}");
    }
}

/// Nodes 3 and 4 still count for the quorum. Node 1 is half of the remaining peers, but only the second of five nodes.
#[test]
fn after_a_pause_a_node_needs_more_responses_if_members_are_missing() {
    let mut cluster = stable_cluster(5, 1);
    cluster.split_at(3);
    cluster.run_for(secs(20));
    cluster.pause(0);
    cluster.unblock_links();
    cluster.split_at(2);
    cluster.run_for(secs(3));
    cluster.resume(0);
    for _ in 0..100 {
        assert!(!holds_quorum(&cluster, 0));
        cluster.run_for(ms(100));
    }
}

/// The other nodes stop counting it as soon as they get its notice.
#[test]
fn a_leaving_node_does_not_hold_the_quorum() {
    let mut cluster = stable_cluster(3, 1);
    cluster.with_membership(0, |membership, now| membership.leave(now));
    assert!(!holds_quorum(&cluster, 0));
}

/// Each new process is contacted by the other node. In the end, neither knows the three missing members.
#[test]
fn a_minority_whose_processes_restart_without_reaching_a_seed_does_not_gain_the_quorum() {
    let mut cluster = stable_cluster(5, 1);
    cluster.split_at(3);
    for index in [3, 4] {
        cluster.run_for(secs(20));
        cluster.restart(index, addr(index), &[addr(0)]);
    }
    cluster.run_for(secs(40));
    assert!((0..5).all(|index| holds_quorum(&cluster, index) == (index < 3)));
    cluster.unblock_links();
    cluster.run_for(secs(40));
    assert!((0..5).all(|index| holds_quorum(&cluster, index)));
}

/// Node 1 never holds the quorum, because its own reconciliation does not end. It is the only one that the paused node reaches.
#[test]
fn a_node_without_the_quorum_also_reports_that_the_majority_has_continued_without_a_member() {
    let mut cluster = stable_cluster(5, 1);
    cluster.pause(0);
    for _ in 0..30 {
        cluster.hosts[1].membership.partitions_mut().handle_exclusion();
        cluster.run_for(secs(1));
    }
    (2..5).for_each(|index| cluster.silence_host(index));
    cluster.drop_received_while_paused(0);
    cluster.resume(0);
    cluster.run_for(secs(1));
    assert!(cluster.hosts[0].membership.was_excluded());
}
