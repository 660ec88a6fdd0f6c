//! Lines that come close to their timeout or pass it, and for which a limit would only lose further calls.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use fastrand::Rng;

use super::{
    super::{Call, Ceilings, Ending, Gate, Refusal, Run, Scheduler},
    model::{DEFAULTS, Job, arrivals, simulate},
};
use crate::base::Priority;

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

/// Returns a pool whose limit keeps a long line that is not full yet.
fn pool_with_long_line() -> Pool {
    let mut pool = Pool::new();
    while !pool.has_had_limit {
        pool.step(2, true);
    }

    (0..20).for_each(|_| pool.step(0, true));
    assert!(pool.scheduler.has_place(0));
    pool
}

#[test]
fn a_searching_call_and_a_drain_get_the_time_in_a_long_line() {
    let Pool { scheduler, now, line, .. } = pool_with_long_line();

    let wait = scheduler.wait_in_line(now, 0, false).unwrap();
    assert!(wait.abs_diff(STEP * line.len() as u32) < 5 * STEP, "{wait:?} behind {} calls", line.len());
    assert_eq!(scheduler.run_time(0), TIMEOUT * 3 / 4);
}

#[test]
fn a_full_queue_shortens_a_long_line() {
    let Pool { mut scheduler, now, line, .. } = pool_with_long_line();
    scheduler.ceilings = Ceilings { running_max: line.len(), queued_max: 0, ..DEFAULTS };

    let (priority, deadline) = (Priority::Normal, Some(now + TIMEOUT));
    let call = Call {
        priority,
        is_continuation: false,
        caller: 0,
        deadline,
        wait_max: None,
        waited: Duration::ZERO,
    };
    scheduler.enqueue(now, 0, call);

    assert_eq!(scheduler.poll_output().unwrap().1.unwrap_err(), Refusal::QueueFull);
    assert!(scheduler.method_load(now, 0).2.unwrap() < 10);
}

#[test]
fn a_surge_that_needs_most_of_its_timeout_loses_no_call_to_another_method() {
    // In the order of arrival, the last call of the surge takes about 8.7 s.
    let losses = [0, 1, 2, 3].map(|seed| {
        let rng = &mut Rng::with_seed(seed);
        let surge = arrivals(rng, &[(10.0, 5.0), (300.0, 3.85)]);
        let other = arrivals(rng, &[(25.0, 30.0)]);

        let call = |method| move |at| Job { method, ..Job::new(at, 0.01, 10.0) };
        let jobs =
            simulate(&[1], surge.into_iter().map(call(0)).chain(other.into_iter().map(call(1))).collect());
        assert!(jobs.iter().any(|job| job.waited > 0.0), "the surge gets a limit");
        jobs.iter().filter(|job| job.latency.is_none()).count()
    });
    assert_eq!(losses, [0; 4]);
}

#[test]
fn a_long_line_stays_within_its_timeout_beside_a_steady_line_at_another_pool() {
    let rng = &mut Rng::with_seed(0);
    let overload =
        arrivals(rng, &[(10.0, 40.0), (200.0, 30.0)]).into_iter().map(|at| Job::new(at, 0.01, 10.0));

    // Its calls take about 5 s.
    let steady = arrivals(rng, &[(100.0, 20.0), (1_500.0, 10.0), (1_000.0, 50.0)]).into_iter();
    let steady = steady.map(|at| Job { method: 1, pool: 1, ..Job::new(at, 0.001, 10.0) });

    let jobs = simulate(&[1, 1], overload.chain(steady).collect());
    let timeouts = jobs.iter().filter(|job| job.has_started && job.latency.is_none()).count();
    assert!(timeouts < 10, "{timeouts}");
}

#[test]
fn a_burst_beside_a_batch_job_causes_no_limit_even_if_it_exceeds_the_timeout() {
    let results = [30, 55].map(|burst| {
        let mut pool = Pool::with_job(60);
        pool.step(burst, true);
        (0..300).for_each(|step| pool.step(usize::from(step % 5 < 4), true));
        (pool.timeouts > 8, pool.has_had_limit)
    });
    assert_eq!(results, [(false, false), (true, false)]);
}

#[test]
fn an_overload_after_a_burst_gets_a_limit() {
    let mut pool = Pool::with_job(60);
    pool.step(55, true);
    (0..150).for_each(|_| pool.step(2, true));

    assert!(pool.has_had_limit);
}

#[test]
fn a_limit_shortens_its_line_when_calls_would_time_out_in_it() {
    let rng = &mut Rng::with_seed(0);
    let jobs = arrivals(rng, &[(50.0, 5.0), (200.0, 60.0)]).into_iter().map(|at| Job::new(at, 0.01, 10.0));
    let jobs = simulate(&[1], jobs.collect());

    let run_times = Vec::from_iter(jobs.iter().filter_map(|job| Some(job.latency? - job.waited)));
    assert!(run_times.iter().any(|seconds| *seconds > 7.0) && *run_times.last().unwrap() < 0.1);

    // The last calls that enter the long line have just enough time for it.
    assert!(jobs.iter().filter(|job| job.has_started).count() <= run_times.len() + 2);
}

#[test]
fn regular_bursts_beyond_the_capacity_get_a_limit_if_their_work_outlasts_their_calls() {
    let warm_up = (0..100).map(|number| f64::from(number) / 20.0);
    let bursts = (2..40).flat_map(|number| [4.0 * f64::from(number); 800]);
    let jobs = simulate(&[1], warm_up.chain(bursts).map(|at| Job::new(at, 0.01, 10.0)).collect());

    let served = jobs.iter().filter(|job| job.at >= 80.0 && job.latency.is_some()).count();
    assert!(served > 7_600, "{served} of 8000");
}
