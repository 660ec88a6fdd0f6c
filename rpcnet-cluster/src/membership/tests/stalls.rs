//! Nodes that did not run for a while, or were isolated, do not suspect others.

use std::time::Instant;

use super::super::limits::DEGRADED_INCIDENTS;
use super::super::output::{StreamFailure, StreamRequestId};
use super::super::{Generation, Membership, MembershipConfig, NodeIdentity, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

#[test]
fn a_paused_node_causes_no_failure_of_other_nodes() {
    for (pause, seed) in [(ms(500), 1), (ms(1_500), 2), (secs(4), 3), (secs(30), 4), (secs(90), 5)] {
        let mut cluster = SimulatedCluster::converged(6, seed);
        cluster.pause(3);
        cluster.run_for(pause);
        cluster.resume(3);
        cluster.run_for(secs(30));
        let unexpected: Vec<_> =
            cluster.failure_events().into_iter().filter(|logged| !is_failure_of(&logged.event, 3)).collect();
        assert!(unexpected.is_empty(), "{unexpected:?} after a pause of {pause:?}");
        assert!(cluster.all_views_have(6), "the paused node is back after {pause:?}");
        cluster.assert_events_match_views();
    }
}

fn is_failure_of(event: &super::super::ClusterEvent, subject: usize) -> bool {
    matches!(event, super::super::ClusterEvent::NodeFailed(node) if node.id == id(subject))
}

#[test]
fn a_short_pause_causes_no_suspicion() {
    for seed in 0..sweep_size(2, 10) {
        let mut cluster = SimulatedCluster::converged(6, seed);
        let before = cluster.elapsed();
        cluster.pause(2);
        cluster.run_for(ms(1_400));
        cluster.resume(2);
        cluster.run_for(secs(5));
        for observer in 0..6 {
            assert_eq!(cluster.events_after(observer, before).len(), 0, "seed {seed}");
        }
    }
}

#[test]
fn an_isolated_node_suspects_no_other_and_rejoins() {
    let mut cluster = SimulatedCluster::converged(20, 6);
    (1..20).for_each(|index| {
        cluster.block_link(index, 0);
        cluster.block_link(0, index);
    });
    cluster.run_for(secs(40));
    assert!(cluster.hosts[0].membership.is_isolated());
    assert_eq!(cluster.hosts[0].view.len(), 20, "it keeps its view");
    assert!((1..20).all(|index| cluster.state(index, 0) == Some(NodeState::Failed)));
    cluster.unblock_links();
    let elapsed = cluster.run_until(secs(20), |cluster| cluster.all_views_have(20));
    println!("isolated node has rejoined: {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(5)), "{elapsed:?}");
    cluster.assert_events_match_views();
}

#[test]
fn random_stalls_cause_no_failure_of_healthy_nodes() {
    let mut cluster = SimulatedCluster::converged(12, 7);
    let mut rng = fastrand::Rng::with_seed(7);
    for _ in 0..12 {
        let stalled = [0, 5, 9][rng.usize(..3)];
        cluster.pause(stalled);
        cluster.run_for(ms(rng.u64(500..8_000)));
        cluster.resume(stalled);
        cluster.run_for(ms(rng.u64(0..3_000)));
    }
    let is_healthy_node = |event| ![0, 5, 9].into_iter().any(|stalled| is_failure_of(event, stalled));
    let unexpected =
        cluster.failure_events().into_iter().filter(|logged| is_healthy_node(&logged.event)).count();
    assert_eq!(unexpected, 0);
    cluster.run_for(secs(20));
    assert!(cluster.all_views_have(12));
}

#[test]
fn a_late_stream_response_after_a_stall_updates_the_node() {
    let identity = NodeIdentity::new(id(0), Generation(1), addr(0));
    let mut node = Membership::new(identity, MembershipConfig::new("test"), 1);
    let mut now = Instant::now();
    node.join(now, &[]);
    for incident in 1..=DEGRADED_INCIDENTS {
        now += secs(60);
        let late = node.handle_stream_response(now, StreamRequestId(99), Err(StreamFailure::Unreachable));
        assert!(late.is_ok());
        assert_eq!(node.table().local_record().status.degraded, incident == DEGRADED_INCIDENTS, "{incident}");
        node.handle_timeout(now);
    }
}
