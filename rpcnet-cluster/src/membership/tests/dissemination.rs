//! Dissemination of updates by gossip, anti-entropy and leave notices.

use super::super::table::MemberStatus;
use super::super::{ClusterEvent, Incarnation, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

#[test]
fn gossip_forwards_an_update_from_one_node_to_all() {
    let mut cluster = SimulatedCluster::converged(20, 1);
    // Node 7 can now reach only node 5. Then it sets a tag.
    (0..20).filter(|&other| other != 7 && other != 5).for_each(|other| cluster.block_link(7, other));
    cluster.with_membership(7, |membership, now| membership.set_tag(now, "role", "worker")).unwrap();
    let has_tag = |cluster: &SimulatedCluster, index: usize| {
        cluster.hosts[index].view[&id(7)].tag("role") == Some("worker")
    };
    assert!(cluster.run_until(secs(5), |cluster| has_tag(cluster, 5)).is_some());
    let elapsed = cluster.run_until(secs(3), |cluster| (0..20).all(|index| has_tag(cluster, index)));
    println!("update forwarded to 20 nodes: {elapsed:?}");
    // No sync can start that early, so gossip has delivered it.
    assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(1_000)), "{elapsed:?}");
    cluster.assert_events_match_views();
}

#[test]
fn reports_each_tag_change_once() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    let before = cluster.elapsed();
    cluster.with_membership(1, |membership, now| membership.set_tag(now, "zone", "a")).unwrap();
    cluster.run_for(secs(2));
    assert!(cluster.with_membership(1, |membership, now| membership.remove_tag(now, "zone")));
    cluster.run_for(secs(2));
    for observer in 0..5 {
        let zones: Vec<_> = cluster.events_after(observer, before).into_iter().map(changed_zone).collect();
        assert_eq!(zones, [Some("a".to_owned()), None], "at node {observer}");
    }
}

fn changed_zone(event: &ClusterEvent) -> Option<String> {
    let ClusterEvent::TagsChanged(node) = event else { panic!("{event:?}") };
    node.tag("zone").map(str::to_owned)
}

#[test]
fn a_sync_delivers_an_update_that_gossip_did_not() {
    let mut cluster = SimulatedCluster::converged(2, 8);
    cluster.block_link(0, 1);
    cluster.block_link(1, 0);
    cluster.with_membership(1, |membership, now| membership.set_tag(now, "zone", "b")).unwrap();
    // Longer than gossip repeats the update, but too short for a suspicion.
    cluster.run_for(ms(1_900));
    assert_eq!(cluster.hosts[0].view[&id(1)].tag("zone"), None);
    cluster.unblock_links();
    let elapsed =
        cluster.run_until(secs(5), |cluster| cluster.hosts[0].view[&id(1)].tag("zone") == Some("b"));
    println!("delivered by sync: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(3)), "{elapsed:?}");
    assert_eq!(
        cluster
            .event_log
            .iter()
            .filter(|logged| matches!(logged.event, ClusterEvent::NodeSuspected { .. }))
            .count(),
        0
    );
}

#[test]
fn a_sync_also_sends_what_the_peer_lacks() {
    let mut cluster = SimulatedCluster::converged(2, 11);
    // Node 0 receives no datagrams from node 1, so node 1 detects the difference.
    cluster.datagrams_blocked = true;
    cluster.with_membership(1, |membership, now| membership.set_tag(now, "zone", "c")).unwrap();
    for _ in 0..2 {
        let status = MemberStatus::alive(Incarnation(0));
        let stale = super::refutation::datagram_about(&mut cluster, 0, 0, status);
        assert!(cluster.inject_datagram(1, &stale));
        cluster.run_for(ms(1_100));
    }
    assert_eq!(cluster.hosts[0].view[&id(1)].tag("zone"), Some("c"));
}

#[test]
fn all_nodes_learn_that_a_node_left_and_report_no_failure() {
    for (nodes, loss) in [(2, 0.0), (3, 0.2), (12, 0.2)] {
        let mut cluster = SimulatedCluster::converged(nodes, 3);
        cluster.packet_loss = loss;
        cluster.with_membership(1, |membership, now| membership.leave(now));
        let elapsed = cluster.run_until(secs(5), |cluster| {
            cluster.all_others_see(1, NodeState::Left) && cluster.hosts[1].has_left
        });
        println!("leave n={nodes}: {elapsed:?}");
        assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(3_500)), "{elapsed:?}");
        cluster.run_for(secs(10));
        assert_eq!(cluster.failure_events().len(), 0);
        let left = cluster
            .events_after(0, secs(0))
            .into_iter()
            .filter(|event| matches!(event, ClusterEvent::NodeLeft(_)));
        assert_eq!(left.count(), 1);
        cluster.packet_loss = 0.0;
        cluster.assert_events_match_views();
    }
}

#[test]
fn repeats_the_leave_notice_until_it_is_acknowledged() {
    let mut cluster = SimulatedCluster::converged(2, 9);
    cluster.block_link(0, 1);
    cluster.block_link(1, 0);
    cluster.with_membership(1, |membership, now| membership.leave(now));
    // Longer than gossip would repeat it.
    cluster.run_for(ms(1_700));
    cluster.unblock_links();
    let elapsed = cluster.run_until(secs(2), |cluster| cluster.state(0, 1) == Some(NodeState::Left));
    assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(300)), "{elapsed:?}");
    assert_eq!(cluster.failure_events().len(), 0);
}

#[test]
fn a_leaving_node_responds_for_another_second() {
    let mut cluster = SimulatedCluster::converged(3, 10);
    cluster.with_membership(1, |membership, now| membership.leave(now));
    let elapsed = cluster.run_until(secs(5), |cluster| cluster.hosts[1].has_left);
    assert!(elapsed.is_some_and(|elapsed| elapsed >= secs(1)), "{elapsed:?}");
}

#[test]
fn a_node_that_left_can_rejoin() {
    let mut cluster = SimulatedCluster::converged(4, 4);
    cluster.with_membership(1, |membership, now| membership.leave(now));
    cluster.run_for(secs(5));
    assert!(cluster.hosts[0].view.len() == 3);
    cluster.restart(1, addr(1), &[addr(0)]);
    assert!(cluster.run_until(secs(5), |cluster| cluster.all_views_have(4)).is_some());
}

#[test]
fn a_hundred_nodes_with_one_seed_form_a_cluster_within_two_seconds() {
    let mut cluster = SimulatedCluster::empty(5);
    for _ in 0..100 {
        cluster.start_node(&[addr(0)]);
    }
    let elapsed = cluster.run_until(secs(10), |cluster| cluster.all_views_have(100));
    println!("bootstrap of 100: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(2)), "{elapsed:?}");
    cluster.assert_events_match_views();
}

#[test]
fn idle_traffic_per_node_does_not_grow_with_the_cluster() {
    for nodes in [10, sweep_size(25, 60)] {
        let mut cluster = SimulatedCluster::converged(nodes, 6);
        cluster.run_for(secs(10));
        let before: usize = cluster.hosts.iter().map(|host| host.sent_bytes).sum();
        cluster.run_for(secs(20));
        let after: usize = cluster.hosts.iter().map(|host| host.sent_bytes).sum();
        let rate = (after - before) / nodes / 20;
        println!("idle n={nodes}: {rate} B/s per node");
        // Twelve packets per second with headers and encryption.
        assert!(rate <= 1_450, "{nodes} nodes: {rate} B/s");
    }
}

#[test]
fn two_halves_rejoin_after_a_partition() {
    let mut cluster = SimulatedCluster::converged(8, 7);
    let are_on_different_sides = |a: usize, b: usize| (a < 4) != (b < 4);
    for (a, b) in
        (0..8).flat_map(|a| (0..8).map(move |b| (a, b))).filter(|&(a, b)| are_on_different_sides(a, b))
    {
        cluster.block_link(a, b);
    }
    let elapsed = cluster.run_until(secs(40), |cluster| cluster.all_views_have(4));
    println!("half split of 8: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(15)), "{elapsed:?}");
    cluster.run_for(secs(30));
    let failures = cluster.failure_events().len();
    cluster.unblock_links();
    let elapsed = cluster.run_until(secs(20), |cluster| cluster.all_views_have(8));
    println!("healed: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(6)), "{elapsed:?}");
    cluster.run_for(secs(20));
    assert!(cluster.all_views_have(8));
    assert_eq!(
        cluster.failure_events().len(),
        failures,
        "no further failure is reported when the partition heals"
    );
    cluster.assert_events_match_views();
}
