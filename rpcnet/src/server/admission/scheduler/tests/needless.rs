//! Lines that come close to their timeout or pass it, and for which a limit would only lose further calls.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use fastrand::Rng;

use super::{
    super::{Ending, Gate, Run, Scheduler, demand::Demand},
    model::{DEFAULTS, Job, arrivals, simulate},
};

const STEP: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(1);

/// A method whose handlers wait for one connection. A call is dropped at its deadline.
struct Pool {
    scheduler: Scheduler,
    now: Instant,
    line: VecDeque<Run>,
    timeouts: usize,
    has_had_limit: bool,
}

impl Pool {
    /// Returns a pool that has served some calls without a line.
    fn new() -> Self {
        let mut scheduler = Scheduler::new(DEFAULTS);
        scheduler.add_method(Gate::Automatic);

        let mut pool =
            Self { scheduler, now: Instant::now(), line: VecDeque::new(), timeouts: 0, has_had_limit: false };
        (0..100).for_each(|_| pool.step(1, true));
        pool
    }

    /// Starts calls, and lets one step pass. If it `serves`, the oldest call returns.
    fn step(&mut self, calls: usize, serves: bool) {
        let deadline = Some(self.now + TIMEOUT);
        let started =
            (0..calls).filter_map(|_| self.scheduler.try_start(self.now, 0, deadline, Duration::ZERO));
        self.line.extend(started);
        self.now += STEP;

        while self.line.front().is_some_and(|run| run.started_at + TIMEOUT <= self.now) {
            self.timeouts += 1;
            self.end_oldest(Ending::Dropped);
        }
        if serves {
            self.end_oldest(Ending::Returned);
        }
        self.has_had_limit |= self.scheduler.method_load(self.now, 0).2.is_some();
    }

    fn end_oldest(&mut self, ending: Ending) {
        let Some(run) = self.line.pop_front() else { return };
        self.scheduler.handle_ended(self.now, run);
        self.scheduler.handle_released(self.now, run, ending);
    }

    /// Runs a batch job whose width rises slowly to this number of calls.
    fn with_job(width: usize) -> Self {
        let mut pool = Self::new();
        for step in 0..20 * width {
            pool.step(width.min(1 + step / 10).saturating_sub(pool.line.len()), true);
        }
        assert!(pool.timeouts == 0 && !pool.has_had_limit);
        pool
    }
}

#[test]
fn a_burst_that_needs_most_of_its_timeout_is_not_passed_by_another_method() {
    // In the order of arrival, the last call of the burst takes about 9.2 s.
    let losses = [0, 1, 2, 3].map(|seed| {
        let rng = &mut Rng::with_seed(seed);
        let burst = arrivals(rng, &[(10.0, 5.0), (300.0, 4.1)]);
        let other = arrivals(rng, &[(25.0, 30.0)]);

        let call = |method| move |at| Job { method, ..Job::new(at, 0.01, 10.0) };
        let jobs =
            simulate(&[1], burst.into_iter().map(call(0)).chain(other.into_iter().map(call(1))).collect());
        assert!(jobs.iter().any(|job| job.waited > 0.0), "the burst gets a limit");
        jobs.iter().filter(|job| job.latency.is_none()).count()
    });
    assert_eq!(losses, [0; 4]);
}

#[test]
fn a_batch_job_that_meets_a_slow_database_gets_no_limit() {
    let mut pool = Pool::with_job(60);
    (0..1_000).for_each(|step| pool.step(60 - pool.line.len(), step % 5 == 0));

    assert!(pool.timeouts > 200 && !pool.has_had_limit, "{} timeouts", pool.timeouts);
}

#[test]
fn an_equal_rate_of_calls_gets_a_limit_at_a_slow_database() {
    let mut pool = Pool::with_job(60);
    (0..200).for_each(|step| pool.step(1, step % 5 == 0));

    assert!(pool.has_had_limit);
}

#[test]
fn a_burst_that_slightly_exceeds_its_timeout_causes_no_limit() {
    let mut pool = Pool::with_job(60);
    pool.step(55, true);
    (0..300).for_each(|step| pool.step(usize::from(step % 5 < 4), true));

    assert!(pool.timeouts > 8 && !pool.has_had_limit, "{} timeouts", pool.timeouts);
}

#[test]
fn calls_that_return_together_do_not_hide_an_increase() {
    // Each group commit serves 50 calls, while this number of further calls arrives.
    let steady_commits = [10, 0].map(|further| {
        let (mut demand, start) = (Demand::default(), Instant::now());
        let mut commit = |number: u32| {
            let calls = 100 + further * number as usize;
            (0..50).filter(|returned| demand.handle_ended(start + number * TIMEOUT, calls - returned)).count()
        };
        (1..10).filter(|number| commit(*number) > 0).count()
    });
    assert_eq!(steady_commits, [0, 7]);
}
