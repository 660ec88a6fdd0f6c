//! Merging records is independent of the order, grouping and repetition of updates.

use std::net::SocketAddr;
use std::sync::Arc;

use proptest::prelude::*;

use super::super::message::{Datagram, DatagramBody, DatagramWriter, Envelope, cluster_hash, encode_update};
use super::super::table::{
    EncodedRecord, MemberRecord, MemberStatus, MemberUpdate, NodeProfile, RecordPool, SuspicionReport,
    SuspicionReports, Tags,
};

use super::super::{Generation, Incarnation, NodeState};
use super::simulation::id;
use crate::test_support::environment::sweep_size;

fn any_suspicion_reports() -> impl Strategy<Value = SuspicionReports> {
    proptest::collection::vec((0_usize..7, any::<bool>()), 0..6).prop_map(|list| {
        let mut reports = SuspicionReports::default();
        list.into_iter().for_each(|(index, confirmed_dead)| {
            reports.add(SuspicionReport { reporter: id(index), confirmed_dead });
        });
        reports
    })
}

fn any_record() -> impl Strategy<Value = MemberRecord> {
    let state = prop_oneof![
        Just(NodeState::Alive),
        Just(NodeState::Suspect),
        Just(NodeState::Failed),
        Just(NodeState::Left)
    ];
    (1_u64..3, 0_u64..3, state, any_suspicion_reports(), 0_u64..3, 0_u16..2, any::<bool>()).prop_map(
        |(generation, incarnation, state, reports, version, port, degraded)| {
            let mut status = MemberStatus {
                incarnation: Incarnation(incarnation),
                state,
                suspicion_reports: reports,
                degraded,
            };
            status.clear_obsolete_reports();
            let map = Arc::new([("v".to_owned(), version.to_string())].into());
            let addr = SocketAddr::from(([127, 0, 0, 1], port));
            MemberRecord {
                id: id(0),
                generation: Generation(generation),
                status,
                profile: NodeProfile { addr, rpc_addr: None, label: "".into(), capacity: 0 },
                tags: Tags { version, map, joined_after: 0 },
            }
        },
    )
}

fn merged(a: &MemberRecord, b: &MemberRecord) -> MemberRecord {
    let mut merged = a.clone();
    merged.merge(b);
    merged
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sweep_size(256, 1_000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn merging_is_commutative_associative_and_idempotent(a in any_record(), b in any_record(), c in any_record()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a);
    }

    #[test]
    fn merging_never_lowers_a_version_and_reports_changes(a in any_record(), b in any_record()) {
        let version = |r: &MemberRecord| (r.generation, r.status.incarnation, r.status.state);
        let mut after = a.clone();
        let change = after.merge(&b);
        prop_assert!(version(&after) >= version(&a).max(version(&b)));
        prop_assert_eq!(change.any(), after != a);
    }

    #[test]
    fn a_record_is_unchanged_after_encoding_and_decoding(record in any_record()) {
        let envelope = Envelope {
            cluster_hash: cluster_hash("c"), from: id(3), generation: Generation(1), incarnation: Incarnation(0), root_hash: 0, health: 0, view_hash: 0, in_minority: false, degraded: true, is_established: false, exclusion: None,
        };
        let mut writer = DatagramWriter::new(&envelope, 1, DatagramBody::Gossip);
        let updates = [MemberUpdate::Full(record.clone().into()), record.to_status_update()];
        updates.iter().for_each(|update| assert!(writer.push(&encode_update(update))));
        let datagram = Datagram::decode(cluster_hash("c"), &writer.finish(), &|_, _| None).unwrap();
        prop_assert_eq!(datagram.updates, updates);
        prop_assert_eq!(datagram.envelope, envelope);
    }

    #[test]
    fn a_record_pool_does_not_change_the_decoded_updates(known in any_record(), sent in any_record()) {
        let known = EncodedRecord::from(known);
        let envelope = Envelope {
            cluster_hash: cluster_hash("c"), from: id(3), generation: Generation(1), incarnation: Incarnation(0), root_hash: 0, health: 0, view_hash: 0, in_minority: false, degraded: false, is_established: false, exclusion: None,
        };
        let mut writer = DatagramWriter::new(&envelope, 1, DatagramBody::Gossip);
        let updates = [MemberUpdate::Full(sent.clone().into()), sent.to_status_update()];
        updates.iter().for_each(|update| assert!(writer.push(&encode_update(update))));
        let pool = RecordPool::default();
        pool.intern(known);
        let decoded = Datagram::decode(cluster_hash("c"), &writer.finish(), &|id, bytes| pool.find(id, bytes)).unwrap();
        prop_assert_eq!(decoded.updates, updates);
    }

    #[test]
    fn a_record_pool_keeps_one_instance_of_the_latest_record(old in any_record(), new in any_record()) {
        let pool = RecordPool::default();
        let intern = |record: &MemberRecord| pool.intern(record.clone().into());
        let (first, second) = (intern(&old), intern(&old));
        prop_assert!(std::ptr::eq::<MemberRecord>(&*first, &*second));
        let latest = intern(&new);
        prop_assert_eq!(&*latest, &new);
        prop_assert_eq!(&*first, &old, "existing references keep the old record");
        prop_assert_eq!(pool.find(old.id, first.as_bytes()).is_some(), old == new);
    }
}
