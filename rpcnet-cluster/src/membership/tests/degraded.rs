//! Degraded nodes: they announce it themselves and stay members.

use super::super::message::encode_update;
use super::super::table::{MemberStatus, MemberUpdate};
use super::super::{ClusterEvent, Generation, Incarnation, Node};
use super::refutation::{datagram_about, suspect_status};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

/// Returns for each running node whether it sees node `subject` as degraded.
fn degraded_in_views(cluster: &SimulatedCluster, subject: usize) -> Vec<bool> {
    cluster.running_nodes().map(|index| cluster.hosts[index].view[&id(subject)].degraded).collect()
}

fn all_views_show_degraded(cluster: &SimulatedCluster, subject: usize, degraded: bool) -> bool {
    degraded_in_views(cluster, subject).iter().all(|&seen| seen == degraded)
}

/// Pauses node 2 several times, long enough to be suspected but not long enough to be marked as failed.
fn stall_node_repeatedly(cluster: &mut SimulatedCluster, times: usize) {
    for _ in 0..times {
        cluster.pause(2);
        cluster.run_for(secs(4));
        cluster.resume(2);
        cluster.run_for(secs(10));
    }
}

#[test]
fn a_node_with_repeated_stalls_is_degraded_but_not_failed() {
    for nodes in [3, 6] {
        let mut cluster = SimulatedCluster::converged(nodes, 1);
        stall_node_repeatedly(&mut cluster, 2);
        assert!(all_views_show_degraded(&cluster, 2, false), "two incidents are not enough");
        stall_node_repeatedly(&mut cluster, 1);
        assert!(all_views_show_degraded(&cluster, 2, true), "{:?}", degraded_in_views(&cluster, 2));
        assert!(
            (0..nodes)
                .filter(|&other| other != 2)
                .all(|other| all_views_show_degraded(&cluster, other, false))
        );
        assert_eq!(cluster.failure_events().len(), 0);
        cluster.assert_events_match_views();
    }
}

#[test]
fn recovers_after_a_minute_and_reports_each_change_once() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    // Further refutations must not cause further events.
    stall_node_repeatedly(&mut cluster, 6);
    let elapsed = cluster
        .run_until(secs(90), |cluster| all_views_show_degraded(cluster, 2, false))
        .expect("the node recovers");
    assert!(
        elapsed >= secs(45) && elapsed <= secs(55),
        "{elapsed:?}, in addition to the 10 s that have passed already"
    );
    for observer in 0..5 {
        let changed = |event: &ClusterEvent| match event {
            ClusterEvent::TagsChanged(node) if node.id == id(2) => Some(node.degraded),
            _ => None,
        };
        let changes: Vec<_> =
            cluster.events_after(observer, secs(0)).into_iter().filter_map(changed).collect();
        assert_eq!(changes, [true, false], "node {observer}");
    }
    cluster.assert_events_match_views();
}

#[test]
fn a_node_that_refutes_three_suspicions_is_degraded() {
    let mut cluster = SimulatedCluster::converged(5, 3);
    for times in 1..=3 {
        let incarnation = cluster.hosts[2].membership.local_node().incarnation;
        let bytes =
            datagram_about(&mut cluster, 1, 2, MemberStatus { incarnation, ..suspect_status(1, false) });
        cluster.inject_datagram(0, &bytes);
        cluster.run_for(secs(6));
        assert!(all_views_show_degraded(&cluster, 2, times == 3), "{times}");
        assert_eq!(cluster.hosts[2].membership.local_node().incarnation, Incarnation(times));
    }
    assert_eq!(cluster.failure_events().len(), 0);
}

#[test]
fn a_suspicion_does_not_clear_the_degraded_flag() {
    let mut cluster = SimulatedCluster::converged(5, 4);
    stall_node_repeatedly(&mut cluster, 3);
    cluster.exit_process(2);
    let since = cluster.elapsed();
    cluster.run_for(secs(3));
    let degraded = |event: &ClusterEvent| match event {
        ClusterEvent::NodeSuspected { node, .. } | ClusterEvent::NodeFailed(node) => Some(node.degraded),
        _ => None,
    };
    let seen: Vec<_> = cluster.events_after(0, since).into_iter().filter_map(degraded).collect();
    assert!(!seen.is_empty() && seen.iter().all(|&degraded| degraded), "{seen:?}");
}

#[test]
fn a_restarted_node_is_not_degraded() {
    let mut cluster = SimulatedCluster::converged(4, 5);
    stall_node_repeatedly(&mut cluster, 3);
    cluster.exit_process(2);
    cluster.run_for(ms(100));
    cluster.restart(2, addr(2), &[addr(0)]);
    cluster.run_for(secs(5));
    assert!(all_views_show_degraded(&cluster, 2, false), "{:?}", degraded_in_views(&cluster, 2));
    cluster.assert_events_match_views();
}

#[test]
fn packet_loss_alone_degrades_no_node() {
    let mut cluster = SimulatedCluster::converged(6, 6);
    cluster.packet_loss = 0.1;
    cluster.run_for(secs(sweep_size(150, 600)));
    let degraded = |node: &Node| node.degraded;
    assert!(cluster.running_nodes().all(|index| !cluster.hosts[index].view.values().any(degraded)));
}

#[test]
fn encodes_degraded_as_a_flag_of_the_state() {
    let status = MemberStatus { degraded: true, ..MemberStatus::alive(Incarnation(3)) };
    let update = |status| MemberUpdate::StatusOnly { id: id(1), generation: Generation(5), status };
    let mut expected = vec![0];
    expected.extend_from_slice(&id(1).to_bytes());
    expected.extend_from_slice(&[5, 3, 0x80, 0]);
    assert_eq!(encode_update(&update(status)), expected);
    expected[19] = 0;
    assert_eq!(encode_update(&update(MemberStatus::alive(Incarnation(3)))), expected);
}
