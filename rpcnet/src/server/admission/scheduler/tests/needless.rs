//! Lines that come close to their timeout or pass it, and for which a limit would only lose further calls.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use fastrand::Rng;

use super::{
    super::{
        Call, Ending, Gate, Refusal, Run, Scheduler, Ticket,
        queue::{Pace, Queue},
    },
    model::{DEFAULTS, Job, arrivals, gamma, simulate},
};
use crate::base::Priority;

const STEP: Duration = Duration::from_millis(10);
const CALL_TIME: Duration = Duration::from_millis(100);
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
fn a_surge_that_needs_nearly_its_whole_timeout_loses_no_call_to_another_method_or_caller() {
    let losses = |seed, method| {
        let rng = &mut Rng::with_seed(seed);
        let call = |at| Job::new(at, 0.01, 10.0);

        // In the order of arrival, the last call of the surge takes about 9.6 s.
        let surge = (0..1_280).map(|number| 5.0 + f64::from(number) / 300.0);
        let surge = arrivals(rng, &[(10.0, 5.0)]).into_iter().chain(surge).map(call);
        let other =
            arrivals(rng, &[(25.0, 30.0)]).into_iter().map(|at| Job { method, caller: 1, ..call(at) });

        let jobs = simulate(&[1], surge.chain(other).collect());
        jobs.iter().filter(|job| job.latency.is_none()).count()
    };
    assert_eq!([0, 1].map(|method| [0, 1, 2, 3].map(|seed| losses(seed, method))), [[0; 4]; 2]);
}

#[test]
fn a_line_gets_a_limit_only_if_it_outgrows_the_timeout_of_most_of_its_calls() {
    let holds_calls = |impatient_share| {
        let rng = &mut Rng::with_seed(0);
        let jobs = arrivals(rng, &[(50.0, 5.0), (400.0, 10.0)]).into_iter();
        let jobs = jobs.map(|at| Job::new(at, 0.01, if rng.f64() < impatient_share { 10.0 } else { 120.0 }));
        simulate(&[1], jobs.collect()).iter().any(|job| job.waited > 0.0)
    };
    assert_eq!([0.05, 0.3, 0.7, 0.95].map(holds_calls), [false, false, true, true]);
}

#[test]
fn early_rejections_are_postponed_until_calls_return_under_the_limit() {
    let mut pool = Pool::new();
    while !pool.has_had_limit {
        pool.step(2, true);
    }
    assert_eq!(pool.scheduler.methods[0].handle_refused(Refusal::Shed), Refusal::Postponed);

    (0..300).for_each(|_| pool.step(2, true));
    assert_eq!(pool.scheduler.methods[0].handle_refused(Refusal::Shed), Refusal::Shed);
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
fn regular_bursts_beyond_the_capacity_get_a_limit_if_their_work_outlasts_their_calls() {
    let warm_up = (0..100).map(|number| f64::from(number) / 20.0);
    let bursts = (2..40).flat_map(|number| [4.0 * f64::from(number); 800]);
    let jobs = simulate(&[1], warm_up.chain(bursts).map(|at| Job::new(at, 0.01, 10.0)).collect());

    let served = jobs.iter().filter(|job| job.at >= 80.0 && job.latency.is_some()).count();
    assert!(served > 7_600, "{served} of 8000");
}

/// Returns a queue that has just lost the first of 90 calls of one flow, and the time. It needs 100 starts per second for the others.
fn queue_after_loss() -> (Queue, Instant) {
    let (mut queue, mut now) = (Queue::new(Gate::Automatic), Instant::now());
    for ticket in 0..90 {
        queue.push(now, ticket, call(now, Priority::Normal), CALL_TIME);
        now += STEP;
    }

    assert_eq!(queue.pop_due(now, pace(100.0)), Some((0, Err(Refusal::Expired))));
    (queue, now)
}

fn call(now: Instant, priority: Priority) -> Call {
    let deadline = Some(now + TIMEOUT);
    Call { priority, is_continuation: false, caller: 0, deadline, wait_max: None, waited: Duration::ZERO }
}

fn pace(throughput: f64) -> Pace {
    Pace { call_time: CALL_TIME, deviation: STEP, throughput: Some(throughput) }
}

/// Returns the call whose turn it is, and whether it starts.
fn next_decision(queue: &mut Queue, now: Instant, throughput: f64) -> (Ticket, bool) {
    let (ticket, result) = queue.pop(now, pace(throughput)).unwrap();
    (ticket, result.is_ok())
}

#[test]
fn a_flow_that_has_lost_a_call_keeps_its_order_and_its_whole_wait_if_it_fits_the_throughput() {
    let decisions = [110.0, 90.0, 45.0].map(|throughput| {
        let (mut queue, now) = queue_after_loss();
        next_decision(&mut queue, now, throughput)
    });
    assert_eq!(decisions, [(1, true), (1, false), (89, true)]);
}

#[test]
fn an_old_call_counts_as_the_last_one_while_the_newest_start_first() {
    let (mut queue, now) = queue_after_loss();
    let old = Call { waited: TIMEOUT, ..call(now, Priority::Normal) };

    let calls_ahead = [110.0, 45.0].map(|throughput| queue.calls_ahead(now, &old, pace(throughput)));
    assert_eq!(calls_ahead, [Some(0), Some(89)]);
}

#[test]
fn waiting_calls_of_a_lower_priority_do_not_make_a_flow_too_long() {
    let (mut queue, now) = queue_after_loss();
    (100..400).for_each(|ticket| queue.push(now, ticket, call(now, Priority::Low), CALL_TIME));

    assert_eq!(next_decision(&mut queue, now, 110.0), (1, true));
}

#[test]
fn flows_of_one_priority_share_the_throughput_beside_a_lower_priority() {
    let (mut queue, now) = queue_after_loss();
    queue.push(now, 99, call(now, Priority::Low), CALL_TIME);
    for ticket in 100..200 {
        queue.push(now, ticket, Call { caller: 1, ..call(now, Priority::Normal) }, CALL_TIME);
    }

    assert_eq!(next_decision(&mut queue, now, 110.0), (1, false));
}

#[test]
fn a_call_that_has_waited_for_its_connection_counts_as_an_arrival() {
    let (mut queue, now) = queue_after_loss();
    let now = now + 2 * CALL_TIME;
    queue.push(now, 90, Call { waited: 2 * CALL_TIME, ..call(now, Priority::Normal) }, CALL_TIME);

    assert_eq!(next_decision(&mut queue, now, 10.0), (90, true));
}

#[test]
fn the_oldest_call_is_next_again_when_a_surge_has_ended() {
    let (mut queue, now) = queue_after_loss();

    assert_eq!(next_decision(&mut queue, now + CALL_TIME, 10.0).0, 1);
}

#[test]
fn a_slight_overload_stays_useful() {
    let shares = [1.05, 1.1].map(|load| {
        let rng = &mut Rng::with_seed(0);
        let times = arrivals(rng, &[(20.0, 30.0), (40.0 * load, 1_500.0)]);
        let jobs = simulate(&[4], times.into_iter().map(|at| Job::new(at, gamma(rng, 0.1), 10.0)).collect());

        let served = jobs.iter().filter(|job| job.at > 30.0 && job.latency.is_some());
        served.map(|job| job.work).sum::<f64>() / (4.0 * 1_500.0)
    });
    assert!(shares.iter().all(|share| *share > 0.95), "{shares:?}");
}
