//! Tests of the disseminator alone.

use std::time::Duration;

use super::*;
use crate::membership::limits::{
    GOSSIP_BYTES_PER_SECOND, GOSSIP_FANOUT, REFUTATION_INTERVAL, STREAM_REQUESTS_MAX, SYNC_DELAY,
};
use crate::membership::message::{Datagram, PeerRequest};
use crate::membership::table::{Observation, Recipient};
use crate::membership::tests::test_table::{TestTable, addr, envelope, id};

/// Runs the next gossip round, and returns its datagrams with their destinations.
fn run_round(
    disseminator: &mut Disseminator,
    table: &TestTable,
    is_responsive: impl Fn(NodeId) -> bool,
) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut rng = Rng::with_seed(1);
    disseminator.gossip.schedule_round(table.now, table, &mut rng);
    let Some(now) = disseminator.next_timeout() else { return Vec::new() };

    let round = disseminator.gossip.start_round(now, table, is_responsive, &mut rng).unwrap();
    let encode = |transmit| match disseminator.encode_datagram(table, &envelope(0), transmit)? {
        MembershipOutput::SendDatagram { to, bytes } => Some((to, bytes)),
        other => panic!("{other:?}"),
    };
    let datagrams = round.into_iter().filter_map(encode).collect();
    disseminator.gossip.finish_round(now, table);
    datagrams
}

#[test]
fn gossips_a_change_to_responsive_peers_in_numbered_datagrams() {
    let mut table = TestTable::with_peers(5);
    let mut disseminator = Disseminator::new(GOSSIP_BYTES_PER_SECOND);
    disseminator.handle_transition(&table.suspect(1, 2, false), UpdateSource::Gossip);

    let datagrams = run_round(&mut disseminator, &table, |peer| peer > id(2));

    assert_eq!(datagrams.len(), GOSSIP_FANOUT);
    for (sequence, (to, bytes)) in (1..).zip(datagrams) {
        let datagram = Datagram::decode(0, &bytes, &|_, _| None).unwrap();
        assert!(to > addr(2));
        assert_eq!(datagram.sequence, sequence);
        assert_eq!(datagram.updates, [table.get(id(1)).unwrap().record.to_status_update()]);
    }
}

#[test]
fn does_not_gossip_the_records_of_a_large_page() {
    let mut table = TestTable::with_peers(5);
    let mut disseminator = Disseminator::new(GOSSIP_BYTES_PER_SECOND);
    let transition = table.suspect(1, 2, false);
    let page = vec![transition.current.record.to_status_update(); GOSSIP_BACKLOG_MIN + 1];

    disseminator.handle_transition(&transition, source_of_synced(&page));

    assert_eq!(run_round(&mut disseminator, &table, |_| true), []);
}

#[test]
fn keeps_a_round_within_the_rate() {
    let mut table = TestTable::with_peers(200);
    let mut disseminator = Disseminator::new(4_800);
    for number in 1..=200 {
        disseminator.handle_transition(&table.suspect(number, 0, false), UpdateSource::Gossip);
    }

    let sent: usize =
        run_round(&mut disseminator, &table, |_| true).iter().map(|(_, bytes)| bytes.len()).sum();

    assert!((3_600..=4_800).contains(&sent), "{sent} bytes");
}

#[test]
fn syncs_after_a_lasting_difference_and_pushes_the_records_that_the_peer_lacks() {
    let table = TestTable::with_peers(2);
    let mut rng = Rng::with_seed(1);
    let mut disseminator = Disseminator::new(GOSSIP_BYTES_PER_SECOND);
    disseminator.anti_entropy.compare_root_hash(table.now, &table, &envelope(1));
    assert_eq!(disseminator.anti_entropy.poll_request(table.now, &table, &mut rng), None);

    let now = table.now + SYNC_DELAY;
    let sync = disseminator.anti_entropy.poll_request(now, &table, &mut rng).unwrap();
    let PeerRequest::Sync { bucket_hashes } = sync.message else { panic!("{sync:?}") };
    let page = build_page(&TestTable::with_peers(1), &bucket_hashes, &mut rng);
    let push =
        disseminator.finish_sync(now, &table, &envelope(1), sync.to, &PageSummary::new(&page)).unwrap();

    let missing = MemberUpdate::Full(table.get(id(2)).unwrap().record.clone());
    assert_eq!((push.to, push.message), (addr(1), PeerRequest::Push { updates: vec![missing] }));
}

#[test]
fn notifies_a_suspected_sender_once_per_second() {
    let mut table = TestTable::with_peers(2);
    let now = table.now;
    assert_eq!(Notice::for_sender(&table, &envelope(1), addr(1)), None);

    table.suspect(1, 2, false);
    let notice = Notice::for_sender(&table, &envelope(1), addr(1)).unwrap();
    assert!(notice.transmit(now, &table).is_some());

    table.observe(now, id(1), Observation::Notified(Recipient::Member));
    assert_eq!(notice.transmit(now, &table), None);
    assert!(notice.transmit(now + REFUTATION_INTERVAL, &table).is_some());
}

#[test]
fn limits_pending_requests_and_expires_those_without_a_result() {
    let now = Instant::now();
    let mut disseminator = Disseminator::new(GOSSIP_BYTES_PER_SECOND);
    let request =
        Request { to: addr(1), message: PeerRequest::Ping, purpose: RequestPurpose::DuplicateCheck };

    let started = std::iter::from_fn(|| disseminator.start_request(now, &envelope(0), &request)).count();
    assert_eq!(started, STREAM_REQUESTS_MAX);

    assert_eq!(disseminator.requests.pop_expired(now + request.purpose.timeout()), None);
    let expired = disseminator.requests.pop_expired(now + Duration::from_secs(60)).unwrap();
    assert_eq!(disseminator.requests.remove(expired.id), None, "a late result is ignored");
    assert!(disseminator.start_request(now, &envelope(0), &request).is_some());
}
