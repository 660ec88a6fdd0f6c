//! Reads the counters of all workers at intervals, and computes their rates.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};
use rpcnet::{CallError, CallOptions, Channel, Reason};
use rpcnet_cluster::status::{
    CallSummary, CallTree, Evidence, Member, MemberState, Probe, Problem, STATUS_METHOD, ServerStatus,
    Survey, diagnose,
};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use uuid::Uuid;

use super::queues::QueueSample;
use crate::cluster::{CONCURRENT_READS_MAX, Cluster, Worker, is_denied, is_relayed, is_unknown_method, read};

/// The time for which one worker that does not respond can delay an update.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

const NO_STATUS: &str = "no statistics: it does not call `ClusterMembership::serve_status`";

/// The calls of one interval.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub(super) calls: CallSummary,
    pub(super) calls_per_second: f64,
    pub(super) errors_per_second: f64,
    /// `None` if no call has ever waited.
    pub(super) queue: Option<QueueSample>,
}

impl Traffic {
    fn new(calls: &CallSummary, elapsed: Duration) -> Self {
        let per_second = |count: u64| count as f64 / elapsed.as_secs_f64();
        Self {
            calls: calls.clone(),
            calls_per_second: per_second(calls.calls()),
            errors_per_second: per_second(calls.errors()),
            queue: None,
        }
    }

    fn add(&mut self, other: &Self) {
        self.calls.add(&other.calls);
        self.calls_per_second += other.calls_per_second;
        self.errors_per_second += other.errors_per_second;

        if let Some(queue) = &other.queue {
            self.queue.get_or_insert_default().add(queue);
        }
    }
}

#[derive(Debug)]
pub(super) struct WorkerSample {
    pub(super) name: String,
    pub(super) condition: &'static str,
    /// `None` until the worker was read twice.
    pub(super) traffic: Option<Traffic>,
    /// The numbers of running and queued calls.
    pub(super) load: Option<[usize; 2]>,
    /// The share of the interval in which calls were waiting.
    pub(super) saturation: Option<f64>,
    /// Why there are no numbers, unless this is a problem of the worker.
    pub(super) remark: Option<String>,
    pub(super) problems: Vec<Problem>,
}

#[derive(Debug)]
pub(super) struct Sample {
    /// The node from which the list of workers comes, or the reason why it is outdated.
    pub(super) source: Result<String, String>,
    pub(super) workers: Vec<WorkerSample>,
    pub(super) methods: BTreeMap<String, Traffic>,
    pub(super) tree: CallTree,
}

impl Sample {
    pub(super) fn total(&self) -> Traffic {
        let mut total = Traffic::default();
        self.methods.values().for_each(|traffic| total.add(traffic));
        total
    }
}

/// A worker process. Its counters start again after a restart, which changes the generation.
type ProcessKey = (Uuid, u64);

struct Process {
    channel: Channel,
    last_reading: Option<(Instant, ServerStatus)>,
}

pub(super) struct Sampler {
    cluster: Cluster,
    interval: Interval,
    processes: BTreeMap<ProcessKey, Process>,
    survey: Survey,
}

impl Sampler {
    /// Takes the first sample, which has no rates yet. Returns an error if no running worker will ever provide them.
    pub(super) async fn start(cluster: Cluster, period: Duration) -> Result<(Self, Sample), String> {
        let source = cluster.view()?.seen_by.clone();
        let mut interval = tokio::time::interval_at(Instant::now() + period, period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut sampler = Self { cluster, interval, processes: BTreeMap::new(), survey: Survey::default() };
        let sample = sampler.read_workers(Ok(source)).await;

        let running = Vec::from_iter(sample.workers.iter().filter(|worker| worker.condition != "failed"));
        if !running.is_empty() && running.iter().all(|worker| worker.remark.is_some()) {
            return Err(format!("{}: {}", running[0].name, running[0].remark.as_deref().unwrap_or_default()));
        }
        Ok((sampler, sample))
    }

    /// Waits for the end of the interval, and returns its sample.
    pub(super) async fn next(&mut self) -> Sample {
        self.interval.tick().await;

        let forwarded = self.cluster.connector.forwarded;
        let refreshed = self.cluster.refresh().await.map_err(|error| error.to_string());
        if self.cluster.connector.forwarded != forwarded {
            self.processes.clear();
        }

        let source = refreshed.and_then(|()| Ok(self.cluster.view()?.seen_by.clone()));
        self.read_workers(source).await
    }

    async fn read_workers(&mut self, source: Result<String, String>) -> Sample {
        let members = self.cluster.view().into_iter().flat_map(|view| &view.members);
        let members = members.filter(|member| member.rpc_addr.is_some() && member.state != MemberState::Left);

        let mut known = std::mem::take(&mut self.processes);
        let readings = members.filter_map(|member| {
            let key = (member.id, member.generation);
            let connect = || {
                Some(Process {
                    channel: Worker::of_member(member, &self.cluster.connector)?.channel,
                    last_reading: None,
                })
            };
            let mut process = known.remove(&key).or_else(connect)?;

            Some(async move { (key, process.sample(member).await, process) })
        });
        let readings = stream::iter(readings).buffered(CONCURRENT_READS_MAX).collect::<Vec<_>>().await;

        self.survey.record(readings.iter().filter_map(|((id, _), (worker, _), process)| {
            let (_, status) = worker.load.and(process.last_reading.clone())?;
            Some((*id, worker.name.clone(), status))
        }));

        let tree = self.survey.tree(None);
        let mut sample = Sample { source, workers: Vec::new(), methods: BTreeMap::new(), tree };
        for (key, (worker, methods), process) in readings {
            for (name, traffic) in methods {
                sample.methods.entry(name).or_default().add(&traffic);
            }
            sample.workers.push(worker);
            self.processes.insert(key, process);
        }
        sample
    }
}

impl Process {
    /// Returns the row of the worker, and its traffic by method.
    async fn sample(&mut self, member: &Member) -> (WorkerSample, BTreeMap<String, Traffic>) {
        let mut worker = WorkerSample {
            name: member.name(),
            condition: member.condition(),
            traffic: None,
            load: None,
            saturation: None,
            remark: None,
            problems: Vec::new(),
        };
        let mut evidence = Evidence { member: Some(member.clone()), ..Evidence::default() };
        let mut methods = BTreeMap::new();

        match self.read_status(member).await {
            None => {}
            Some(Ok(status)) => {
                let now = Instant::now();
                if let Some((read_at, earlier)) = self.last_reading.replace((now, status.clone())) {
                    let elapsed = now - read_at;
                    evidence.recent_calls = status.calls.since(&earlier.calls);
                    methods = traffic_by_method(&evidence.recent_calls, &earlier, &status, elapsed);

                    let total = worker.traffic.insert(Traffic::default());
                    methods.values().for_each(|traffic| total.add(traffic));

                    let seconds = status.saturated_seconds.zip(earlier.saturated_seconds);
                    worker.saturation =
                        seconds.map(|(now, before)| ((now - before) / elapsed.as_secs_f64()).clamp(0.0, 1.0));
                }
                worker.load = Some([status.running, status.queued]);
                evidence.server = Some(status);
            }
            Some(Err(error)) if is_unknown_method(&error) => worker.remark = Some(NO_STATUS.to_owned()),
            // In a relayed read, a status is about the relaying worker.
            Some(Err(error))
                if is_denied(&error) || error.status().is_some() && is_relayed(&self.channel) =>
            {
                worker.remark = Some(error.to_string());
            }
            Some(Err(CallError::Status(status))) if status.reason() == Reason::ConnectFailed => {
                let error = status.cause().map_or_else(|| status.to_string(), ToString::to_string);
                evidence.probe = Some(Probe::ConnectFailed { error, port: None });
            }
            Some(Err(error)) => evidence.probe = Some(Probe::CallFailed(error.to_string())),
        }

        worker.problems = diagnose(&evidence);
        (worker, methods)
    }

    /// Returns `None` for a failed worker.
    async fn read_status(&self, member: &Member) -> Option<Result<ServerStatus, CallError>> {
        let channel = self.channel.with(CallOptions::new().timeout(STATUS_TIMEOUT));
        if member.is_visible() { Some(read(&channel, STATUS_METHOD, &()).await) } else { None }
    }
}

fn traffic_by_method(
    recent_calls: &BTreeMap<String, CallSummary>,
    earlier: &ServerStatus,
    status: &ServerStatus,
    elapsed: Duration,
) -> BTreeMap<String, Traffic> {
    let mut methods = BTreeMap::from_iter(
        recent_calls.iter().map(|(name, calls)| (name.clone(), Traffic::new(calls, elapsed))),
    );

    for (name, queue) in &status.queues {
        let before = earlier.queues.get(name).copied().unwrap_or_default();
        methods.entry(name.clone()).or_default().queue = Some(QueueSample::between(before, *queue, elapsed));
    }
    methods
}
