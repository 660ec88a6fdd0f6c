//! Invalid, forged and foreign messages.

use proptest::prelude::*;

use super::super::limits::{DATAGRAM_BYTES_MAX, SEAL_BYTES};
use super::super::message::{
    Datagram, DatagramBody, DatagramWriter, Envelope, PeerRequest, cluster_hash, decode_request,
    decode_response, encode_request, encode_update,
};
use super::super::table::MemberUpdate;
use super::super::{Generation, Incarnation, MessageError};
use super::simulation::{SimulatedCluster, addr, id, secs};

#[test]
fn ignores_messages_of_another_cluster() {
    let mut cluster = SimulatedCluster::converged(3, 1);
    let stranger = cluster.start_node_in("other", &[addr(0), addr(1)]);
    cluster.run_for(secs(30));
    assert_eq!(cluster.hosts[stranger].view.len(), 1);
    assert!((0..3).all(|index| cluster.hosts[index].view.len() == 3));
    assert!(!cluster.hosts[stranger].has_joined);
    // Not even at the address of a former member.
    cluster.exit_process(2);
    cluster.restart(stranger, addr(2), &[addr(0)]);
    cluster.run_for(secs(30));
    assert!((0..2).all(|index| cluster.hosts[index].view.len() == 2));
    assert_eq!(cluster.hosts[stranger].view.len(), 1);
}

fn envelope() -> Envelope {
    Envelope {
        cluster_hash: cluster_hash("test"),
        from: id(1),
        generation: Generation(1_001),
        incarnation: Incarnation(0),
        root_hash: 7,
        health: 0,
        view_hash: 0,
        in_minority: false,
        degraded: false,
        is_established: false,
        exclusion: None,
    }
}

/// Returns a valid datagram with one full record.
fn sample_datagram(cluster: &SimulatedCluster) -> Vec<u8> {
    let record = cluster.hosts[1].membership.local_record();
    let mut writer = DatagramWriter::new(&envelope(), 1, DatagramBody::Ping { nonce: 5 });
    assert!(writer.push(&encode_update(&MemberUpdate::Full(record.into()))));
    writer.finish()
}

#[test]
fn rejects_truncated_datagrams_and_ignores_unknown_trailing_fields() {
    let cluster = SimulatedCluster::converged(2, 2);
    let bytes = sample_datagram(&cluster);
    let cluster_hash = cluster_hash("test");
    let known = Datagram::decode(cluster_hash, &bytes, &|_, _| None).unwrap();
    // A datagram that ends after its body is valid and has no updates.
    let without_updates = DatagramWriter::new(&envelope(), 1, known.body).finish();
    assert!(bytes.starts_with(&without_updates));
    for end in (0..bytes.len()).filter(|&end| end != without_updates.len()) {
        assert!(Datagram::decode(cluster_hash, &bytes[..end], &|_, _| None).is_err(), "cut at {end}");
    }
    let read = Datagram::decode(cluster_hash, &without_updates, &|_, _| None).unwrap();
    assert_eq!(read, Datagram { updates: Vec::new(), ..known });
    let mut longer = bytes;
    longer.extend_from_slice(b"fields of a later version");
    assert_eq!(Datagram::decode(cluster_hash, &longer, &|_, _| None).unwrap(), known);
}

#[test]
fn a_full_datagram_leaves_exactly_the_space_for_encryption() {
    let mut writer = DatagramWriter::new(&envelope(), 1, DatagramBody::Gossip);
    while writer.remaining_bytes() > 2 {
        let update_bytes = writer.remaining_bytes() - 2;
        assert!(!writer.push(&vec![0; update_bytes + 1]), "an update that is one byte too long does not fit");
        assert!(writer.push(&vec![0; update_bytes]));
    }
    assert_eq!(writer.finish().len() + SEAL_BYTES, DATAGRAM_BYTES_MAX);
}

#[test]
fn records_of_maximum_size_fit_into_a_datagram() {
    let mut cluster = SimulatedCluster::converged(8, 9);
    for index in 0..8 {
        // Different sizes, so that some records together fill a datagram.
        let tag = "x".repeat(630 - 70 * index);
        cluster.with_membership(index, |membership, now| membership.set_tag(now, "tag", &tag)).unwrap();
    }
    cluster.run_for(secs(10));
    // The simulated network checks the size of each datagram. This ensures that some were close to the maximum.
    assert!(cluster.largest_datagram > DATAGRAM_BYTES_MAX - 200, "{}", cluster.largest_datagram);
    assert!((0..8).all(|index| cluster.hosts[index].view.values().all(|node| node.tag("tag").is_some())));
}

#[test]
fn distinguishes_other_versions_from_other_clusters() {
    let cluster = SimulatedCluster::converged(2, 3);
    let mut bytes = sample_datagram(&cluster);
    assert_eq!(
        Datagram::decode(cluster_hash("other"), &bytes, &|_, _| None).unwrap_err(),
        MessageError::OtherCluster
    );
    bytes[0] = 0x99;
    assert_eq!(
        Datagram::decode(cluster_hash("test"), &bytes, &|_, _| None).unwrap_err(),
        MessageError::UnsupportedVersion
    );
    bytes[0] = 0x19;
    assert!(
        Datagram::decode(cluster_hash("test"), &bytes, &|_, _| None).is_ok(),
        "a version range that includes the current version"
    );
}

#[test]
fn a_corrupted_byte_causes_neither_a_panic_nor_a_failure() {
    let mut cluster = SimulatedCluster::converged(3, 4);
    let bytes = sample_datagram(&cluster);
    for position in 0..bytes.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut forged = bytes.clone();
            forged[position] ^= flip;
            cluster.inject_datagram(0, &forged);
        }
    }
    cluster.run_for(secs(30));
    assert!((0..3).all(|index| cluster.hosts[index].view.contains_key(&id(index))));
}

/// Detects accidental changes of the wire format.
#[test]
fn encodes_the_header_as_documented() {
    let bytes = DatagramWriter::new(&envelope(), 1, DatagramBody::Ping { nonce: 0x0102 }).finish();
    let mut expected = vec![0x11];
    expected.extend_from_slice(&cluster_hash("test").to_be_bytes());
    expected.push(1);
    expected.extend_from_slice(&id(1).to_bytes());
    expected.extend_from_slice(&[0xe9, 0x07, 0x00]);
    expected.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0]);
    expected.extend_from_slice(&[1, 8, 0, 0, 0, 0, 0, 0, 1, 2]);
    assert_eq!(bytes, expected);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..1_300)) {
        let cluster_hash = cluster_hash("test");
        let _ = Datagram::decode(cluster_hash, &bytes, &|_, _| None);
        let _ = decode_request(cluster_hash, &bytes, &|_, _| None);
        let _ = decode_response(cluster_hash, &bytes, &|_, _| None);
    }

    #[test]
    fn random_bytes_after_a_valid_header_never_panic(
        kind in 0_u8..40,
        tail in proptest::collection::vec(any::<u8>(), 0..1_100),
    ) {
        let mut bytes = encode_request(&envelope(), &PeerRequest::Ping);
        bytes.truncate(bytes.len() - 1);
        bytes[9] = kind;
        bytes.extend_from_slice(&tail);
        let cluster_hash = cluster_hash("test");
        if let Ok(datagram) = Datagram::decode(cluster_hash, &bytes, &|_, _| None) {
            prop_assert!(datagram.updates.len() * 20 <= bytes.len());
        }
        let _ = decode_request(cluster_hash, &bytes, &|_, _| None);
        let _ = decode_response(cluster_hash, &bytes, &|_, _| None);
    }
}
