//! Suspected nodes refute for themselves, and no other node can do it for them.

use super::super::limits::{CLOCK_GENERATION_MAX, GENERATION_STEP_MAX};
use super::super::message::{DatagramBody, DatagramWriter, Envelope, cluster_hash, encode_update};
use super::super::table::{MemberRecord, MemberStatus, MemberUpdate, SuspicionReports};
use super::super::{ClusterEvent, Generation, Incarnation, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};

pub(super) fn envelope_from(cluster: &SimulatedCluster, from: usize) -> Envelope {
    let sender = cluster.hosts[from].membership.local_node();
    Envelope {
        cluster_hash: cluster_hash("test"),
        from: sender.id,
        generation: sender.generation,
        incarnation: sender.incarnation,
        root_hash: 0,
        health: 0,
        view_hash: 0,
        in_minority: false,
        degraded: false,
        is_established: false,
        exclusion: None,
    }
}

/// Returns a datagram in which node `from` reports this status of node `subject`.
pub(super) fn datagram_about(
    cluster: &mut SimulatedCluster,
    from: usize,
    subject: usize,
    status: MemberStatus,
) -> Vec<u8> {
    let envelope = envelope_from(cluster, from);
    let generation = cluster.hosts[subject].membership.local_node().generation;
    let sequence = cluster.hosts[from].membership.next_sequence();
    let mut writer = DatagramWriter::new(&envelope, sequence, DatagramBody::Gossip);
    assert!(writer.push(&encode_update(&MemberUpdate::StatusOnly { id: id(subject), generation, status })));
    writer.finish()
}

/// Returns the status of a suspect in its first incarnation, with a report of node `reporter`.
pub(super) fn suspect_status(reporter: usize, confirmed_dead: bool) -> MemberStatus {
    let reports = SuspicionReports::single(id(reporter), confirmed_dead);
    MemberStatus {
        incarnation: Incarnation(0),
        state: NodeState::Suspect,
        suspicion_reports: reports,
        degraded: false,
    }
}

fn unconfirmed_suspect_status(reporter: usize) -> MemberStatus {
    suspect_status(reporter, false)
}

#[test]
fn a_refuted_suspicion_causes_no_failure() {
    let mut cluster = SimulatedCluster::converged(5, 1);
    let bytes = datagram_about(&mut cluster, 1, 2, unconfirmed_suspect_status(1));
    let before = cluster.elapsed();
    assert!(cluster.inject_datagram(0, &bytes));
    assert_eq!(cluster.state(0, 2), Some(NodeState::Suspect));
    let elapsed = cluster.run_until(secs(3), |cluster| cluster.all_others_see(2, NodeState::Alive));
    println!("refuted after {elapsed:?}");
    assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(1_200)), "{elapsed:?}");
    cluster.run_for(secs(30));
    assert_eq!(cluster.failure_events().len(), 0);
    assert_eq!(cluster.hosts[2].membership.local_node().incarnation, Incarnation(1));
    let kinds: Vec<_> = cluster.events_after(0, before).into_iter().map(std::mem::discriminant).collect();
    let node = cluster.hosts[2].membership.local_node();
    let expected = [
        std::mem::discriminant(&ClusterEvent::NodeSuspected { node: node.clone(), phi: 0.0 }),
        std::mem::discriminant(&ClusterEvent::NodeRecovered(node)),
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn a_failed_node_returns_by_refuting() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    let mut reports = SuspicionReports::single(id(1), false);
    reports.merge(&SuspicionReports::single(id(3), false));
    let status = MemberStatus {
        incarnation: Incarnation(0),
        state: NodeState::Failed,
        suspicion_reports: reports,
        degraded: false,
    };
    let bytes = datagram_about(&mut cluster, 1, 2, status);
    assert!(cluster.inject_datagram(0, &bytes));
    assert_eq!(cluster.state(0, 2), Some(NodeState::Failed));
    let elapsed = cluster.run_until(secs(5), |cluster| {
        cluster.all_others_see(2, NodeState::Alive) && cluster.all_views_have(5)
    });
    assert!(elapsed.is_some_and(|elapsed| elapsed <= secs(2)), "{elapsed:?}");
    cluster.assert_events_match_views();
}

#[test]
fn a_single_report_causes_no_failure() {
    let mut cluster = SimulatedCluster::converged(5, 3);
    let status = MemberStatus { state: NodeState::Failed, ..unconfirmed_suspect_status(1) };
    let bytes = datagram_about(&mut cluster, 1, 2, status);
    cluster.inject_datagram(0, &bytes);
    assert_eq!(
        cluster.state(0, 2),
        Some(NodeState::Suspect),
        "a failure reported by one node counts as a suspicion"
    );
    cluster.run_for(secs(40));
    assert_eq!(cluster.failure_events().len(), 0);
}

#[test]
fn an_unknown_version_of_itself_makes_a_node_start_a_new_generation() {
    let mut cluster = SimulatedCluster::converged(3, 4);
    let before = cluster.hosts[2].membership.local_node().generation;
    let status = MemberStatus::alive(Incarnation(9));
    let bytes = datagram_about(&mut cluster, 1, 2, status);
    cluster.inject_datagram(2, &bytes);
    assert_eq!(cluster.hosts[2].membership.local_node().generation, Generation(before.0 + 1));
    assert!(
        cluster
            .run_until(secs(5), |cluster| {
                cluster.running_nodes().all(|index| {
                    cluster.hosts[index].view.get(&id(2)).is_some_and(|node| node.generation > before)
                })
            })
            .is_some()
    );
    cluster.assert_events_match_views();
}

#[test]
fn refutes_at_most_once_per_second() {
    let mut cluster = SimulatedCluster::converged(4, 5);
    for round in 0..200 {
        let mut status = unconfirmed_suspect_status(1);
        status.incarnation = cluster.hosts[2].membership.local_node().incarnation;
        let bytes = datagram_about(&mut cluster, 1, 2, status);
        cluster.inject_datagram(2, &bytes);
        cluster.run_for(ms(50));
        assert!(cluster.state(2, 2) == Some(NodeState::Alive), "round {round}");
    }
    let refuted = cluster.hosts[2].membership.local_node().incarnation.0;
    assert!((9..=11).contains(&refuted), "{refuted} refutations in ten seconds");
}

/// Node 1 sends node 2 a changed version of node 2's own record.
fn send_own_record_back(cluster: &mut SimulatedCluster, change: impl FnOnce(&mut MemberRecord)) {
    let mut record = cluster.hosts[2].membership.local_record();
    change(&mut record);
    let sequence = cluster.hosts[1].membership.next_sequence();
    let mut writer = DatagramWriter::new(&envelope_from(cluster, 1), sequence, DatagramBody::Gossip);
    assert!(writer.push(&encode_update(&MemberUpdate::Full(record.into()))));
    let bytes = writer.finish();
    cluster.inject_datagram(2, &bytes);
}

#[test]
fn refutes_unknown_tags_once_per_second_and_not_while_leaving() {
    let mut cluster = SimulatedCluster::converged(3, 6);
    let before = cluster.hosts[2].membership.local_node().generation.0;
    for _ in 0..100 {
        send_own_record_back(&mut cluster, |record| record.tags.version += 1);
        cluster.run_for(ms(50));
    }
    let after = cluster.hosts[2].membership.local_node().generation.0;
    assert!((4..=6).contains(&(after - before)), "{} generations in five seconds", after - before);
    cluster.run_for(secs(2));
    cluster.with_membership(2, |membership, now| membership.leave(now));
    let leaving = cluster.hosts[2].membership.local_node().generation;
    send_own_record_back(&mut cluster, |record| record.tags.version += 1);
    assert_eq!(cluster.hosts[2].membership.local_node().generation, leaving);
    assert_eq!(cluster.state(2, 2), Some(NodeState::Left));
}

#[test]
fn ignores_a_claim_with_a_generation_that_is_out_of_range() {
    let mut cluster = SimulatedCluster::converged(3, 7);
    let before = cluster.hosts[2].membership.local_node();
    let generation_max = CLOCK_GENERATION_MAX + GENERATION_STEP_MAX;
    send_own_record_back(&mut cluster, |record| record.generation = Generation(generation_max + 1));
    assert_eq!(cluster.hosts[2].membership.local_node(), before);
    send_own_record_back(&mut cluster, |record| record.generation = Generation(generation_max));
    assert_eq!(cluster.hosts[2].membership.local_generation(), Generation(generation_max));
}

#[test]
fn all_nodes_accept_the_generation_with_which_a_node_refutes_a_very_high_one() {
    let mut cluster = SimulatedCluster::converged(3, 7);
    let is_accepted = |cluster: &SimulatedCluster| {
        let generation = cluster.hosts[2].membership.local_generation();
        let has_generation = |index: usize| {
            cluster.hosts[index].view.get(&id(2)).is_some_and(|node| node.generation == generation)
        };
        generation.0 > CLOCK_GENERATION_MAX && cluster.running_nodes().all(has_generation)
    };
    for generation in
        [CLOCK_GENERATION_MAX + GENERATION_STEP_MAX, CLOCK_GENERATION_MAX + GENERATION_STEP_MAX + 5]
    {
        send_own_record_back(&mut cluster, |record| record.generation = Generation(generation));
        assert!(cluster.run_until(secs(10), is_accepted).is_some(), "generation {generation}");
        cluster.run_for(secs(2));
    }
    cluster.start_node(&[addr(0)]);
    assert!(cluster.run_until(secs(10), is_accepted).is_some(), "a joining node accepts it too");
    // The new process starts with the time of its clock.
    cluster.restart(2, addr(2), &[addr(0)]);
    assert!(cluster.run_until(secs(20), is_accepted).is_some(), "the node returns after a restart");
}

/// In rpcnet 0.1.0 the observer raised the incarnation, which revived the node that it suspected.
#[test]
fn other_nodes_never_raise_the_incarnation_of_a_suspect() {
    let mut cluster = SimulatedCluster::converged(5, 8);
    cluster.silence_host(2);
    let bytes = datagram_about(&mut cluster, 1, 2, unconfirmed_suspect_status(1));
    assert!(cluster.inject_datagram(0, &bytes));
    cluster.run_for(secs(60));
    assert!(cluster.running_nodes().all(|index| cluster.state(index, 2) == Some(NodeState::Failed)));
    let is_raised = |event: &ClusterEvent| match event {
        ClusterEvent::NodeSuspected { node, .. }
        | ClusterEvent::NodeFailed(node)
        | ClusterEvent::NodeRecovered(node) => node.id == id(2) && node.incarnation > Incarnation(0),
        _ => false,
    };
    assert!(!cluster.event_log.iter().any(|logged| is_raised(&logged.event)));
}

/// Each node notifies the other that it has failed, and both refute (foca, issue 25).
#[test]
fn two_nodes_that_see_each_other_as_failed_stop_exchanging_notices() {
    let mut cluster = SimulatedCluster::converged(2, 9);
    cluster.block_link(0, 1);
    cluster.block_link(1, 0);
    cluster.run_for(secs(30));
    assert_eq!(
        (cluster.state(0, 1), cluster.state(1, 0)),
        (Some(NodeState::Failed), Some(NodeState::Failed))
    );
    let sent = |cluster: &SimulatedCluster| cluster.hosts.iter().map(|host| host.sent_bytes).sum::<usize>();
    cluster.unblock_links();
    let before = sent(&cluster);
    assert!(cluster.run_until(secs(20), |cluster| cluster.all_views_have(2)).is_some());
    cluster.run_for(secs(5));
    // At a round trip of 1 ms, an endless exchange would send almost a megabyte in these five seconds.
    assert!(sent(&cluster) - before < 40_000, "{} bytes", sent(&cluster) - before);
}
