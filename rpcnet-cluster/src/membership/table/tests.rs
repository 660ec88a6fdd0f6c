//! Tests of the member table.

use super::*;
use crate::base::ClusterEvent;
use crate::membership::tests::test_table::{TestTable, id, test_record};

fn left_update(number: u128) -> MemberUpdate {
    let mut record = test_record(number, 1);
    record.status.state = NodeState::Left;
    MemberUpdate::Full(record.into())
}

#[test]
fn rejects_an_old_record_of_a_removed_member() {
    let (now, mut rng) = (Instant::now(), Rng::with_seed(1));
    let mut table = MemberTable::new(test_record(0, 1), None);
    assert!(table.apply_update(now, &MemberUpdate::Full(test_record(1, 1).into()), &mut rng).is_some());
    table.apply_update(now, &left_update(1), &mut rng);
    let later = now + LEFT_RETENTION;
    table.sweep(later);
    assert!(table.get(id(1)).is_none(), "a member that left is removed after an hour");
    assert!(
        table.apply_update(later, &MemberUpdate::Full(test_record(1, 1).into()), &mut rng).is_none(),
        "an old record does not revive it"
    );
    assert!(
        table.apply_update(later, &MemberUpdate::Full(test_record(1, 2).into()), &mut rng).is_some(),
        "a new process can join"
    );
}

#[test]
fn updates_derived_data_when_members_change() {
    let (now, mut rng) = (Instant::now(), Rng::with_seed(1));
    let mut table = MemberTable::new(test_record(0, 1), None);
    let (root, live) = (table.root_hash(), table.live_count());
    table.apply_update(now, &MemberUpdate::Full(test_record(1, 1).into()), &mut rng);
    assert_ne!(table.root_hash(), root);
    assert_eq!(table.live_count(), live + 1);
    table.apply_update(now, &left_update(1), &mut rng);
    assert_eq!((table.root_hash(), table.live_count()), (root, live), "a member that left does not count");
    assert!(table.observers().is_empty());
}

#[test]
fn bounds_the_number_of_departed_members() {
    let (now, mut rng) = (Instant::now(), Rng::with_seed(1));
    let mut table = MemberTable::new(test_record(0, 1), None);
    for number in 1..=2 * MEMBERS_MAX as u128 {
        table.apply_update(now, &left_update(number), &mut rng);
    }
    assert_eq!((table.members.len(), table.records_rejected_by_limit), (MEMBERS_MAX, 0));
    table.sweep(now);
    assert_eq!(table.members.len(), 1 + DEPARTED_MEMBERS_MAX);
    let newest = id(2 * MEMBERS_MAX as u128);
    assert!(table.get(newest).is_some(), "the oldest are removed first");
    assert!(
        table
            .apply_update(now, &MemberUpdate::Full(test_record(0x1_0000_0000, 1).into()), &mut rng)
            .is_some()
    );
}

/// Returns the events that an update causes.
fn events(table: &mut TestTable, update: impl FnOnce(&mut MemberRecord)) -> Vec<ClusterEvent> {
    let transition = table.change(1, update);
    events_of(&transition, id(0), || 9.0)
}

#[test]
fn reports_a_suspicion_and_its_refutation_as_events() {
    let mut table = TestTable::with_peers(1);

    let suspected = events(&mut table, |record| record.status.state = NodeState::Suspect);
    assert!(matches!(suspected[..], [ClusterEvent::NodeSuspected { phi: 9.0, .. }]), "{suspected:?}");

    let refuted = events(&mut table, |record| record.status = MemberStatus::alive(Incarnation(1)));
    assert!(matches!(refuted[..], [ClusterEvent::NodeRecovered(_)]), "{refuted:?}");
}

#[test]
fn reports_a_restart_as_the_failure_of_the_old_process_and_a_join() {
    let mut table = TestTable::with_peers(1);

    let restarted = events(&mut table, |record| record.generation = Generation(2));

    let [ClusterEvent::NodeFailed(old), ClusterEvent::NodeJoined(new)] = &restarted[..] else {
        panic!("{restarted:?}")
    };
    assert_eq!((old.generation, new.generation), (Generation(1), Generation(2)));
}

#[test]
fn forgets_the_observations_of_a_process_when_it_restarts() {
    let mut table = TestTable::with_peers(1);
    let now = table.now;
    table.observe(now, id(1), Observation::LinkDown);
    assert!(table.accept_sequence(id(1), Generation(1), 7));
    assert!(!table.accept_sequence(id(1), Generation(1), 7));
    assert!(table.get(id(1)).unwrap().observations().link_down);

    table.change(1, |record| record.generation = Generation(2));

    assert!(table.accept_sequence(id(1), Generation(2), 7));
    assert!(!table.get(id(1)).unwrap().observations().link_down);
}
