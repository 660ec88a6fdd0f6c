//! Compares the worker of a key with the one that a release selects. Clients of all releases must agree on it.

use std::time::Duration;

use uuid::Uuid;

use super::super::{LoadBalancing, hash_key, pick_by_request_id, zone_aware::ZONE_TAG};
use super::test_fleet::{TestFleet, picker};
use crate::test_support::fixture::Fixture;

const FIXTURE: Fixture<'_> = Fixture("92f950c/balance.txt");

fn workers_of_keys(fleet: &TestFleet) -> Vec<usize> {
    let mut picker = picker(LoadBalancing::Consistent, 1);
    let keys = (0..48).map(|number| hash_key(format!("user-{number}").as_bytes()));
    keys.map(|key| picker.pick(&fleet.candidates(), Some(key))).collect()
}

#[test]
fn the_worker_of_a_request_id_is_fixed() {
    let fleet = TestFleet::new(16);
    let workers =
        (0..48).map(|number| pick_by_request_id(Uuid::from_u128(1_000 + number), &fleet.candidates()));
    FIXTURE.assert_value("request_id.workers", workers.collect::<Vec<_>>());
}

#[test]
fn the_worker_of_an_affinity_key_is_fixed() {
    let mut fleet = TestFleet::new(8);
    FIXTURE.assert_value("affinity.hash", hash_key(b"user-7"));
    FIXTURE.assert_value("affinity.workers", workers_of_keys(&fleet));

    (0..8).for_each(|_| fleet.add_worker(fleet.now - Duration::from_secs(5), &[]));
    FIXTURE.assert_value("affinity.workers_during_slow_start", workers_of_keys(&fleet));
}

#[test]
fn the_tags_for_load_balancing_are_fixed() {
    FIXTURE.assert_value("tag.zone", ZONE_TAG);

    let mut fleet = TestFleet::new(0);
    fleet.add_worker(fleet.now, &[("weight", "7")]);
    assert_eq!(fleet.workers[0].attributes.weight, 7);
}
