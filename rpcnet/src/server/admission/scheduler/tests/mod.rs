//! The scheduler in a queueing model. The scenario `load` measures whole clusters.

mod harmless;
mod model;
mod needless;
mod position;
mod reclaimed;
mod shedding;

use std::time::{Duration, Instant};

use fastrand::Rng;

use self::model::{Job, arrivals, exponential, gamma, simulate};
use super::{Call, Ceilings, Ending, Gate, Scheduler};
use crate::base::Priority;

/// A pool that is never full.
const ROOMY: usize = 1 << 30;

/// Returns the share of the pool's time in this period that has served successful calls, and their median latency from three
/// timeouts after the first lost call.
fn useful_work(jobs: &[Job], pool: usize, during: std::ops::Range<f64>) -> (f64, f64) {
    let served =
        || jobs.iter().filter(|job| job.latency.is_some_and(|latency| during.contains(&(job.at + latency))));
    let work: f64 = served().map(|job| job.work).sum();

    let lost = jobs.iter().filter(|job| job.latency.is_none());
    let settled_at = lost.map(|job| job.at + job.timeout + 3.0 * job.timeout).fold(f64::INFINITY, f64::min);
    let mut latencies =
        Vec::from_iter(served().filter(|job| job.at > settled_at).filter_map(|job| job.latency));
    latencies.sort_by(f64::total_cmp);
    (
        work / pool as f64 / (during.end - during.start),
        latencies.get(latencies.len() / 2).copied().unwrap_or(f64::INFINITY),
    )
}

/// Returns the number of lost calls that `matches`, without those that are sent before a limit can protect them.
///
/// A limit starts when its line already loses calls. The calls that are sent soon after that wait for the same line.
fn losses_under_limit(jobs: &[Job], matches: impl Fn(&Job) -> bool) -> usize {
    let lost = || jobs.iter().filter(|job| job.latency.is_none());
    let first = lost().map(|job| job.at).fold(f64::INFINITY, f64::min);
    lost().filter(|job| matches(job) && job.at > first + job.timeout / 2.0).count()
}

/// Asserts that each call succeeds whose work fits its timeout. `work` gets the time of the arrival.
fn assert_loses_nothing(
    pool: usize,
    phases: &[(f64, f64)],
    timeout: f64,
    work: impl Fn(&mut Rng, f64) -> f64,
) {
    for seed in 0..3 {
        let rng = &mut Rng::with_seed(seed);
        let jobs = arrivals(rng, phases).into_iter().map(|at| Job::new(at, work(rng, at), timeout)).collect();

        let lost = simulate(&[pool], jobs)
            .iter()
            .filter(|job| job.latency.is_none() && job.work < 0.95 * timeout)
            .count();
        assert_eq!(lost, 0, "seed {seed}, phases {phases:?}");
    }
}

#[test]
fn an_overloaded_pool_stays_useful_and_fast() {
    for (call_time, timeout, pool, factor) in
        [(0.05, 10.0, 4, 2.0), (0.05, 10.0, 4, 10.0), (0.05, 10.0, 16, 1.3), (5.0, 60.0, 4, 2.0)]
    {
        let (rng, capacity) = (&mut Rng::with_seed(1), pool as f64 / call_time);
        let start = 100.0 * call_time;
        let end = start + f64::max(800.0 * call_time, 10.0 * timeout);
        let times = arrivals(rng, &[(0.5 * capacity, start), (factor * capacity, end - start)]);
        let jobs = times.into_iter().map(|at| Job::new(at, gamma(rng, call_time), timeout)).collect();

        let jobs = simulate(&[pool], jobs);
        let (useful, median) = useful_work(&jobs, pool, start..end);
        assert!(
            useful > 0.95 && median < 6.0 * call_time,
            "{factor} times {capacity}/s: {useful}, {median} s"
        );
    }
}

#[test]
fn the_work_of_calls_that_have_timed_out_before_a_limit_does_not_raise_its_target() {
    for seed in 0..3 {
        let rng = &mut Rng::with_seed(seed);
        let times = arrivals(rng, &[(120.0, 5.0), (312.0, 100.0)]);
        let jobs = times.into_iter().map(|at| Job::new(at, gamma(rng, 0.05), 10.0)).collect();

        let (_, median) = useful_work(&simulate(&[12], jobs), 12, 5.0..105.0);
        assert!(median < 0.3, "seed {seed}: {median} s");
    }
}

#[test]
fn repeats_of_recorded_calls_have_no_effect_on_the_limit() {
    let rng = &mut Rng::with_seed(0);
    let times = arrivals(rng, &[(2.0, 20.0), (10.0, 120.0)]);
    let jobs: Vec<_> = times.into_iter().map(|at| Job::new(at, gamma(rng, 0.2), 10.0)).collect();
    let repeats = jobs.iter().flat_map(|job| [Job::new(job.at + 0.001, 0.0, 10.0); 3]);

    let [alone, with_repeats] = [jobs.clone(), jobs.iter().copied().chain(repeats).collect()]
        .map(|jobs| useful_work(&simulate(&[1], jobs), 1, 60.0..140.0).0);
    assert!(alone > 0.95 && (alone - with_repeats).abs() < 0.001, "{alone}, {with_repeats}");
}

/// The automatic limit has too few calls to be reliable here, so the test bounds the share of the runs that it misses.
#[test]
fn a_pool_that_serves_few_calls_per_timeout_mostly_stays_useful_from_its_start() {
    let mut useful = Vec::new();

    for (call_time, timeout, pool) in [(15.0, 60.0, 4), (2.0, 10.0, 4), (1.0, 10.0, 1)] {
        for (seed, factor) in (0..60).zip([1.2, 2.0, 4.0].into_iter().cycle()) {
            let (rng, capacity) = (&mut Rng::with_seed(seed), pool as f64 / call_time);
            let end = 1_200.0 / capacity;
            let times = arrivals(rng, &[(factor * capacity, end)]);
            let jobs = times.into_iter().map(|at| Job::new(at, gamma(rng, call_time), timeout)).collect();

            useful.push(useful_work(&simulate(&[pool], jobs), pool, end / 2.0..end).0);
        }
    }

    let mean = useful.iter().sum::<f64>() / useful.len() as f64;
    let missed = useful.iter().filter(|share| **share < 0.7).count();
    assert!(mean > 0.89 && missed <= 2, "{useful:.2?}");
}

#[test]
fn a_pool_with_long_calls_of_many_callers_stays_useful() {
    for (call_time, timeout, factor, warm_up, seed) in
        [(5.0, 60.0, 2.0, 500.0, 19), (2.0, 10.0, 4.0, 0.0, 15)]
    {
        let (rng, capacity) = (&mut Rng::with_seed(seed), 4.0 / call_time);
        let end = warm_up + 1_600.0 / capacity;
        let times = arrivals(rng, &[(0.5 * capacity, warm_up), (factor * capacity, end - warm_up)]);
        let jobs = times.into_iter().map(|at| {
            let caller = rng.u64(..50);
            Job { caller, ..Job::new(at, gamma(rng, call_time), timeout) }
        });

        let (useful, _) = useful_work(&simulate(&[4], jobs.collect()), 4, end / 2.0..end);
        assert!(useful > 0.8, "calls of {call_time} s: {useful}");
    }
}

/// Returns the calls of several methods, each with its usual time, its calls per second and its pool. The first 15 s have a fifth of the
/// load. `slowdown` gets the method and the time of the arrival.
fn calls_of(seed: u64, methods: &[(f64, f64, usize)], slowdown: impl Fn(usize, f64) -> f64) -> Vec<Job> {
    let (rng, mut jobs) = (&mut Rng::with_seed(seed), Vec::new());

    for (method, &(usual, rate, pool)) in methods.iter().enumerate() {
        for at in arrivals(rng, &[(rate / 5.0, 15.0), (rate, 75.0)]) {
            let work = (gamma(rng, usual) * slowdown(method, at)).min(5.0);
            jobs.push(Job { method, pool, ..Job::new(at, work, 10.0) });
        }
    }
    jobs
}

/// The part of [`calls_of`] in which an overload of twice the capacity has a limit, and the line from before it has drained.
const LIMITED: std::ops::Range<f64> = 40.0..90.0;

fn lost_calls(jobs: &[Job], method: usize) -> usize {
    jobs.iter().filter(|job| job.method == method && job.latency.is_none()).count()
}

#[test]
fn methods_that_share_a_pool_keep_it_useful() {
    for (count, pool, factor) in [(2, 4, 2.0), (4, 4, 3.0), (8, 10, 2.0), (12, 4, 3.0)] {
        let methods = vec![(0.05, factor * pool as f64 / 0.05 / count as f64, 0); count];

        for seed in 0..2 {
            let jobs = simulate(&[pool], calls_of(seed, &methods, |_, _| 1.0));
            let (useful, median) = useful_work(&jobs, pool, LIMITED);
            assert!(useful > 0.95, "{count} methods, seed {seed}: {useful}");

            // Each method runs two calls at least, which alone take that long with 12 methods.
            assert!(median < 0.3 || count == 12, "{count} methods, seed {seed}: {median} s");
        }
    }
}

#[test]
fn a_light_method_loses_no_call_to_limited_ones_on_its_pool() {
    let jobs =
        simulate(&[10], calls_of(0, &[(0.1, 100.0, 0), (0.05, 200.0, 0), (0.005, 100.0, 0)], |_, _| 1.0));

    assert_eq!(losses_under_limit(&jobs, |job| job.method == 2), 0);
    assert!(useful_work(&jobs, 10, 15.0..90.0).0 > 0.95);
}

#[test]
fn overloaded_methods_with_their_own_pools_each_stay_useful() {
    let pools = [20, 2, 2];
    let jobs =
        simulate(&pools, calls_of(1, &[(0.05, 800.0, 0), (0.05, 80.0, 1), (0.2, 20.0, 2)], |_, _| 1.0));

    for (index, size) in pools.into_iter().enumerate() {
        let jobs: Vec<_> = jobs.iter().copied().filter(|job| job.pool == index).collect();
        assert!(useful_work(&jobs, size, LIMITED).0 > 0.95, "pool {index}");
    }
}

#[test]
fn methods_of_different_durations_mostly_keep_their_pool_useful() {
    let mixes: [&[_]; 2] = [
        &[(0.2, 40.0, 0), (0.05, 160.0, 0), (0.01, 500.0, 0), (0.005, 40.0, 0)],
        &[(0.1, 100.0, 0), (0.05, 200.0, 0), (0.005, 100.0, 0)],
    ];

    let run =
        |seed, methods| useful_work(&simulate(&[10], calls_of(seed, methods, |_, _| 1.0)), 10, 15.0..90.0);
    let results: Vec<_> = (0..4).flat_map(|seed| mixes.map(|methods| run(seed, methods))).collect();

    let met = results.iter().filter(|(useful, median)| *useful > 0.95 && *median < 1.0).count();
    assert!(met >= 6, "{results:.2?}");
}

#[test]
fn two_pools_with_several_methods_each_mostly_stay_useful() {
    let (pools, methods) = ([16, 3], [(0.05, 320.0, 0), (0.05, 320.0, 0), (0.1, 30.0, 1), (0.1, 30.0, 1)]);

    let mut useful = Vec::new();

    for seed in 0..4 {
        let jobs = simulate(&pools, calls_of(seed, &methods, |_, _| 1.0));
        for (index, size) in pools.into_iter().enumerate() {
            let jobs: Vec<_> = jobs.iter().copied().filter(|job| job.pool == index).collect();
            useful.push(useful_work(&jobs, size, 15.0..90.0).0);
        }
    }
    assert!(useful.iter().filter(|share| **share > 0.95).count() >= 5, "{useful:.2?}");
}

#[test]
fn a_pool_that_gets_too_slow_for_its_methods_stays_useful() {
    let useful = [0, 1, 2, 3].map(|seed| {
        let jobs = calls_of(seed, &[(0.05, 30.0, 0); 4], |_, at| if at > 30.0 { 4.0 } else { 1.0 });
        useful_work(&simulate(&[10], jobs), 10, 30.0..90.0).0
    });

    let below = |bound| useful.iter().filter(|share| **share < bound).count();
    assert!(below(0.75) == 0 && below(0.85) <= 1, "{useful:.2?}");
}

#[test]
fn methods_that_hang_in_an_overload_do_not_starve_a_fast_one() {
    let mut jobs = calls_of(0, &[(0.05, 200.0, 0), (0.01, 400.0, 0)], |_, _| 1.0);
    for job in jobs.iter_mut().filter(|job| job.method == 0 && job.at > 15.5) {
        (job.work, job.timeout, job.pool) = (1_000.0, 2_000.0, 1);
    }

    let jobs = simulate(&[8, ROOMY], jobs);
    assert_eq!(lost_calls(&jobs, 1), 0);
}

#[test]
fn a_slow_provider_with_room_loses_nothing_beside_an_overloaded_pool() {
    let methods = [(0.05, 80.0, 0), (0.05, 80.0, 0), (0.05, 100.0, 1)];

    for seed in 0..3 {
        let jobs = calls_of(seed, &methods, |method, at| if method == 2 && at > 15.0 { 20.0 } else { 1.0 });
        assert_eq!(lost_calls(&simulate(&[4, ROOMY], jobs), 2), 0, "seed {seed}");
    }
}

#[test]
fn a_provider_with_room_that_gets_gradually_slower_loses_nothing() {
    for (count, seed) in [(1, 0), (1, 1), (1, 2), (4, 0), (4, 1)] {
        let jobs = calls_of(seed, &vec![(0.05, 100.0, 0); count], |_, at| 1.0 + (at - 30.0).clamp(0.0, 30.0));
        let lost = simulate(&[ROOMY], jobs).iter().filter(|job| job.latency.is_none()).count();
        assert_eq!(lost, 0, "{count} methods, seed {seed}");
    }
}

#[test]
fn a_limited_flood_displaces_neither_a_quiet_caller_nor_a_higher_priority() {
    let rng = &mut Rng::with_seed(3);
    let jobs = arrivals(rng, &[(40.0, 5.0), (240.0, 40.0)]).into_iter().map(|at| {
        let (caller, priority) =
            [(1, Priority::Normal), (0, Priority::High)].get(rng.usize(..50)).copied().unwrap_or_default();
        Job { caller, priority, ..Job::new(at, gamma(rng, 0.05), 10.0) }
    });

    let jobs = simulate(&[4], jobs.collect());
    assert!(lost_calls(&jobs, 0) > 5_000);
    assert_eq!(losses_under_limit(&jobs, |job| (job.caller, job.priority) != (0, Priority::Normal)), 0);
}

#[test]
fn a_quiet_caller_loses_nothing_when_many_busy_ones_start_to_lose_calls() {
    for seed in 0..2 {
        let rng = &mut Rng::with_seed(seed);
        let jobs = arrivals(rng, &[(40.0, 5.0), (800.0, 22.0)]).into_iter().map(|at| {
            let caller = if rng.f64() < 0.001 { 50 } else { rng.u64(..50) };
            Job { caller, ..Job::new(at, gamma(rng, 0.05), 10.0) }
        });

        let jobs = simulate(&[4], jobs.collect());
        assert_eq!(losses_under_limit(&jobs, |job| job.caller == 50), 0, "seed {seed}");
    }
}

#[test]
fn loads_that_fit_their_deadlines_lose_nothing() {
    let work = |rng: &mut Rng, _| gamma(rng, 0.05);

    assert_loses_nothing(4, &[(56.0, 100.0)], 10.0, work);
    assert_loses_nothing(4, &[(20.0, 10.0), (60_000.0, 0.01), (20.0, 15.0)], 10.0, work);
    assert_loses_nothing(4, &[(20.0, 10.0), (160.0, 6.0), (20.0, 15.0)], 10.0, work);
}

#[test]
fn a_provider_that_gets_slower_but_has_room_loses_nothing() {
    for concurrency in [3.0, 10.0, 40.0] {
        for (usual, factor) in [(0.05, 20.0), (0.4, 20.0), (1.0, 4.0)] {
            let work = |rng: &mut Rng, at| {
                usual * (0.9 + 0.2 * rng.f64()) * if at > 50.0 * usual { factor } else { 1.0 }
            };
            assert_loses_nothing(ROOMY, &[(concurrency / usual, (50.0 + 8.0 * factor) * usual)], 10.0, work);
        }

        let phases = [(concurrency / 0.05, 12.0)];
        assert_loses_nothing(ROOMY, &phases, 10.0, |rng, at| {
            gamma(rng, if at > 2.0 { 1.0 } else { 0.05 }).min(5.0)
        });
        assert_loses_nothing(ROOMY, &phases, 10.0, |_, at| 0.05 + (at - 2.0).max(0.0) / 10.0);
    }
}

#[test]
fn rare_long_calls_lose_nothing() {
    assert_loses_nothing(ROOMY, &[(200.0, 20.0)], 10.0, |rng, _| {
        if rng.f64() < 0.02 { 5.0 } else { gamma(rng, 0.05) }
    });
}

#[test]
fn a_surge_with_room_loses_nothing_even_if_calls_need_most_of_their_time() {
    for seconds in [0.1, 2.0, 8.0] {
        let phases = [(1.0 / seconds, 50.0 * seconds), (200_000.0, 0.01)];
        assert_loses_nothing(ROOMY, &phases, 10.0, |rng, _| seconds * (0.9 + 0.2 * rng.f64()));
    }
}

#[test]
fn long_polls_that_end_with_their_deadline_are_no_overload() {
    let work = |rng: &mut Rng, at| if at < 50.0 { 0.1 } else { exponential(rng, 60.0) };
    assert_loses_nothing(ROOMY, &[(2.0, 50.0), (2_000.0, 1.0), (60.0, 100.0)], 30.0, work);
}

#[test]
fn long_polls_whose_events_cease_are_not_held_back() {
    for seed in 0..20 {
        let rng = &mut Rng::with_seed(seed);
        let times = arrivals(rng, &[(2.0, 600.0)]);
        let work = |rng: &mut Rng, at| if at < 300.0 { exponential(rng, 20.0) } else { 100.0 };

        let jobs =
            simulate(&[ROOMY], times.into_iter().map(|at| Job::new(at, work(rng, at), 30.0)).collect());
        assert!(jobs.iter().all(|job| job.has_started && job.waited == 0.0), "seed {seed}");
    }
}

#[test]
fn methods_take_turns_at_the_ceiling_but_a_slot_goes_to_the_one_that_holds_the_fewest() {
    for has_slots in [true, false] {
        let running_max = if has_slots { 100 } else { 2 };
        let mut scheduler = Scheduler::new(Ceilings { running_max, ..model::DEFAULTS });
        let gate = if has_slots { Gate::Slots(scheduler.add_slots(2)) } else { Gate::Automatic };
        let methods = [scheduler.add_method(gate), scheduler.add_method(gate)];

        let mut now = Instant::now();
        let [_long, mut short] =
            methods.map(|method| scheduler.try_start(now, method, None, Duration::ZERO).unwrap());
        let call = Call {
            priority: Priority::Normal,
            is_continuation: false,
            caller: 0,
            deadline: None,
            wait_max: None,
            waited: Duration::ZERO,
        };
        for method in methods.repeat(8) {
            scheduler.enqueue(now, method, call);
        }

        let mut starts = [0; 2];
        for _ in 0..8 {
            now += Duration::from_millis(1);
            scheduler.handle_ended(now, short);
            scheduler.handle_released(now, short, Ending::Returned);
            short = scheduler.poll_output().unwrap().1.unwrap();
            starts[short.method] += 1;
        }
        assert_eq!(starts, if has_slots { [0, 8] } else { [4, 4] }, "{gate:?}");
    }
}

#[test]
fn a_burst_at_one_provider_does_not_keep_later_calls_from_another() {
    let rng = &mut Rng::with_seed(0);
    let times = arrivals(rng, &[(20.0, 10.0), (30_000.0, 0.01), (20.0, 5.0)]);
    let jobs = times
        .into_iter()
        .map(|at| Job { pool: usize::from(at > 10.01), ..Job::new(at, gamma(rng, 0.05), 10.0) });

    let jobs = simulate(&[4, 4], jobs.collect());
    let slow = jobs
        .iter()
        .filter(|job| (10.5..12.5).contains(&job.at) && job.latency.is_none_or(|latency| latency > 1.0));
    assert_eq!(slow.count(), 0);
}

#[test]
fn a_stream_that_holds_a_slot_counts_as_running() {
    let (mut scheduler, now) = (Scheduler::new(model::DEFAULTS), Instant::now());
    let slots = scheduler.add_slots(2);
    let method = scheduler.add_method(Gate::Slots(slots));
    let run = scheduler.try_start(now, method, None, Duration::ZERO).unwrap();

    scheduler.handle_ended(now, run);
    assert_eq!(scheduler.method_load(now, method).0.running, 1);

    scheduler.handle_released(now, run, Ending::Returned);
    assert_eq!(scheduler.method_load(now, method).0.running, 0);
}

#[test]
fn a_pool_that_gets_slower_under_a_limit_stays_useful() {
    for seed in 0..3 {
        let jobs = calls_of(seed, &[(0.05, 160.0, 0)], |_, at| if at > 30.0 { 4.0 } else { 1.0 });

        // The oldest calls start first, and some of them time out in the two timeouts after the slowdown.
        let (useful, _) = useful_work(&simulate(&[4], jobs), 4, 50.0..90.0);
        assert!(useful > 0.95, "seed {seed}: {useful}");
    }
}

#[test]
fn a_large_pool_keeps_its_capacity_if_its_calls_slow_down_to_about_the_target() {
    let mut useful = Vec::new();

    // The slowdown causes the overload, or comes under the limit.
    for (methods, from) in
        [(&[(0.2, 150.0, 0)][..], 20.0), (&[(0.2, 50.0, 0); 3], 20.0), (&[(0.2, 400.0, 0)], 30.0)]
    {
        for factor in [2.5, 2.8, 3.1, 3.5, 4.5] {
            let jobs = calls_of(0, methods, |_, at| if at > from { factor } else { 1.0 });
            useful.push(useful_work(&simulate(&[40], jobs), 40, 70.0..90.0).0);
        }
    }

    // If calls take exactly the target, every limit meets it, and only the floor holds.
    let mean = useful.iter().sum::<f64>() / useful.len() as f64;
    assert!(mean > 0.9 && useful.iter().all(|share| *share > 0.4), "{useful:.2?}");
}

#[test]
fn a_large_pool_whose_calls_need_over_a_third_of_their_timeout_keeps_its_capacity() {
    let times = arrivals(&mut Rng::with_seed(0), &[(12.0, 60.0), (38.0, 240.0), (12.0, 100.0)]);
    let jobs = simulate(&[100], times.into_iter().map(|at| Job::new(at, 3.9, 10.0)).collect());

    assert!(jobs.iter().all(|job| job.at < 330.0 || job.latency.is_some()));
}

#[test]
fn a_line_that_grows_very_slowly_gets_a_limit() {
    let rng = &mut Rng::with_seed(0);
    let times = arrivals(rng, &[(10.0, 20.0), (20.6, 900.0)]);
    let jobs = times.into_iter().map(|at| Job::new(at, gamma(rng, 0.2), 10.0)).collect();

    let (useful, _) = useful_work(&simulate(&[4], jobs), 4, 600.0..900.0);
    assert!(useful > 0.9, "{useful}");
}

#[test]
fn a_small_pool_mostly_keeps_its_limit_when_long_calls_get_three_times_slower() {
    let mut useful = Vec::new();

    for (seed, usual) in (0..24).zip([0.3, 0.4, 0.5, 0.6].into_iter().cycle()) {
        let rng = &mut Rng::with_seed(seed);
        let jobs = arrivals(rng, &[(1.0 / usual, 5.0), (6.0 / usual, 295.0)]).into_iter().map(|at| {
            let mean = if at < 60.0 { usual } else { 3.0 * usual };
            Job::new(at, if seed < 12 { mean } else { gamma(rng, mean) }, 10.0)
        });
        useful.push(useful_work(&simulate(&[4], jobs.collect()), 4, 60.0..300.0).0);
    }
    assert!(useful.iter().sum::<f64>() / useful.len() as f64 > 0.95, "{useful:.2?}");
}
