//! Loads that resemble an overload, and whose healthy calls must succeed.

use fastrand::Rng;

use super::{
    ROOMY,
    model::{Job, arrivals, exponential, gamma, simulate, simulate_slots},
};
use crate::base::Priority;

/// Returns calls of one caller at equal distances during this period.
fn evenly(count: u32, during: std::ops::Range<f64>, job: Job) -> impl Iterator<Item = Job> {
    let step = (during.end - during.start) / f64::from(count);
    (0..count).map(move |number| Job { at: during.start + step * f64::from(number), ..job })
}

fn job(caller: u64, work: f64, timeout: f64) -> Job {
    Job { caller, ..Job::new(0.0, work, timeout) }
}

/// Returns the number of calls of caller 0 that have failed although their work fits their timeout.
fn healthy_losses(jobs: &[Job]) -> usize {
    jobs.iter().filter(|job| job.caller == 0 && job.latency.is_none() && job.work < job.timeout).count()
}

#[test]
fn a_batch_that_fits_its_deadline_survives_the_losses_of_another_caller() {
    let low = |job| Job { priority: Priority::Low, ..job };
    let cases = [
        (evenly(160, 0.0..0.0, job(0, 0.01, 2.0)), evenly(1, 0.0..0.0, low(job(1, 0.01, 1.2)))),
        (evenly(10, 0.0..0.0, job(0, 5.0, 60.0)), evenly(1, 31.0..31.0, job(1, 5.0, 2.0))),
        (evenly(100, 0.0..0.0, job(0, 0.01, 2.0)), evenly(200, 0.0..0.0, job(1, 0.01, 1.2))),
        (evenly(400, 4.0..4.0, job(0, 0.01, 10.0)), evenly(3_000, 0.0..15.0, job(1, 0.01, 10.0))),
        (evenly(1_200, 0.0..8.0, job(0, 0.01, 10.0)), evenly(100, 0.0..8.0, low(job(1, 0.01, 6.0)))),
    ];

    let losses = cases.map(|(batch, other)| {
        let jobs = simulate_slots(1, batch.chain(other).collect());
        assert!(jobs.iter().any(|job| job.caller == 1 && job.latency.is_none()));
        healthy_losses(&jobs)
    });
    assert_eq!(losses, [0; 5]);
}

#[test]
fn a_burst_that_fits_its_deadline_is_served_beside_a_high_load() {
    let losses = [(4_000, 1.0), (4_000, 4.0), (2_000, 0.5)].map(|(count, seconds)| {
        let call = job(0, 0.01, 6.0);
        let jobs = evenly(13_500, 0.0..15.0, call).chain(evenly(count, 1.0..1.0 + seconds, call));
        healthy_losses(&simulate_slots(10, jobs.collect()))
    });
    assert_eq!(losses, [0; 3]);
}

#[test]
fn the_long_earlier_wait_of_a_patient_call_causes_no_limit() {
    // A burst leaves a line of 2.5 s, which the later calls keep.
    let call = job(0, 0.01, 10.0);
    let jobs =
        evenly(100, 0.0..2.0, call).chain(evenly(250, 2.0..2.0, call)).chain(evenly(2_000, 2.0..22.0, call));
    let patient = Job { at: 15.0, waited: 300.0, ..job(1, 0.01, 600.0) };

    let jobs = simulate(&[1], jobs.chain([patient]).collect());
    assert!(jobs.iter().all(|job| job.has_started && job.waited == 0.0));
}

#[test]
fn bursts_behind_the_line_of_another_method_cause_no_limit() {
    // Method 1 keeps a line of 5 s from 3 s on, and each burst adds 0.5 s.
    let call = job(0, 0.01, 10.0);
    let other = Job { method: 1, ..call };
    let line = evenly(500, 3.0..3.0, other).chain(evenly(2_000, 3.0..23.0, other));
    let bursts = [0.0, 4.0, 12.0, 20.0].into_iter().flat_map(|at| evenly(50, at..at, call));

    let jobs = simulate(&[1], line.chain(bursts).collect());
    assert!(jobs.iter().all(|job| job.latency.is_some() && job.waited == 0.0));
}

#[test]
fn a_caller_with_too_short_a_timeout_causes_no_limit() {
    let losses = [2.0, 30.0].map(|at| {
        // No other call ends between its timeouts.
        let impatient = evenly(4, at + 0.01..at + 0.02, job(1, 1.0, 0.95));
        let jobs = evenly(1_200, 0.0..60.0, job(0, 1.0, 10.0)).chain(impatient);
        healthy_losses(&simulate(&[ROOMY], jobs.collect()))
    });
    assert_eq!(losses, [0; 2]);
}

#[test]
fn a_provider_with_room_that_hangs_once_causes_no_limit() {
    let losses = [(4.0, 4.0), (6.0, 6.0), (0.5, 4.0), (0.5, 6.0)].map(|(first, usual)| {
        let work = |at| match at {
            ..10.0 => first,
            60.0..71.0 => 11.0,
            _ => usual,
        };
        let jobs = evenly(7_500, 0.0..150.0, job(0, 0.0, 10.0)).map(|job| Job { work: work(job.at), ..job });
        healthy_losses(&simulate(&[ROOMY], jobs.collect()))
    });
    assert_eq!(losses, [0; 4]);
}

#[test]
fn long_polls_that_a_broadcast_wakes_are_not_held_back_after_a_missing_event() {
    let held = [1.0, 15.0].map(|first| {
        let periods = [first, 15.0, 15.0, 15.0, 31.0, 14.0, 15.0, 15.0];
        let (mut jobs, mut at) = (Vec::new(), 0.0);

        for period in periods {
            jobs.extend(evenly(1_000, at..at + 0.1, job(0, period, 30.0)));
            at += f64::min(period, 30.0) + 0.001;
        }
        simulate(&[ROOMY], jobs).iter().filter(|job| !job.has_started || job.waited > 0.1).count()
    });
    assert_eq!(held, [0; 2]);
}

#[test]
fn a_limit_rises_although_some_calls_time_out_under_any_limit() {
    let mut rejected = Vec::new();

    for timeout in [1.5, 2.0, 3.0] {
        for seed in 0..4 {
            // A small pool causes a limit. Afterwards, the provider has room for all calls.
            let rng = &mut Rng::with_seed(seed);
            let times = arrivals(rng, &[(2.0, 100.0), (12.0, 30.0), (20.0, 300.0)]);
            let jobs = times.into_iter().map(|at| {
                let timeout = if at < 125.0 { 30.0 } else { timeout };
                Job { pool: usize::from(at > 120.0), ..Job::new(at, exponential(rng, 1.0), timeout) }
            });

            let jobs = simulate(&[4, ROOMY], jobs.collect());
            rejected.push(jobs.iter().filter(|job| job.at > 250.0 && !job.has_started).count());
        }
    }
    assert_eq!(rejected, [0; 12]);
}

#[test]
fn a_limit_rises_for_methods_that_have_become_slower_for_good() {
    let mut losses = Vec::new();

    for (seconds, calm) in [(0.01, 20.0), (0.01, 50.0), (0.01, 900.0), (600.0, 900.0)] {
        for seed in 0..4 {
            // The calls get slower from 20 s on, within these seconds. After a calm period, the pool is too small for 100 s.
            let (rng, mut jobs) = (&mut Rng::with_seed(seed), Vec::new());
            let end = 120.0 + calm;

            for method in 0..3 {
                for at in arrivals(rng, &[(10.0, 20.0), (1.0, calm), (10.0, 300.0)]) {
                    let usual = 0.05 * 20_f64.powf(((at - 20.0) / seconds).clamp(0.0, 1.0));
                    let work =
                        if seconds < 1.0 { gamma(rng, usual) } else { usual * (0.8 + 0.4 * rng.f64()) };
                    jobs.push(Job { method, pool: usize::from(at > end), ..Job::new(at, work, 30.0) });
                }
            }

            let jobs = simulate(&[10, ROOMY], jobs);
            losses.push(jobs.iter().filter(|job| job.at > end + 60.0 && job.latency.is_none()).count());
        }
    }
    assert_eq!(losses, [0; 16]);
}

#[test]
fn a_provider_with_room_that_slows_down_to_half_of_the_timeout_holds_no_call() {
    for (seed, ramp) in (0..6).zip([0.1, 30.0].into_iter().cycle()) {
        let rng = &mut Rng::with_seed(seed);
        let jobs = arrivals(rng, &[(20.0, 90.0)]).into_iter().map(|at| {
            let mean = 0.2 + 4.8 * ((at - 30.0) / ramp).clamp(0.0, 1.0);
            Job::new(at, if seed < 2 { mean } else { gamma(rng, mean) }, 10.0)
        });

        let jobs = simulate(&[ROOMY], jobs.collect());
        assert!(jobs.iter().all(|job| job.has_started && job.waited == 0.0), "seed {seed}");
    }
}

/// Returns calls that overload pool 0 for 120 s, so that their method has a limit. They take 1 s.
fn overload(rng: &mut Rng) -> Vec<Job> {
    let times = arrivals(rng, &[(2.0, 60.0), (12.0, 60.0)]);
    times.into_iter().map(|at| Job { at, ..job(2, gamma(rng, 1.0), 10.0) }).collect()
}

#[test]
fn an_impatient_caller_does_not_lower_a_limit_for_another_one() {
    let losses = [0, 1, 2, 3].map(|seed| {
        let roomy = |job| Job { pool: 1, ..job };
        let mut jobs = overload(&mut Rng::with_seed(seed));
        jobs.extend(evenly(600, 140.0..340.0, roomy(job(1, 2.0, 1.5))));
        jobs.extend(evenly(30, 140.0..340.0, roomy(job(0, 2.0, 30.0))));

        let jobs = simulate(&[4, ROOMY], jobs);
        jobs.iter().filter(|job| job.at > 170.0 && !job.has_started).count()
    });
    assert_eq!(losses, [0; 4]);
}

#[test]
fn a_provider_that_hangs_once_after_a_limit_was_removed_causes_no_limit() {
    let losses = [0, 1, 2, 3].map(|seed| {
        let work = |at| if (200.0..211.0).contains(&at) { 11.0 } else { 6.0 };
        let mut jobs = overload(&mut Rng::with_seed(seed));
        jobs.extend(evenly(1_000, 120.0..320.0, job(0, 0.0, 10.0)).map(|job| Job {
            pool: 1,
            work: work(job.at),
            ..job
        }));

        let jobs = simulate(&[4, ROOMY], jobs);
        jobs.iter().filter(|job| job.at > 212.0 && job.latency.is_none()).count()
    });
    assert_eq!(losses, [0; 4]);
}

#[test]
fn the_last_calls_of_a_burst_start_if_they_can_still_finish() {
    let jobs = simulate_slots(1, evenly(40, 0.0..3.2, job(0, 1.0, 10.0)).collect());
    assert_eq!(jobs.len() - healthy_losses(&jobs), 13);
}
