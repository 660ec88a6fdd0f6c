//! Tests of subsets: how evenly they cover the workers, and how they change.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    super::{
        AttemptOutcome, Balancer, LoadBalancing, Locality, Subset, SubsetOrder, SubsetPosition, Unusable,
    },
    test_fleet::{TestFleet, picker},
};
use crate::{
    base::Node,
    registry::testing::{instance, node},
    test_support::environment::sweep_size,
};

fn order(fleet: &TestFleet, position: SubsetPosition) -> SubsetOrder {
    SubsetOrder::new(fleet.candidates().into_iter().enumerate(), position, Balancer::SUBSET_SIZE_DEFAULT)
}

fn subset(fleet: &TestFleet, position: SubsetPosition) -> Subset {
    let mut subset = Subset::default();
    order(fleet, position).find_subset(&mut subset, |index| Ok(fleet.candidate(index)));
    subset
}

/// Simulates 400 calls of 20 ms ± 4 at 100 calls per second. Returns the worker of each call.
fn simulate_client(workers: u32, position: SubsetPosition, seed: u64) -> Vec<usize> {
    let (mut fleet, mut picker) = (TestFleet::new(workers), picker(LoadBalancing::PeakEwma, seed));
    let (order, mut subset, mut in_flight) = (order(&fleet, position), Subset::default(), BTreeMap::new());
    let call = |number| {
        fleet.now += Duration::from_millis(10).mul_f64(-(1.0 - picker.random.f64()).ln());
        let still_running = in_flight.split_off(&(fleet.now, 0));
        for ((ended_at, _), (worker, elapsed)) in std::mem::replace(&mut in_flight, still_running) {
            let load = fleet.candidate(worker).load;
            load.remove_in_flight();
            load.handle_ended(ended_at, elapsed, AttemptOutcome::Responded);
        }
        let check = |index| Ok(fleet.candidate(index));
        // As often as a client refreshes a subset of 16 workers.
        if number % 5 == 0 {
            order.find_subset(&mut subset, check);
        }
        let worker = picker.pick_by_sampling(&subset, check).expect("all workers are usable");
        fleet.add_in_flight(worker, 1);
        fleet.workers[worker].load.handle_started(fleet.now);
        let elapsed = Duration::from_micros(picker.random.u64(16_000..24_000));
        in_flight.insert((fleet.now + elapsed, number), (worker, elapsed));
        worker
    };
    (0..400).map(call).collect()
}

/// Returns the highest load relative to the mean.
fn busiest(loads: &[u32]) -> f64 {
    f64::from(*loads.iter().max().unwrap()) * loads.len() as f64 / f64::from(loads.iter().sum::<u32>())
}

#[test]
fn members_load_as_many_workers_evenly_over_few_connections() {
    let count = sweep_size(100, 1_000);
    let mut random = fastrand::Rng::with_seed(1);
    let mut nodes: Vec<_> =
        (0..2 * count).map(|_| Node { id: instance(random.u128(..), 1).id, ..node(1, 1) }).collect();
    nodes[..count].iter_mut().for_each(|client| client.rpc_addr = None);
    let (mut calls, mut connections_max) = (vec![0; count], 0);
    for client in &nodes[..count] {
        let workers = simulate_client(
            count as u32,
            SubsetPosition::of_member(client.id, &nodes).unwrap(),
            random.u64(..),
        );
        workers.iter().for_each(|worker| calls[*worker] += 1);
        connections_max = connections_max.max(BTreeSet::from_iter(workers).len());
    }
    println!("members: connections_max={connections_max} busiest_vs_mean={:.2}", busiest(&calls));
    assert!(connections_max <= 20 && busiest(&calls) <= 1.3);
}

#[test]
fn random_subsets_give_no_worker_much_more_than_twice_the_mean_number_of_clients() {
    let count = sweep_size(200, 1_000);
    let (fleet, mut clients) = (TestFleet::new(count), vec![0; count as usize]);
    for seed in 0..u64::from(count) {
        subset(&fleet, SubsetPosition::Random(seed)).indexes.iter().for_each(|worker| clients[*worker] += 1);
    }
    println!("random subsets: busiest_vs_mean={:.2}", busiest(&clients));
    assert!(busiest(&clients) <= 2.2);
}

#[test]
fn a_worker_that_leaves_replaces_at_most_one_worker_of_a_subset() {
    for position in
        [SubsetPosition::OnRing(u64::MAX / 3), SubsetPosition::OnRing(u64::MAX), SubsetPosition::Random(1)]
    {
        let ids = |fleet: &TestFleet| -> BTreeSet<_> {
            subset(fleet, position).indexes.iter().map(|index| fleet.workers[*index].instance).collect()
        };
        for leaving in 0..100 {
            let mut fleet = TestFleet::new(100);
            let before = ids(&fleet);
            fleet.workers.remove(leaving);
            assert!(ids(&fleet).difference(&before).count() <= 1, "{position:?}, worker {leaving}");
        }
    }
}

#[test]
fn the_size_of_a_subset_depends_on_the_busy_workers_and_not_on_the_size_of_the_cluster() {
    for (workers, busy, expected) in
        [(32, 0, 32), (33, 0, 16), (10_000, 8, 16), (10_000, 100, 200), (100, 90, 100)]
    {
        let fleet = TestFleet::new(workers);
        (0..busy).for_each(|index| fleet.add_in_flight(index, 1));
        let subset = subset(&fleet, SubsetPosition::OnRing(0));
        assert_eq!((subset.indexes.len(), subset.checked_count), (expected, expected), "{busy} of {workers}");
    }
}

#[test]
fn ejected_workers_are_replaced_up_to_half_of_all() {
    let (fleet, mut subset) = (TestFleet::new(99), Subset::default());
    for (ejected, expected) in [(8, 8..24), (49, 49..65), (50, 0..0)] {
        let check =
            |index| if index < ejected { Err(Unusable::Disconnected) } else { Ok(fleet.candidate(index)) };
        order(&fleet, SubsetPosition::OnRing(0)).find_subset(&mut subset, check);
        assert_eq!(subset.indexes, Vec::from_iter(expected));
    }
}

#[test]
fn a_subset_stays_in_the_preferred_zone_if_that_is_large_enough_and_has_spare_capacity() {
    for (local, full, expected) in
        [(100, 0, 200..216), (100, 99, 299..300), (100, 100, 0..16), (49, 0, 0..16)]
    {
        let mut fleet = TestFleet::new(300);
        for worker in &mut fleet.workers[200..200 + local] {
            (worker.attributes.locality, worker.attributes.capacity) =
                (Locality::Local { zones: 3 }, Some(1));
        }
        (200..200 + full).for_each(|index| fleet.add_in_flight(index, 1));
        assert_eq!(
            subset(&fleet, SubsetPosition::OnRing(0)).indexes,
            Vec::from_iter(expected),
            "{full} of {local}"
        );
    }
}

#[test]
fn sampling_checks_few_workers_and_applies_slow_start() {
    let (mut fleet, mut picker) = (TestFleet::new(19), picker(LoadBalancing::PeakEwma, 1));
    fleet.add_worker(fleet.now, &[]);
    let (subset, checks) = (subset(&fleet, SubsetPosition::OnRing(0)), Cell::new(0));
    let check = |index| {
        checks.set(checks.get() + 1);
        Ok(fleet.candidate(index))
    };
    let to_new_worker = (0..20_000).filter(|_| picker.pick_by_sampling(&subset, check) == Some(19)).count();
    assert!((70..140).contains(&to_new_worker), "{to_new_worker} calls instead of a tenth of 1000");
    assert!(checks.get() < 3 * 20_000);
}
