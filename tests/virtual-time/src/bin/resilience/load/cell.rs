//! One case of load with one call time, number of clients and number of tiers, and its measurements.

use std::{fmt, time::Duration};

use super::{
    cluster::{Cluster, Layout},
    goal::{Goal, Measurements},
    traffic::{self, Job, Sender, arrivals, latency},
};

/// The number of timeouts after the first lost call from which the successful calls must be fast.
const SETTLING_TIMEOUTS: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Case {
    /// Three workers are at 80 %, and one is killed.
    Kill,
    /// The load is this multiple of the capacity.
    Overload(f64),
    KeyedOverload,
    /// The workers get twice their capacity from their start.
    ColdStart,
    /// A quiet caller and calls of a high priority, beside twice the capacity.
    Flood,
    /// 85 % load, and two of eight workers are a third as fast.
    Uneven,
    /// 70 % load, and one of four workers is half as fast.
    KeyedUneven,
    /// 80 % load on twelve workers with one slot.
    Slots,
    /// 70 % load for this many call times.
    Steady(u64),
    /// As many calls at once as can be served in 80 % of their timeout.
    Burst,
    /// Calls become 20 times slower, and the pool has room.
    SlowProvider,
    /// 2 % of the calls take 100 times as long, and the pool has room.
    RareLongCalls,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Cell {
    pub(super) case: Case,
    /// In milliseconds.
    pub(super) call_time: u64,
    pub(super) clients: usize,
    pub(super) tiers: u32,
}

impl Cell {
    pub(super) async fn run(self, seed: u64) -> Measurements {
        let rng = &mut fastrand::Rng::with_seed(seed);
        let cluster = Cluster::start(self.layout(), seed).await;

        let mut measurements = match self.case {
            Case::Kill => self.overload(&cluster, rng, 1.2).await,
            Case::Overload(factor) => self.overload(&cluster, rng, factor).await,
            Case::KeyedOverload | Case::ColdStart | Case::Flood => self.overload(&cluster, rng, 2.0).await,
            Case::Uneven => self.tail(&cluster, rng, 0.85, Goal::UnevenTail).await,
            Case::KeyedUneven => self.tail(&cluster, rng, 0.7, Goal::UnevenTail).await,
            Case::Slots => self.tail(&cluster, rng, 0.8, Goal::SlotsTail).await,
            _ => {
                let jobs = self.harmless_jobs(rng);
                let ideal = traffic::run_ideal(&self.layout(), jobs.clone());
                vec![self.failures(&traffic::run(&cluster, jobs, self.timeout()).await, &ideal)]
            }
        };

        measurements.push((Goal::DoubleRuns, cluster.runs.lock().repeats as f64));
        measurements
    }

    fn layout(self) -> Layout {
        // Fewer connections keep the number of short calls low.
        let pool = if self.call_time < 10 { 1 } else { 4 };
        let (slowness, pool) = match self.case {
            Case::Uneven => (vec![3, 3, 1, 1, 1, 1, 1, 1], pool),
            Case::KeyedUneven => (vec![2, 1, 1, 1], pool),
            Case::Slots => (vec![1; 12], 1),
            Case::SlowProvider | Case::RareLongCalls => (vec![1; 3], 1 << 20),
            _ => (vec![1; 3], pool),
        };

        let is_keyed = matches!(self.case, Case::KeyedOverload | Case::KeyedUneven);
        Layout {
            slowness,
            pool,
            has_slots: self.case == Case::Slots,
            is_keyed,
            clients: self.clients,
            tiers: self.tiers,
        }
    }

    fn timeout(self) -> u64 {
        if self.call_time < 1_000 { 10_000 } else { 60_000 }
    }

    /// Returns the calls per millisecond that the workers can serve.
    fn capacity(self) -> f64 {
        let Layout { slowness, pool, .. } = self.layout();
        slowness.iter().map(|slowness| pool as f64 / (slowness * self.call_time) as f64).sum()
    }

    async fn overload(self, cluster: &Cluster, rng: &mut fastrand::Rng, factor: f64) -> Measurements {
        let (workers, load_before) = if self.case == Case::Kill { (2, 1.2) } else { (3, 0.5) };
        let capacity = self.capacity() * f64::from(workers) / 3.0;

        let start = if self.case == Case::ColdStart { 0 } else { (200 * self.call_time).max(2_000) };

        // The first call is lost one timeout after the backlog has reached a timeout. The median needs one timeout after it has settled.
        let filling = (self.timeout() as f64 / (factor - 1.0)) as u64;
        let end = start + (1_200 * self.call_time).max(filling + (SETTLING_TIMEOUTS + 2) * self.timeout());
        let calm = (100 * self.call_time).max(self.timeout() * 3 / 2);

        let phases = [(load_before, start), (factor, end - start), (0.5, calm)];
        let mut jobs =
            arrivals(rng, self.call_time, Sender::Any, &phases.map(|(load, time)| (load * capacity, time)));

        if self.case == Case::Flood {
            // Fairness cannot give the quiet caller more than each of the others gets.
            let quiet_share = (0.5 / self.clients as f64).min(0.05);
            jobs.extend(arrivals(rng, self.call_time, Sender::Quiet, &[(quiet_share * capacity, end)]));
            jobs.extend(arrivals(rng, self.call_time, Sender::Urgent, &[(0.05 * capacity, end)]));
        }

        let kill = async {
            tokio::time::sleep(Duration::from_millis(start)).await;
            cluster.workers.iter().skip(workers as usize).for_each(rpcnet_cluster::testkit::TestNode::kill);
        };
        let (jobs, ()) = tokio::join!(traffic::run(cluster, jobs, self.timeout()), kill);

        let mut measurements = self.measure_overload(&jobs, start..end, capacity);
        if self.case == Case::Flood {
            measurements.extend(self.measure_protection(&jobs));
        }
        measurements
    }

    fn measure_protection(self, jobs: &[Job]) -> Measurements {
        let succeeded_from = |at| {
            let protected = || jobs.iter().filter(|job| job.sender != Sender::Any && job.at >= at);
            100.0 * protected().filter(|job| job.latency.is_some()).count() as f64
                / protected().count() as f64
        };

        let first_lost = jobs.iter().filter(|job| job.latency.is_none()).map(|job| job.at).min().unwrap_or(0);
        vec![
            (Goal::Protected, succeeded_from(0)),
            (Goal::ProtectedLater, succeeded_from(first_lost + self.timeout() / 2)),
        ]
    }

    fn measure_overload(self, jobs: &[Job], during: std::ops::Range<u64>, capacity: f64) -> Measurements {
        let served = jobs.iter().filter(|job| job.ended_at().is_some_and(|at| during.contains(&at)));
        let possible = capacity * (self.call_time * (during.end - during.start)) as f64;
        let useful = served.map(|job| job.work).sum::<u64>() as f64 / possible;

        let round_trip = traffic::round_trip(&self.layout());
        let slow = (6 * (self.call_time + round_trip)).max(50);

        // The calls at a killed worker are not lost to the overload.
        let counted =
            jobs.iter().filter(|job| job.at > during.start + self.timeout() || self.case != Case::Kill);
        let first_loss = counted.filter_map(|job| job.failed_at).min().unwrap_or(during.start);
        let settled_at =
            (first_loss + SETTLING_TIMEOUTS * self.timeout()).min(during.end - self.timeout() / 2);
        let median = latency(jobs.iter().filter(|job| (settled_at..during.end).contains(&job.at)), 0.5);

        let abnormal = jobs.iter().filter(|job| job.latency.is_none_or(|latency| latency > job.work + slow));
        let recovery = abnormal.map(|job| job.at.saturating_sub(during.end)).max().unwrap_or(0);

        vec![
            (Goal::UsefulWork, 100.0 * useful),
            (Goal::Median, median as f64 / slow as f64),
            (Goal::Recovery, recovery as f64 / self.timeout() as f64),
        ]
    }

    async fn tail(self, cluster: &Cluster, rng: &mut fastrand::Rng, load: f64, goal: Goal) -> Measurements {
        let start = (300 * self.call_time).max(2_000);
        let jobs = arrivals(rng, self.call_time, Sender::Any, &[(load * self.capacity(), 4 * start)]);

        let ideal = traffic::run_ideal(&self.layout(), jobs.clone());
        let jobs = traffic::run(cluster, jobs, self.timeout()).await;
        let [p99, ideal_p99] =
            [&jobs, &ideal].map(|jobs| latency(jobs.iter().filter(|job| job.at >= start), 0.99));

        let mut measurements = vec![(goal, p99 as f64 / ideal_p99 as f64), self.failures(&jobs, &ideal)];
        if self.case == Case::Slots {
            measurements.push((Goal::ExceededSlots, cluster.runs.lock().concurrency_max as f64 - 1.0));
        }
        measurements
    }

    fn harmless_jobs(self, rng: &mut fastrand::Rng) -> Vec<Job> {
        let (call_time, capacity) = (self.call_time, self.capacity());
        let (rate, start) = (30.0 / call_time as f64, 200 * call_time);

        let phases = match self.case {
            Case::Steady(call_times) => vec![(0.7 * capacity, call_times * call_time)],
            Case::Burst => {
                let burst = 0.8 * capacity * (self.timeout() - 2 * call_time) as f64;
                vec![(0.2 * capacity, start), (burst / 10.0, 10), (0.2 * capacity, self.timeout())]
            }
            _ => vec![(rate, 3 * start)],
        };

        let mut jobs = arrivals(rng, call_time, Sender::Any, &phases);
        for job in &mut jobs {
            match self.case {
                Case::SlowProvider if (start..2 * start).contains(&job.at) => job.work *= 20,
                Case::RareLongCalls if rng.f64() < 0.02 => job.work = 100 * call_time,
                _ => {}
            }
            job.work = job.work.min(self.timeout() * 6 / 10);
        }
        jobs
    }

    /// Counts the failed calls beyond those that miss their timeout with the ideal dispatcher.
    fn failures(self, jobs: &[Job], ideal: &[Job]) -> (Goal, f64) {
        let count = |jobs: &[Job]| {
            jobs.iter().filter(|job| job.latency.is_none_or(|latency| latency > self.timeout())).count()
        };
        (Goal::Failures, count(jobs).saturating_sub(count(ideal)) as f64)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {} ms, clients: {}, tiers: {}", self.case, self.call_time, self.clients, self.tiers)
    }
}
