//! The evidence that is needed to mark a member as failed.

use std::net::SocketAddr;

use super::super::message::{
    Datagram, DatagramBody, DatagramWriter, Envelope, PeerRequest, SuspectNotice, cluster_hash,
    encode_request,
};
use super::super::table::{MemberStatus, MemberUpdate, SuspicionReports};
use super::super::{ClusterEvent, Incarnation, MembershipOutput, NodeState};
use super::refutation::{datagram_about, suspect_status};
use super::simulation::{LoggedEvent, SimulatedCluster, addr, id, ms, secs};

/// Creates five nodes that accept a minute of silence, and silences the last one. Its state then depends only on the
/// reports that the test injects.
fn cluster_with_silent_node() -> SimulatedCluster {
    let mut cluster = SimulatedCluster::empty(1);
    cluster.acceptable_pause = secs(60);
    cluster.start_and_converge(5);
    cluster.silence_host(4);
    cluster
}

#[test]
fn a_failure_needs_reports_of_two_observers() {
    let mut cluster = cluster_with_silent_node();
    let report = datagram_about(&mut cluster, 1, 4, suspect_status(1, false));
    assert!(cluster.inject_datagram(0, &report));
    cluster.run_for(secs(30));
    assert!(cluster.running_nodes().all(|index| cluster.state(index, 4) == Some(NodeState::Suspect)));
    let second = datagram_about(&mut cluster, 2, 4, suspect_status(2, false));
    assert!(cluster.inject_datagram(0, &second));
    assert!(cluster.run_until(secs(2), |cluster| cluster.all_others_see(4, NodeState::Failed)).is_some());
}

#[test]
fn two_reports_of_a_dead_process_are_sufficient_immediately() {
    let mut cluster = cluster_with_silent_node();
    let first = datagram_about(&mut cluster, 1, 4, suspect_status(1, true));
    assert!(cluster.inject_datagram(0, &first));
    cluster.run_for(ms(500));
    assert_eq!(cluster.state(0, 4), Some(NodeState::Suspect));
    let second = datagram_about(&mut cluster, 2, 4, suspect_status(2, true));
    assert!(cluster.inject_datagram(0, &second));
    assert_eq!(cluster.state(0, 4), Some(NodeState::Failed));
}

#[test]
fn a_firewall_that_resets_all_streams_causes_no_failure() {
    let mut cluster = SimulatedCluster::converged(5, 2);
    cluster.streams_refused = true;
    cluster.packet_loss = 0.1;
    cluster.run_for(secs(300));
    assert!(cluster.datagrams_lost > 100, "datagrams were lost");
    assert_eq!(cluster.failure_events().len(), 0);
    // Evidence that was refuted is ignored afterwards, so each node suspects each other one at most once.
    let incarnations: u64 = cluster.hosts.iter().map(|host| host.membership.local_node().incarnation.0).sum();
    // An incarnation that announces the recovery from a degraded state is not a refutation.
    let is_recovery = |logged: &&LoggedEvent| match &logged.event {
        ClusterEvent::TagsChanged(node) => node.id == id(logged.observer) && !node.degraded,
        _ => false,
    };
    let refuted = incarnations - cluster.event_log.iter().filter(is_recovery).count() as u64;
    assert!((1..=20).contains(&refuted), "{refuted} refutations");
}

#[test]
fn a_failure_verdict_from_a_sync_can_be_refuted() {
    let mut cluster = SimulatedCluster::converged(5, 3);
    push_record_of_node_two(&mut cluster, NodeState::Failed, false);
    assert_eq!(cluster.state(0, 2), Some(NodeState::Suspect));
    cluster.run_for(secs(10));
    assert!(cluster.all_others_see(2, NodeState::Alive));
    assert_eq!(cluster.failure_events().len(), 0);
}

/// Node 1 pushes a record of node 2 in this state to node 0 over a stream.
fn push_record_of_node_two(cluster: &mut SimulatedCluster, state: NodeState, confirmed_dead: bool) {
    let mut record = cluster.hosts[2].membership.local_record();
    let mut reports = SuspicionReports::single(id(1), confirmed_dead);
    reports.merge(&SuspicionReports::single(id(3), confirmed_dead));
    record.status =
        MemberStatus { incarnation: Incarnation(0), state, suspicion_reports: reports, degraded: false };
    let push = PeerRequest::Push { updates: vec![MemberUpdate::Full(record.into())] };
    let bytes = encode_request(&envelope_from(cluster, 1), &push);
    cluster.with_membership(0, |membership, now| membership.handle_stream_request(now, &bytes)).unwrap();
}

#[test]
fn notifies_the_member_immediately_of_a_verdict_from_a_sync() {
    let mut cluster = SimulatedCluster::converged(5, 8);
    push_record_of_node_two(&mut cluster, NodeState::Failed, false);
    assert_eq!(cluster.state(0, 2), Some(NodeState::Suspect));
    let elapsed = cluster.run_until(secs(5), |cluster| cluster.state(0, 2) == Some(NodeState::Alive));
    assert!(elapsed.is_some_and(|elapsed| elapsed <= ms(20)), "{elapsed:?}");
}

#[test]
fn a_verdict_from_a_sync_can_be_refuted_even_with_two_reports_of_a_dead_process() {
    for state in [NodeState::Suspect, NodeState::Failed] {
        let mut cluster = SimulatedCluster::converged(5, 9);
        push_record_of_node_two(&mut cluster, state, true);
        assert_eq!(cluster.state(0, 2), Some(NodeState::Suspect));
        cluster.run_for(secs(10));
        assert!(cluster.all_others_see(2, NodeState::Alive));
        assert_eq!(cluster.failure_events().len(), 0);
    }
}

#[test]
fn a_suspicion_that_expires_during_a_stall_can_still_be_refuted() {
    let mut cluster = SimulatedCluster::converged(5, 4);
    for reporter in [1, 3] {
        let report = datagram_about(&mut cluster, reporter, 2, suspect_status(reporter, false));
        cluster.inject_datagram(0, &report);
    }
    cluster.pause(0);
    cluster.run_for(secs(30));
    cluster.drop_received_while_paused(0);
    cluster.resume(0);
    cluster.run_for(secs(10));
    let is_failure = |event: &&ClusterEvent| matches!(event, ClusterEvent::NodeFailed(_));
    assert_eq!(cluster.events_after(0, secs(0)).iter().filter(|event| is_failure(event)).count(), 0);
    assert_eq!(cluster.state(0, 2), Some(NodeState::Alive));
}

#[test]
fn each_node_probes_all_members_over_time() {
    let mut cluster = SimulatedCluster::converged(16, 5);
    cluster.run_for(secs(10));
    let quiet_since = cluster.now();
    cluster.run_for(secs(25));
    for observer in 0..16 {
        let membership = &cluster.hosts[observer].membership;
        let was_probed = |subject: usize| {
            membership
                .table()
                .get(id(subject))
                .is_some_and(|member| member.observations().last_heard_at > Some(quiet_since))
        };
        assert!((0..16).filter(|&subject| subject != observer).all(was_probed), "node {observer}");
    }
}

fn envelope_from(cluster: &SimulatedCluster, from: usize) -> Envelope {
    let node = cluster.hosts[from].membership.local_node();
    Envelope {
        cluster_hash: cluster_hash("test"),
        from: node.id,
        generation: node.generation,
        incarnation: node.incarnation,
        root_hash: 0,
        health: 0,
        view_hash: 0,
        in_minority: false,
        degraded: false,
        is_established: false,
        exclusion: None,
    }
}

/// Returns the responses of node 0 to a datagram from an address that is not the sender's.
fn responses_to_spoofed_datagram(cluster: &mut SimulatedCluster, bytes: &[u8]) -> Vec<Vec<u8>> {
    let (now, other_addr) = (cluster.now(), SocketAddr::from(([192, 0, 2, 9], 9)));
    let membership = &mut cluster.hosts[0].membership;
    membership.handle_datagram(now, other_addr, bytes).unwrap();
    let outputs = std::iter::from_fn(|| membership.poll_output());
    let to_stranger = |output| match output {
        MembershipOutput::SendDatagram { to, bytes } if to == other_addr => Some(bytes),
        _ => None,
    };
    outputs.filter_map(to_stranger).collect()
}

#[test]
fn a_response_to_a_forged_address_is_not_larger_than_the_request() {
    let mut cluster = SimulatedCluster::converged(5, 6);
    // There is a large pending update that could be added to a response.
    cluster.with_membership(0, |membership, now| membership.set_tag(now, "blob", &"x".repeat(500))).unwrap();
    let suspect_notice = DatagramBody::SuspectNotice(SuspectNotice {
        subject: id(0),
        state: NodeState::Alive,
        generation: cluster.hosts[0].membership.local_node().generation,
        incarnation: Incarnation(0),
        addr: Some(addr(0)),
    });
    let bodies = [
        DatagramBody::Ping { nonce: 1 },
        DatagramBody::PingReq { nonce: 2, target: id(77) },
        DatagramBody::Gossip,
        suspect_notice,
    ];
    for body in bodies {
        let sequence = cluster.hosts[1].membership.next_sequence();
        let bytes = DatagramWriter::new(&envelope_from(&cluster, 1), sequence, body).finish();
        let replied: usize = responses_to_spoofed_datagram(&mut cluster, &bytes).iter().map(Vec::len).sum();
        assert!(replied <= bytes.len(), "{replied} bytes for {} of {body:?}", bytes.len());
    }
}

#[test]
fn accepts_a_relayed_response_only_from_the_probed_node() {
    let mut cluster = SimulatedCluster::converged(3, 7);
    let (asker, other_addr) = (envelope_from(&cluster, 1), cluster.hosts[1].addr);
    let sequence = cluster.hosts[1].membership.next_sequence();
    let request =
        DatagramWriter::new(&asker, sequence, DatagramBody::PingReq { nonce: 9, target: id(2) }).finish();
    let now = cluster.now();
    let helper = &mut cluster.hosts[0].membership;
    helper.handle_datagram(now, other_addr, &request).unwrap();
    let target = helper.table().get(id(2)).unwrap().record.profile.addr;
    let sent: Vec<_> = std::iter::from_fn(|| helper.poll_output()).collect();
    let nonce = sent.iter().find_map(|output| match output {
        MembershipOutput::SendDatagram { to, bytes } if *to == target => {
            match Datagram::decode(cluster_hash("test"), bytes, &|_, _| None).ok()?.body {
                DatagramBody::Ping { nonce } => Some(nonce),
                _ => None,
            }
        }
        _ => None,
    });
    let forged = DatagramWriter::new(
        &asker,
        sequence + 1,
        DatagramBody::Ack { nonce: nonce.expect("the target is probed") },
    )
    .finish();
    helper.handle_datagram(now, other_addr, &forged).unwrap();
    assert_eq!(std::iter::from_fn(|| helper.poll_output()).count(), 0, "node 1 cannot respond for node 2");
}
