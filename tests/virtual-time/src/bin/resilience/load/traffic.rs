//! Poisson arrivals, their run on a cluster, and their run on an ideal dispatcher. All times are milliseconds.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use rpcnet::{CallOptions, Priority};
use tokio::{task::JoinSet, time::Instant};

use super::cluster::{Cluster, Layout, Work};

/// One call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job {
    pub(super) at: u64,
    pub(super) work: u64,
    pub(super) sender: Sender,
    /// The time until its response, if it has succeeded.
    pub(super) latency: Option<u64>,
    pub(super) failed_at: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    /// A random one of the clients.
    Any,
    /// The same, with a high priority.
    Urgent,
    /// A client that sends nothing else.
    Quiet,
}

impl Job {
    pub(super) fn ended_at(&self) -> Option<u64> {
        Some(self.at + self.latency?)
    }
}

/// Returns the calls of consecutive phases, each with its calls per millisecond and its duration. The work has a gamma distribution of
/// shape 2.
pub(super) fn arrivals(
    rng: &mut fastrand::Rng,
    call_time: u64,
    sender: Sender,
    phases: &[(f64, u64)],
) -> Vec<Job> {
    let mut exponential = |mean: f64| -(1.0 - rng.f64()).ln() * mean;
    let (mut jobs, mut start) = (Vec::new(), 0.0);

    for &(rate, duration) in phases {
        let mut at = start + exponential(1.0 / rate);
        start += duration as f64;

        while at < start {
            // Timers have whole milliseconds. The shift keeps the mean, and each call takes at least one.
            let half = (call_time as f64 - 1.0) / 2.0;
            let work = (1.0 + exponential(half) + exponential(half)).round() as u64;

            jobs.push(Job { at: at as u64, work, sender, latency: None, failed_at: None });
            at += exponential(1.0 / rate);
        }
    }
    jobs
}

/// Makes the calls, and returns them with their results.
pub(super) async fn run(cluster: &Cluster, mut jobs: Vec<Job>, timeout: u64) -> Vec<Job> {
    let (started_at, mut calls) = (Instant::now(), JoinSet::new());
    let (quiet, others) = cluster.clients.split_last().expect("there is a quiet client");
    let options = CallOptions::new().timeout(Duration::from_millis(timeout));
    let mut ended = Vec::with_capacity(jobs.len());

    jobs.sort_by_key(|job| job.at);
    for (number, mut job) in jobs.into_iter().enumerate() {
        let at = started_at + Duration::from_millis(job.at);
        if at > Instant::now() {
            tokio::time::sleep_until(at).await;
        }

        let any = &others[fastrand::usize(..others.len())];
        let client = match job.sender {
            Sender::Any => any.with(options.clone()),
            Sender::Urgent => any.with(options.clone().priority(Priority::High)),
            Sender::Quiet => quiet.with(options.clone()),
        };

        let call = cluster.call(client, Work { number, millis: job.work });
        calls.spawn(async move {
            if let Some(work) = call.await {
                (job.work, job.latency) = (work, Some(at.elapsed().as_millis() as u64));
            } else {
                job.failed_at = Some(started_at.elapsed().as_millis() as u64);
            }
            job
        });
        ended.extend(std::iter::from_fn(|| calls.try_join_next()).flatten());
    }

    ended.extend(calls.join_all().await);
    ended
}

/// Returns the results with one central queue, whose next call goes to the connection that is free first.
pub(super) fn run_ideal(layout: &Layout, mut jobs: Vec<Job>) -> Vec<Job> {
    let connections = layout
        .slowness
        .iter()
        .flat_map(|slowness| std::iter::repeat_n(Reverse((0, *slowness)), layout.pool.min(jobs.len())));
    let mut connections: BinaryHeap<_> = connections.collect();

    for job in &mut jobs {
        let Reverse((free_at, slowness)) = connections.pop().expect("there are workers");
        let ended_at = job.at.max(free_at) + job.work * slowness;

        connections.push(Reverse((ended_at, slowness)));
        job.latency = Some(ended_at - job.at + round_trip(layout));
    }
    jobs
}

pub(super) fn round_trip(layout: &Layout) -> u64 {
    2 * u64::from(layout.tiers)
}

/// Returns a quantile of the latencies of the successful calls.
pub(super) fn latency<'a>(jobs: impl Iterator<Item = &'a Job>, share: f64) -> u64 {
    let mut latencies: Vec<_> = jobs.filter_map(|job| job.latency).collect();
    latencies.sort_unstable();
    latencies.get((latencies.len() as f64 * share) as usize).copied().unwrap_or(u64::MAX)
}
