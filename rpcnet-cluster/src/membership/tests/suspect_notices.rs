//! Many members that are suspected at once are notified in small batches.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use super::super::limits::{OUTPUTS_CAPACITY_MAX, SUSPECT_NOTICES_BATCH_MAX};
use super::super::message::{Datagram, DatagramBody, Envelope, PeerRequest, cluster_hash, encode_request};
use super::super::table::{MemberRecord, MemberStatus, MemberUpdate, SuspicionReports};
use super::super::{Incarnation, Membership, MembershipOutput, NodeState};
use super::simulation::{SimulatedCluster, addr, id, ms, secs};

const SUSPECT_COUNT: usize = 600;

/// Returns records of members that do not exist.
fn fictitious_records(cluster: &SimulatedCluster, status: &MemberStatus) -> Vec<MemberUpdate> {
    let template = cluster.hosts[1].membership.local_record();
    (100..100 + SUSPECT_COUNT)
        .map(|index| {
            let mut record = MemberRecord { id: id(index), status: status.clone(), ..template.clone() };
            record.profile.addr = addr(index);
            MemberUpdate::Full(record.into())
        })
        .collect()
}

fn push_request(cluster: &SimulatedCluster, updates: Vec<MemberUpdate>) -> Vec<u8> {
    let node = cluster.hosts[1].membership.local_node();
    let envelope = Envelope {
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
    };
    encode_request(&envelope, &PeerRequest::Push { updates })
}

/// Returns the addresses to which the pending outputs send suspect notices.
fn notified_addrs(membership: &mut Membership) -> Vec<SocketAddr> {
    let outputs = std::iter::from_fn(|| membership.poll_output());
    let notified_addr = |output| match output {
        MembershipOutput::SendDatagram { to, bytes } => {
            let datagram = Datagram::decode(cluster_hash("test"), &bytes, &|_, _| None).unwrap();
            matches!(datagram.body, DatagramBody::SuspectNotice(_)).then_some(to)
        }
        _ => None,
    };
    outputs.filter_map(notified_addr).collect()
}

/// Runs a node's timers without further messages. Returns the notified addresses for each timer.
fn run_timers(membership: &mut Membership, from: Instant, until: Instant) -> Vec<Vec<SocketAddr>> {
    let (mut now, mut batches) = (from, Vec::new());
    while let Some(at) = membership.next_timeout().filter(|&at| at <= until) {
        now = now.max(at);
        membership.handle_timeout(now);
        batches.push(notified_addrs(membership));
    }
    batches
}

#[test]
fn notifies_many_suspects_in_batches() {
    let mut cluster = SimulatedCluster::converged(3, 1);
    let joined = push_request(&cluster, fictitious_records(&cluster, &MemberStatus::alive(Incarnation(0))));
    let mut reports = SuspicionReports::single(id(1), false);
    reports.merge(&SuspicionReports::single(id(2), false));
    let failed = MemberStatus {
        state: NodeState::Failed,
        suspicion_reports: reports,
        ..MemberStatus::alive(Incarnation(0))
    };
    let suspected = push_request(&cluster, fictitious_records(&cluster, &failed));
    let (now, membership) = (cluster.now(), &mut cluster.hosts[0].membership);
    membership.handle_stream_request(now, &joined).unwrap();
    assert!(membership.outputs_capacity() > SUSPECT_COUNT, "there is one event per member");
    assert!(notified_addrs(membership).is_empty());
    assert!(membership.outputs_capacity() <= OUTPUTS_CAPACITY_MAX, "the queue shrinks again");

    membership.handle_stream_request(now, &suspected).unwrap();
    let mut batches = vec![notified_addrs(membership)];
    assert_eq!(batches[0].len(), SUSPECT_NOTICES_BATCH_MAX, "the first batch is sent immediately");
    batches.extend(run_timers(membership, now, now + secs(2) + ms(500)));
    assert!(batches.iter().all(|batch| batch.len() <= SUSPECT_NOTICES_BATCH_MAX), "{batches:?}");
    let batches: BTreeSet<_> = batches.concat().into_iter().collect();
    assert_eq!(
        batches,
        (100..100 + SUSPECT_COUNT).map(addr).collect(),
        "all are notified before the suspicions expire"
    );
}

#[test]
fn does_not_notify_members_that_have_refuted() {
    let mut cluster = SimulatedCluster::converged(3, 2);
    let joined = push_request(&cluster, fictitious_records(&cluster, &MemberStatus::alive(Incarnation(0))));
    let mut reports = SuspicionReports::single(id(1), false);
    reports.merge(&SuspicionReports::single(id(2), false));
    let failed = MemberStatus {
        state: NodeState::Failed,
        suspicion_reports: reports,
        ..MemberStatus::alive(Incarnation(0))
    };
    let suspected = push_request(&cluster, fictitious_records(&cluster, &failed));
    let refuted = push_request(&cluster, fictitious_records(&cluster, &MemberStatus::alive(Incarnation(1))));
    let (now, membership) = (cluster.now(), &mut cluster.hosts[0].membership);
    for bytes in [joined, suspected, refuted] {
        membership.handle_stream_request(now, &bytes).unwrap();
    }
    let first = notified_addrs(membership).len();
    let later: usize = run_timers(membership, now, now + secs(1)).iter().map(Vec::len).sum();
    assert_eq!((first, later), (SUSPECT_NOTICES_BATCH_MAX, 0));
}
