//! Effects of true and forged ICMP messages "port unreachable".

use std::time::Duration;

use super::super::{MembershipOutput, NodeState};
use super::simulation::{SimulatedCluster, ms, secs};
use crate::test_support::environment::sweep_size;

/// Returns the time until all nodes have detected that the process of the last of `nodes` exited.
fn exit_detection_time(nodes: usize, seed: u64, icmp: bool) -> Duration {
    let mut cluster = SimulatedCluster::converged(nodes, seed);
    cluster.icmp_enabled = icmp;
    cluster.exit_process(nodes - 1);
    cluster
        .run_until(secs(10), |cluster| cluster.all_others_see(nodes - 1, NodeState::Failed))
        .expect("the exited process is detected")
}

#[test]
fn icmp_messages_speed_up_the_detection_of_an_exited_process() {
    for nodes in [3, 5, 12] {
        let measure = |icmp| {
            let mut durations: Vec<_> =
                (0..sweep_size(5, 20)).map(|seed| exit_detection_time(nodes, seed, icmp)).collect();
            durations.sort();
            (durations[durations.len() / 2], durations[durations.len() - 1])
        };
        let ((with, worst), (without, _)) = (measure(true), measure(false));
        println!("{nodes} nodes: {with:?}, worst {worst:?}; without {without:?}");
        assert!(with <= ms(800) && worst <= ms(1_000), "{nodes} nodes: {with:?}, worst {worst:?}");
        assert!(with + ms(200) <= without, "{nodes} nodes: {with:?} and {without:?}");
    }
}

#[test]
fn icmp_messages_do_not_trigger_each_other() {
    let mut cluster = SimulatedCluster::converged(5, 1);
    cluster.icmp_enabled = true;
    cluster.exit_process(4);
    cluster.run_for(secs(1));
    let first = cluster.port_unreachable_count;
    assert!((1..=60).contains(&first), "{first} messages in the first second");
    cluster.run_for(secs(60));
    // Probes of the failed node continue, to detect its return.
    let rest = cluster.port_unreachable_count - first;
    assert!(rest <= 5 * 61, "{rest} messages in a minute");
}

#[test]
fn a_forged_message_causes_only_one_stream_probe() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    let (addrs, now): (Vec<_>, _) = (cluster.hosts.iter().map(|host| host.addr).collect(), cluster.now());
    let mut streams = 0;
    for _ in 0..1_000 {
        for &addr in &addrs {
            let membership = &mut cluster.hosts[0].membership;
            membership.handle_port_unreachable(now, addr);
            // All packets are lost, which is the worst case for the node.
            let outputs = std::iter::from_fn(|| membership.poll_output());
            streams +=
                outputs.filter(|output| matches!(output, MembershipOutput::SendRequest { .. })).count();
        }
    }
    assert_eq!(streams, 4, "one per other node");
    cluster.run_for(secs(60));
    assert_eq!(cluster.failure_events().len(), 0);
    assert!((0..5).all(|index| cluster.all_others_see(index, NodeState::Alive)));
}

#[test]
fn a_healthy_member_is_not_suspected() {
    let mut cluster = SimulatedCluster::converged(5, 3);
    for round in 0..20 {
        for (observer, addr) in (0..5).zip(cluster.hosts.iter().map(|host| host.addr).collect::<Vec<_>>()) {
            let observer = (observer + 1 + round % 4) % 5;
            cluster
                .with_membership(observer, |membership, now| membership.handle_port_unreachable(now, addr));
        }
        cluster.run_for(ms(130));
    }
    cluster.run_for(secs(5));
    let refuted: u64 = cluster.hosts.iter().map(|host| host.membership.local_node().incarnation.0).sum();
    assert_eq!((refuted, cluster.failure_events().len()), (0, 0), "no suspicion, so no refutation");
}

#[test]
fn ignores_an_unknown_address() {
    let mut cluster = SimulatedCluster::converged(3, 4);
    let now = cluster.now();
    let membership = &mut cluster.hosts[0].membership;
    membership.handle_port_unreachable(now, "192.0.2.1:9".parse().unwrap());
    assert_eq!(std::iter::from_fn(|| membership.poll_output()).count(), 0);
}
