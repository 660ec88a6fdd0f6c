//! Compares each gossip message, and the hashes on which nodes must agree, with those of a release.
//!
//! The fields of a sample have different values, so that two swapped fields change its bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use uuid::Uuid;

use crate::base::LEAVING_TAG;
use crate::membership::message::*;
use crate::membership::table::{
    EncodedRecord, MemberRecord, MemberStatus, MemberUpdate, NodeProfile, ObserverRings, SuccessorState,
    SuspicionReports, Tags,
};
use crate::membership::{
    DRAINING_TAG, Generation, IDENTITY_TAG, Incarnation, Membership, MembershipConfig, NodeId, NodeIdentity,
    NodeState,
};
use crate::test_support::fixture::Fixture;

const FIXTURE: Fixture<'_> = Fixture("92f950c/gossip.txt");
/// The fields and messages that [`FIXTURE`] lacks.
const ADDITIONS: Fixture<'_> = Fixture("gossip_additions.txt");
const CLUSTER: u64 = 0xc1c2_c3c4_c5c6_c7c8;
const GENERATION: Generation = Generation(1_700_000_000_123);

fn id(number: u8) -> NodeId {
    NodeId::new(Uuid::from_u128(0xa0a1_a2a3_a4a5_a6a7_a8a9_aaab_acad_ae00 + u128::from(number)))
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 1, 2, host], 7_946))
}

fn envelope() -> Envelope {
    Envelope {
        cluster_hash: CLUSTER,
        from: id(1),
        generation: GENERATION,
        incarnation: Incarnation(300),
        root_hash: 0xb1b2_b3b4_b5b6_b7b8,
        health: 7,
        view_hash: 0xd1d2,
        in_minority: false,
        degraded: false,
        is_established: false,
        exclusion: None,
    }
}

fn status(state: NodeState) -> MemberStatus {
    let mut suspicion_reports = SuspicionReports::single(id(8), false);
    suspicion_reports.merge(&SuspicionReports::single(id(9), true));

    let mut status = MemberStatus { incarnation: Incarnation(5), state, suspicion_reports, degraded: false };
    status.clear_obsolete_reports();
    status
}

fn full_record() -> EncodedRecord {
    let tags = BTreeMap::from([("role".into(), "worker".into()), ("zone".into(), "zürich".into())]);
    EncodedRecord::from(MemberRecord {
        id: id(1),
        generation: GENERATION,
        status: MemberStatus { degraded: true, ..status(NodeState::Suspect) },
        profile: NodeProfile {
            addr: addr(3),
            rpc_addr: Some("[2001:db8::4]:7001".parse().unwrap()),
            label: "orders-1".into(),
            capacity: 640,
        },
        tags: Tags { version: 6, map: tags.into(), joined_after: 1_700_000_999_000 },
    })
}

fn identity(number: u8) -> NodeIdentity {
    NodeIdentity::new(id(number), GENERATION, addr(number))
}

fn named_updates() -> [(&'static str, MemberUpdate); 6] {
    let status =
        |state| MemberUpdate::StatusOnly { id: id(3), generation: GENERATION, status: status(state) };
    [
        ("update.full_record", MemberUpdate::Full(full_record())),
        ("update.minimal_record", MemberUpdate::Full(identity(2).into_record().into())),
        ("update.alive", status(NodeState::Alive)),
        ("update.suspect", status(NodeState::Suspect)),
        ("update.failed", status(NodeState::Failed)),
        ("update.left", status(NodeState::Left)),
    ]
}

fn updates() -> Vec<MemberUpdate> {
    named_updates().map(|(_, update)| update).into()
}

fn decode_datagram(bytes: &[u8]) -> Result<Datagram, MessageError> {
    Datagram::decode(CLUSTER, bytes, &|_, _| None)
}

/// Checks the encoder and the decoder with a datagram, and returns its bytes.
fn check_datagram(name: &str, envelope: Envelope, body: DatagramBody, updates: Vec<MemberUpdate>) -> Vec<u8> {
    let sequence = 70_000;
    let mut writer = DatagramWriter::new(&envelope, sequence, body);
    assert!(updates.iter().all(|update| writer.push(&encode_update(update))));
    let bytes = writer.finish();

    FIXTURE.assert_bytes(name, &bytes);
    assert_eq!(
        decode_datagram(&bytes),
        Ok(Datagram { envelope, sequence, body, addressee: None, updates }),
        "{name}"
    );
    bytes
}

/// The position of the kind in each message.
const KIND_OFFSET: usize = 9;

/// Checks that the decoder rejects each value of `field`, the byte at `offset`, that none of the `samples` has.
fn assert_all_kinds_sampled<T>(
    samples: &[Vec<u8>],
    (field, offset): (&'static str, usize),
    decode: impl Fn(&[u8]) -> Result<T, MessageError>,
) {
    let sampled: BTreeSet<u8> = samples.iter().map(|bytes| bytes[offset]).collect();
    let mut bytes = samples[0].clone();

    for kind in (0..=u8::MAX).filter(|kind| !sampled.contains(kind)) {
        bytes[offset] = kind;
        let error = decode(&bytes).err();
        assert_eq!(error, Some(MessageError::InvalidField(field)), "add a fixture for {field} {kind}");
    }
}

#[test]
fn datagrams_have_fixed_bytes() {
    let nonce = 0xe1e2_e3e4_e5e6_e7e8;
    let notice = |state, addr| {
        let incarnation = Incarnation(9);
        DatagramBody::SuspectNotice(SuspectNotice {
            subject: id(2),
            state,
            generation: Generation(77),
            incarnation,
            addr,
        })
    };
    let bodies = [
        ("datagram.ping", DatagramBody::Ping { nonce }),
        ("datagram.ack", DatagramBody::Ack { nonce }),
        ("datagram.ping_req", DatagramBody::PingReq { nonce, target: id(2) }),
        ("datagram.nack", DatagramBody::Nack { nonce }),
        ("datagram.gossip", DatagramBody::Gossip),
        ("datagram.suspect_notice", notice(NodeState::Suspect, Some(addr(2)))),
        ("datagram.suspect_notice_without_addr", notice(NodeState::Failed, None)),
    ];

    let samples = bodies.map(|(name, body)| check_datagram(name, envelope(), body, Vec::new()));
    assert_all_kinds_sampled(&samples, ("kind", KIND_OFFSET), decode_datagram);

    check_datagram("datagram.ping_with_updates", envelope(), DatagramBody::Ping { nonce }, updates());
}

#[test]
fn the_flags_of_the_envelope_have_fixed_bytes() {
    let exclusion = Some(ExclusionNotice::new(id(2), Generation(77), Incarnation(9)));
    for (name, envelope) in [
        ("envelope.in_minority", Envelope { in_minority: true, ..envelope() }),
        ("envelope.degraded", Envelope { degraded: true, ..envelope() }),
        ("envelope.established", Envelope { is_established: true, ..envelope() }),
        ("envelope.exclusion", Envelope { exclusion, ..envelope() }),
    ] {
        check_datagram(name, envelope, DatagramBody::Gossip, Vec::new());
    }
}

#[test]
fn records_and_updates_have_fixed_bytes() {
    let samples = named_updates()
        .map(|(name, update)| check_datagram(name, envelope(), DatagramBody::Gossip, vec![update]));

    let offset = samples[0].len() - full_record().as_bytes().len();
    assert_all_kinds_sampled(&samples, ("update", offset), decode_datagram);
}

#[test]
fn stream_requests_have_fixed_bytes() {
    let bucket_hashes = Box::new(std::array::from_fn(|bucket| bucket as u64 + 1));
    let requests = [
        (
            "request.join",
            PeerRequest::Join {
                record: Box::new(MemberUpdate::Full(full_record())),
                known_addrs: Vec::new(),
            },
        ),
        ("request.sync", PeerRequest::Sync { bucket_hashes }),
        ("request.push", PeerRequest::Push { updates: updates() }),
        ("request.ping", PeerRequest::Ping),
    ];
    let decode = |bytes: &[u8]| decode_request(CLUSTER, bytes, &|_, _| None);

    let samples = requests.map(|(name, request)| {
        let bytes = encode_request(&envelope(), &request);
        FIXTURE.assert_bytes(name, &bytes);
        assert_eq!(decode(&bytes), Ok((envelope(), request)), "{name}");
        bytes
    });
    assert_all_kinds_sampled(&samples, ("kind", KIND_OFFSET), decode);
}

#[test]
fn stream_responses_have_fixed_bytes() {
    let mut page = RecordPage { covered_buckets: [0; BUCKET_COUNT / 8], updates: updates() };
    [0, 10, 254].into_iter().for_each(|bucket| page.add_bucket(bucket));
    let id_in_use = JoinRejection::IdInUse { addr: addr(2), generation: Generation(77), confirmed: true };
    let responses = [
        PeerResponse::Page(page),
        PeerResponse::Done,
        PeerResponse::JoinRejected(id_in_use),
        PeerResponse::JoinRejected(JoinRejection::LoopbackAddr),
    ];
    let decode = |bytes: &[u8]| decode_response(CLUSTER, bytes, &|_, _| None);

    let samples = responses.map(|response| {
        // Rejections share one kind. A new one does not compile here: add a sample for it.
        let name = match response {
            PeerResponse::Page(_) => "response.page",
            PeerResponse::Done => "response.done",
            PeerResponse::JoinRejected(JoinRejection::IdInUse { .. }) => "response.id_in_use",
            PeerResponse::JoinRejected(JoinRejection::LoopbackAddr) => "response.loopback_addr",
            PeerResponse::JoinRejected(JoinRejection::OtherSeeds) => "response.other_seeds",
        };
        let bytes = encode_response(&envelope(), &response);
        FIXTURE.assert_bytes(name, &bytes);
        assert_eq!(decode(&bytes), Ok((envelope(), response)), "{name}");
        bytes
    });
    assert_all_kinds_sampled(&samples, ("kind", KIND_OFFSET), decode);
}

#[test]
fn addressees_have_fixed_bytes() {
    let mut writer = DatagramWriter::new(&envelope(), 70_000, DatagramBody::Gossip);
    writer.address_to(id(2));
    assert!(writer.push(&encode_update(&updates()[2])));
    let bytes = writer.finish();
    ADDITIONS.assert_bytes("datagram.addressee", &bytes);
    assert_eq!(decode_datagram(&bytes).unwrap().addressee, Some(addressee_hash(id(2))));
}

#[test]
fn the_known_addresses_of_a_join_have_fixed_bytes() {
    let known_addrs = vec![addr(4), "[2001:db8::5]:7946".parse().unwrap()];
    let request = PeerRequest::Join { record: Box::new(MemberUpdate::Full(full_record())), known_addrs };
    let bytes = encode_request(&envelope(), &request);
    ADDITIONS.assert_bytes("request.join_with_known_addrs", &bytes);
    assert_eq!(decode_request(CLUSTER, &bytes, &|_, _| None), Ok((envelope(), request)));
}

#[test]
fn the_rejection_for_other_seeds_has_fixed_bytes() {
    let response = PeerResponse::JoinRejected(JoinRejection::OtherSeeds);
    let bytes = encode_response(&envelope(), &response);
    ADDITIONS.assert_bytes("response.other_seeds", &bytes);
    assert_eq!(decode_response(CLUSTER, &bytes, &|_, _| None), Ok((envelope(), response)));
}

#[test]
fn the_hashes_that_nodes_compare_are_fixed() {
    FIXTURE.assert_value("hash.cluster", ["rpcnet", "orders", ""].map(cluster_hash));
    FIXTURE.assert_value("hash.record", full_record().hash());
    FIXTURE.assert_value("hash.bucket_of_id", [1, 2, 3, 4, 5, 6, 7, 8].map(id).map(bucket_of));

    // Some buckets have several members, and some members do not count because of their state.
    let states = [NodeState::Alive, NodeState::Suspect, NodeState::Failed, NodeState::Left];
    let mut node = Membership::new(identity(1), MembershipConfig::new("orders"), 1);
    for (number, state) in (10..90).zip(states.into_iter().cycle()) {
        let alive = identity(number).into_record();
        let changed = MemberRecord { status: status(state), ..alive.clone() };
        node.merge_records(
            Instant::now(),
            [alive, changed].map(|record| MemberUpdate::Full(record.into())).into(),
        );
    }

    FIXTURE.assert_value("hash.buckets", node.table().bucket_hashes());
    FIXTURE.assert_value("hash.root", node.envelope().root_hash);
    FIXTURE.assert_value("hash.view", node.envelope().view_hash);
}

#[test]
fn the_neighbours_on_the_rings_are_fixed() {
    let numbers = |ids: BTreeSet<NodeId>| ids.into_iter().map(|id| id.to_bytes()[15]).collect::<Vec<_>>();
    let members = (0..200).map(id);

    for number in 1..=3 {
        let mut rings = ObserverRings::new(id(number));
        members.clone().for_each(|member| rings.insert(member));
        let targets = rings.monitor_targets(true, |_| SuccessorState::Responsive).unwrap();

        FIXTURE.assert_value(&format!("ring.monitored_by_{number}"), numbers(targets.active));
        FIXTURE.assert_value(
            &format!("ring.observers_of_{number}"),
            numbers(rings.predecessors(members.clone())),
        );
    }
}

#[test]
fn reserved_tags_are_fixed() {
    FIXTURE.assert_value("tag.draining", DRAINING_TAG);
    FIXTURE.assert_value("tag.identity", IDENTITY_TAG);
    // Nodes of 0.2.5 also send this value. A receiver reads only the key.
    ADDITIONS.assert_value("tag.leaving", [LEAVING_TAG, "cut"]);
}

/// A node sends these texts in response to a request, and the sender recognizes the cause by them.
#[test]
fn the_errors_for_incompatible_nodes_are_fixed() {
    FIXTURE.assert_value("error.other_cluster", MessageError::OtherCluster.to_string());
    FIXTURE.assert_value("error.unsupported_version", MessageError::UnsupportedVersion.to_string());
}
