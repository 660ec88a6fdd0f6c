//! A discrete-event model of one server: callers, the scheduler, and handlers that hide a pool.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use super::super::{Call, Ceilings, Ending, Gate, Run, Scheduler, Ticket};
use crate::base::Priority;

pub(super) const DEFAULTS: Ceilings =
    Ceilings { running_max: 16_384, queued_max: 1_024, is_queue_elastic: true, hanging_max: 2_048 };

/// A call. All times are seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job {
    pub(super) at: f64,
    pub(super) work: f64,
    pub(super) timeout: f64,
    pub(super) caller: u64,
    pub(super) priority: Priority,
    pub(super) method: usize,
    /// The index of the pool that the handler uses.
    pub(super) pool: usize,
    /// The wait before its arrival. From its start, the wait in the queue.
    pub(super) waited: f64,
    pub(super) has_started: bool,
    /// The time until a response within the timeout.
    pub(super) latency: Option<f64>,
}

impl Job {
    pub(super) fn new(at: f64, work: f64, timeout: f64) -> Self {
        let priority = Priority::Normal;
        Self {
            at,
            work,
            timeout,
            caller: 0,
            priority,
            method: 0,
            pool: 0,
            waited: 0.0,
            has_started: false,
            latency: None,
        }
    }
}

/// Returns a duration from a gamma distribution of shape 2.
pub(super) fn gamma(rng: &mut fastrand::Rng, mean: f64) -> f64 {
    (exponential(rng, mean) + exponential(rng, mean)) / 2.0
}

pub(super) fn exponential(rng: &mut fastrand::Rng, mean: f64) -> f64 {
    -(1.0 - rng.f64()).ln() * mean
}

/// Returns Poisson arrivals for consecutive phases, each a rate and a duration.
pub(super) fn arrivals(rng: &mut fastrand::Rng, phases: &[(f64, f64)]) -> Vec<f64> {
    let (mut times, mut start) = (Vec::new(), 0.0);

    for &(rate, seconds) in phases {
        let mut at = start + exponential(rng, 1.0 / rate);
        start += seconds;
        while at < start {
            times.push(at);
            at += exponential(rng, 1.0 / rate);
        }
    }
    times
}

enum Event {
    Arrival(usize),
    WorkDone(usize),
    Deadline(usize),
}

struct Model {
    epoch: Instant,
    scheduler: Scheduler,
    jobs: Vec<Job>,
    events: BTreeMap<(Instant, usize), Event>,
    event_count: usize,
    tickets: BTreeMap<Ticket, usize>,
    runs: BTreeMap<usize, Run>,
    /// The free connections of each pool, and the jobs that wait for one.
    pools: Vec<(usize, VecDeque<usize>)>,
}

/// Runs the jobs on a server with pools of these sizes. A handler is dropped at its deadline, but its work goes on.
pub(super) fn simulate(pools: &[usize], jobs: Vec<Job>) -> Vec<Job> {
    let mut scheduler = Scheduler::new(DEFAULTS);
    (0..16).for_each(|_| _ = scheduler.add_method(Gate::Automatic));
    run(scheduler, pools, jobs)
}

/// Runs the jobs on a server whose only method has this number of slots, and a queue that is never full.
pub(super) fn simulate_slots(count: usize, jobs: Vec<Job>) -> Vec<Job> {
    let mut scheduler = Scheduler::new(Ceilings { queued_max: jobs.len(), ..DEFAULTS });
    let slots = scheduler.add_slots(count);
    scheduler.add_method(Gate::Slots(slots));
    run(scheduler, &[count], jobs)
}

fn run(scheduler: Scheduler, pools: &[usize], jobs: Vec<Job>) -> Vec<Job> {
    let mut model = Model {
        epoch: Instant::now(),
        scheduler,
        jobs,
        events: BTreeMap::new(),
        event_count: 0,
        tickets: BTreeMap::new(),
        runs: BTreeMap::new(),
        pools: pools.iter().map(|size| (*size, VecDeque::new())).collect(),
    };
    (0..model.jobs.len()).for_each(|job| model.schedule(model.time(model.jobs[job].at), Event::Arrival(job)));

    let mut now = model.epoch;
    loop {
        let next = model.events.first_key_value().map(|((at, _), _)| *at);
        if let Some(at) = model.scheduler.next_timeout().filter(|at| next.is_none_or(|next| *at < next)) {
            now = now.max(at);
            model.scheduler.handle_timeout(now);
        } else if let Some(((at, _), event)) = model.events.pop_first() {
            now = at;
            model.handle(now, &event);
        } else {
            assert_eq!((model.scheduler.running, model.scheduler.queued), (0, 0));
            return model.jobs;
        }
        model.start_handlers(now);
    }
}

impl Model {
    fn time(&self, seconds: f64) -> Instant {
        self.epoch + Duration::from_secs_f64(seconds)
    }

    fn schedule(&mut self, at: Instant, event: Event) {
        self.event_count += 1;
        self.events.insert((at, self.event_count), event);
    }

    fn handle(&mut self, now: Instant, event: &Event) {
        match *event {
            Event::Arrival(index) if self.jobs[index].work == 0.0 => {
                // A repeat of a recorded call takes a free place for a moment, and never waits.
                if let Some(run) =
                    self.scheduler.try_start(now, self.jobs[index].method, Some(now), Duration::ZERO)
                {
                    self.end(now, run, Ending::Unused);
                }
            }
            Event::Arrival(index) => {
                let Job { at, timeout, caller, priority, method, .. } = self.jobs[index];
                let deadline = Some(self.time(at + timeout));
                let waited = Duration::from_secs_f64(self.jobs[index].waited);
                let call =
                    Call { priority, is_continuation: false, caller, deadline, wait_max: None, waited };
                self.tickets.insert(self.scheduler.enqueue(now, method, call), index);
            }
            Event::WorkDone(index) => {
                self.pools[self.jobs[index].pool].0 += 1;
                if let Some(run) = self.runs.remove(&index) {
                    self.jobs[index].latency = Some((now - self.time(self.jobs[index].at)).as_secs_f64());
                    self.end(now, run, Ending::Returned);
                }
            }
            Event::Deadline(index) => {
                if let Some(run) = self.runs.remove(&index) {
                    self.end(now, run, Ending::Dropped);
                }
            }
        }
    }

    fn end(&mut self, now: Instant, run: Run, ending: Ending) {
        self.scheduler.handle_ended(now, run);
        self.scheduler.handle_released(now, run, ending);
    }

    fn start_handlers(&mut self, now: Instant) {
        while let Some((ticket, result)) = self.scheduler.poll_output() {
            let index = self.tickets.remove(&ticket).expect("each call gets one decision");
            let (Ok(run), job) = (result, self.jobs[index]) else { continue };

            self.jobs[index].waited = (now - self.time(job.at)).as_secs_f64();
            self.jobs[index].has_started = true;
            self.runs.insert(index, run);
            self.schedule(self.time(job.at + job.timeout), Event::Deadline(index));
            self.pools[job.pool].1.push_back(index);
        }

        for pool in 0..self.pools.len() {
            while self.pools[pool].0 > 0
                && let Some(index) = self.pools[pool].1.pop_front()
            {
                self.pools[pool].0 -= 1;
                self.schedule(now + Duration::from_secs_f64(self.jobs[index].work), Event::WorkDone(index));
            }
        }
    }
}
