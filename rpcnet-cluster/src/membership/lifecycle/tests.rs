//! Tests of the lifecycle alone.

use super::*;
use crate::base::{Incarnation, NodeState};
use crate::membership::limits::{LEAVE_LINGER, REFUTATION_INTERVAL};
use crate::membership::message::{DatagramBody, PeerResponse, RecordPage};
use crate::membership::table::MemberRecord;
use crate::membership::tests::test_table::{TestTable, addr, envelope, id, test_record};

fn running() -> Lifecycle {
    let mut lifecycle = Lifecycle::default();
    assert!(lifecycle.start());
    lifecycle
}

/// Returns the notice of a member that has node 0 as a suspect at the address of node `at`.
fn notice(at: u128) -> SuspectNotice {
    let (generation, incarnation) = (Generation(1), Incarnation(0));
    SuspectNotice { subject: id(0), state: NodeState::Suspect, generation, incarnation, addr: Some(addr(at)) }
}

/// Passes a record that moves member 1 to another address, which starts a check of its known address.
fn start_address_check(lifecycle: &mut Lifecycle, table: &TestTable) -> MemberUpdate {
    let moved = MemberUpdate::Full(MemberRecord { id: id(1), ..test_record(9, 2) }.into());

    let admission = lifecycle.screen_update(table.now, table, &moved);

    let Admission::Withheld(Some(Decision::Check(check))) = admission else { panic!("{admission:?}") };
    assert_eq!(check.to, addr(1));
    moved
}

fn finish_check(lifecycle: &mut Lifecycle, table: &TestTable, result: CheckResult) -> Vec<Decision> {
    lifecycle.finish_address_check(table.now, table, id(1), result, |_| true, &mut Rng::with_seed(1))
}

fn page_with(update: MemberUpdate) -> PeerResponse {
    PeerResponse::Page(RecordPage { covered_buckets: [0; 32], updates: vec![update] })
}

#[test]
fn contacts_only_the_seeds_that_are_not_members_and_retries_after_a_failure() {
    let table = TestTable::with_peers(1);
    let mut lifecycle = running();
    lifecycle.seeds.replace(table.now, &[addr(1), addr(9)]);

    assert_eq!(lifecycle.seeds.poll_due(table.now, &table, |_| true), Some(addr(9)));
    lifecycle.seeds.record_request(addr(9));
    assert_eq!(lifecycle.seeds.poll_due(table.now, &table, |_| true), None);

    let failure = lifecycle.seeds.handle_failure(
        table.now,
        table.local_id(),
        addr(9),
        StreamFailure::Refused,
        false,
        &mut Rng::with_seed(1),
    );
    let Some(MembershipOutput::SeedUnreachable { retry_in, .. }) = failure else { panic!("{failure:?}") };
    assert_eq!(lifecycle.seeds.poll_due(table.now + retry_in, &table, |_| true), Some(addr(9)));
}

#[test]
fn refutes_a_suspicion_at_most_once_per_second() {
    let table = TestTable::with_peers(1);
    let mut lifecycle = running();
    let refutation = Some(Decision::Refute(Generation(1)));

    assert_eq!(lifecycle.handle_notice(table.now, &table, id(1), notice(0)), refutation);
    assert_eq!(lifecycle.handle_notice(table.now, &table, id(1), notice(0)), None);

    let later = table.now + REFUTATION_INTERVAL;
    assert_eq!(lifecycle.next_timeout(), Some(later));
    assert_eq!(lifecycle.poll_deferred_claim(later, &table), refutation);
}

#[test]
fn accepts_a_moved_member_after_its_known_address_refuses() {
    let table = TestTable::with_peers(1);
    let mut lifecycle = running();
    let moved = start_address_check(&mut lifecycle, &table);

    let decisions = finish_check(&mut lifecycle, &table, Err(StreamFailure::Refused));

    assert_eq!(decisions.last(), Some(&Decision::Merge(moved, UpdateSource::Gossip)));
}

#[test]
fn rejects_a_move_while_the_member_responds_at_its_known_address() {
    let table = TestTable::with_peers(1);
    let mut lifecycle = running();
    start_address_check(&mut lifecycle, &table);
    let own_record = MemberUpdate::Full(test_record(1, 1).into());

    let decisions = finish_check(&mut lifecycle, &table, Ok((id(1), page_with(own_record))));

    assert_eq!(decisions.last(), Some(&Decision::Observe(id(1), Observation::ClaimRejected)));
    assert_eq!(lifecycle.claims_rejected(), 1);
}

#[test]
fn accepts_a_move_from_a_silent_address_only_if_another_member_has_accepted_it() {
    // (the responder, whether it has the new record, whether the old process is heard meanwhile)
    for case in [(2, true, false), (2, false, false), (1, true, false), (2, true, true)] {
        let (responder, has_moved, is_heard) = case;
        let mut table = TestTable::with_peers(2);
        let mut lifecycle = running();
        let moved = start_address_check(&mut lifecycle, &table);

        let decisions = finish_check(&mut lifecycle, &table, Err(StreamFailure::TimedOut));
        let Some(Decision::Check(check)) = decisions.last() else { panic!("{decisions:?}") };
        assert_eq!(check.to, addr(2));

        if is_heard {
            let now = table.now;
            table.observe(now, id(1), Observation::Heard);
        }
        let record = if has_moved { moved.clone() } else { MemberUpdate::Full(test_record(1, 1).into()) };
        let decisions = finish_check(&mut lifecycle, &table, Ok((id(responder), page_with(record))));

        let is_accepted = decisions == [Decision::Merge(moved, UpdateSource::Gossip)];
        assert_eq!(is_accepted, case == (2, true, false), "{case:?}");
    }
}

#[test]
fn repeats_a_check_that_could_not_be_sent() {
    let table = TestTable::with_peers(1);
    let mut lifecycle = running();
    let moved = start_address_check(&mut lifecycle, &table);
    assert_eq!(lifecycle.screen_update(table.now, &table, &moved), Admission::Withheld(None));

    lifecycle.cancel_check(RequestPurpose::AddressCheck { member: id(1) });

    start_address_check(&mut lifecycle, &table);
}

#[test]
fn stops_after_two_members_report_another_process_with_its_id() {
    let table = TestTable::with_peers(4);
    let mut lifecycle = running();
    let other_process = Envelope { generation: Generation(0), ..envelope(0) };
    let mut report = |member| {
        let check = lifecycle.handle_notice(table.now, &table, id(member), notice(9));
        assert!(matches!(check, Some(Decision::Check(_))), "{check:?}");
        lifecycle.finish_duplicate_check(table.now, &table, Some(&other_process))
    };

    assert_eq!(report(1), []);
    assert_eq!(
        report(2).first(),
        Some(&Decision::Output(MembershipOutput::ReplacedByDuplicate { addr: addr(9) }))
    );
    assert!(lifecycle.has_left());
}

#[test]
fn leaves_a_second_after_half_of_the_members_have_acknowledged() {
    let table = TestTable::with_peers(2);
    let mut lifecycle = running();
    lifecycle.start_leave(table.now, &table, |_| true, &mut Rng::with_seed(1));

    let notices = lifecycle.drive_leave(table.now, &table);
    let [Decision::Send(Transmit { body: DatagramBody::Ping { nonce }, .. }), _] = notices[..] else {
        panic!("{notices:?}")
    };
    lifecycle.handle_ack(nonce);

    assert_eq!(lifecycle.drive_leave(table.now, &table), []);
    assert_eq!(
        lifecycle.drive_leave(table.now + LEAVE_LINGER, &table),
        [Decision::Output(MembershipOutput::Left)]
    );
}

#[test]
fn a_node_that_becomes_the_youngest_does_not_lead() {
    let mut table = TestTable::with_peers(1);
    for number in 0..=1 {
        table.change(number, |record| assert_eq!(record.tags.set("role", "director"), Ok(true)));
    }
    let leader = |table: &TestTable| {
        leader::oldest_matching(table, |tags| tags.contains_key("role"), |_| false).unwrap().id
    };
    assert_eq!(leader(&table), id(0));

    let youngest = leader::as_youngest(&table).unwrap();
    table.merge(&MemberUpdate::Full(youngest.into()));

    assert_eq!(leader(&table), id(1));
    assert_eq!(leader::as_youngest(&table), None);
}
