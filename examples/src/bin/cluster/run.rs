//! Runs the example: starts the processes and the load, breaks one worker, kills another one, overloads all, and collects the results.

use std::{
    fmt::Display,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{AppError, CallError, Channel, ConnectError};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::{
    breakage::{Breakage, FaultClient},
    children::{ChildError, ChildProcesses, StderrSender},
    compression::CompressionClient,
    corpus::Corpus,
    load::LoadGenerator,
    measure::CallStats,
    monitor::{EventKind, KillReport, MonitorClient, WorkerEvent, WorkerStatus},
    overload::{self, LOAD_FACTOR, OverloadCounts},
    pacer::Rate,
    screen::{Progress, Screen},
    script::{Script, Step},
    summary::Summary,
    table::{StatsSample, Throughput},
};

/// The run was aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Child(#[from] ChildError),
    #[error("cannot connect to a process: {0}")]
    Connect(#[from] ConnectError),
    #[error("call to a process failed: {0}")]
    Call(#[from] CallError<AppError>),
    #[error("the workers did not join the cluster within {0:?}")]
    WorkersNotJoined(Duration),
    #[error("cannot write to standard output: {0}")]
    Screen(#[from] io::Error),
}

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
const KILLED_WORKER: &str = WORKERS[1];
const BROKEN_WORKER: &str = WORKERS[2];

/// The time between two updates of the table.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum time until all workers have joined. Usually, a fraction of it is enough.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of buffered lines from the standard error of the processes. A full buffer blocks them.
const STDERR_LINES_MAX: usize = 64;

/// The maximum time to read the remaining error messages of killed processes.
const STDERR_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the load for `duration`. Returns when all processes have exited. If the future is dropped, the processes are killed.
pub(crate) async fn run(
    corpus: Corpus,
    duration: Duration,
    screen: &mut Screen<io::Stdout>,
) -> Result<Summary, RunError> {
    let (stderr_sender, mut stderr_lines) = mpsc::channel(STDERR_LINES_MAX);
    let result = run_with_children(corpus, duration, screen, stderr_sender, &mut stderr_lines).await;
    if result.is_err() {
        // The error messages of the processes explain why the run failed.
        let _ = tokio::time::timeout(STDERR_DRAIN_TIMEOUT, async {
            while let Some(line) = stderr_lines.recv().await {
                eprintln!("{line}");
            }
        })
        .await;
    }
    result
}

async fn run_with_children(
    corpus: Corpus,
    duration: Duration,
    screen: &mut Screen<io::Stdout>,
    stderr_sender: StderrSender,
    stderr_lines: &mut mpsc::Receiver<String>,
) -> Result<Summary, RunError> {
    let mut children = ChildProcesses::start(stderr_sender).await?;
    for label in WORKERS {
        children.start_worker(label).await?;
    }
    let gateway = Channel::connect(children.gateway_addr()).await?;
    let mut run = ClusterRun {
        screen,
        children,
        stderr_lines,
        monitor: MonitorClient::new(gateway.clone()),
        stats: Arc::default(),
        throughput: Throughput::new(&WORKERS),
        script: Script::new(duration),
        rate: watch::channel(None).0,
        start: Instant::now(),
        events: Vec::new(),
        kill: None,
        breakage: Breakage::default(),
        unexpected_exits: Vec::new(),
    };
    let page_url = run.monitor.page_url().await?;
    run.screen.note(format_args!("page: {page_url}"))?;
    run.wait_for_workers().await?;
    run.start = Instant::now();
    let load = LoadGenerator::new(&CompressionClient::new(gateway), Arc::new(corpus), Arc::clone(&run.stats));
    // The set aborts the calls if this function returns early.
    let mut calls = JoinSet::new();
    calls.spawn(load.run(duration, run.rate.clone()));
    run.monitor_until_done(calls).await?;
    let overload = run.overload_workers().await?;
    let summary = run.summary(overload);
    run.screen.keep_table();
    run.children.kill_all().await;
    Ok(summary)
}

/// The state of a run.
struct ClusterRun<'a> {
    screen: &'a mut Screen<io::Stdout>,
    children: ChildProcesses,
    stderr_lines: &'a mut mpsc::Receiver<String>,
    monitor: MonitorClient,
    stats: Arc<CallStats>,
    throughput: Throughput,
    script: Script,
    rate: watch::Sender<Option<Rate>>,
    /// The time of the first call.
    start: Instant,
    /// The cluster events that the gateway has reported.
    events: Vec<WorkerEvent>,
    kill: Option<KillReport>,
    breakage: Breakage,
    /// The error messages of workers that exited unexpectedly.
    unexpected_exits: Vec<String>,
}

impl ClusterRun<'_> {
    /// Waits until all workers are alive in the gateway's view.
    async fn wait_for_workers(&mut self) -> Result<(), RunError> {
        while self.monitor.report(0).await?.workers.iter().filter(|row| row.state == "alive").count()
            < WORKERS.len()
        {
            if let Some(exited) = self.children.take_exited()?.pop() {
                return Err(exited.into());
            }
            if self.start.elapsed() > JOIN_TIMEOUT {
                return Err(RunError::WorkersNotJoined(JOIN_TIMEOUT));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Updates the screen and runs the steps of the script until all calls have finished.
    async fn monitor_until_done(&mut self, mut calls: JoinSet<()>) -> Result<(), RunError> {
        let mut refresh_ticks = interval(REFRESH_INTERVAL);
        refresh_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = refresh_ticks.tick() => self.refresh().await?,
                result = calls.join_next() => {
                    if let Some(Err(error)) = result && let Ok(panic) = error.try_into_panic() {
                        std::panic::resume_unwind(panic);
                    }
                    return self.refresh().await;
                }
            }
        }
    }

    async fn refresh(&mut self) -> Result<(), RunError> {
        for exited in self.children.take_exited()? {
            self.note(&exited)?;
            self.unexpected_exits.push(exited.to_string());
        }
        let report = self.monitor.report(self.events.len() as u32).await?;
        for event in report.events {
            let age = report.at.saturating_sub(event.at);
            self.note_at(self.start.elapsed().saturating_sub(age), &event)?;
            self.events.push(event);
        }
        while let Ok(line) = self.stderr_lines.try_recv() {
            self.note(line)?;
        }
        for error in self.stats.take_errors() {
            self.note(error)?;
        }
        match self
            .script
            .next_step(self.start.elapsed(), self.time_after_kill(|kind| kind == EventKind::Failed).is_some())
        {
            Some(Step::Kill) => self.kill_worker().await?,
            Some(Step::Restart) => self.restart_worker().await?,
            None => {}
        }
        self.advance_breakage(&report.workers).await?;
        let rate = self.rate.borrow().map(Rate::per_second);
        let progress = Progress { elapsed: self.start.elapsed(), duration: self.script.duration(), rate };
        let (counts, slowest) = (self.stats.counts(), self.stats.take_slowest());
        let table =
            self.throughput.table(StatsSample { at: Instant::now(), counts, slowest }, &report.workers);
        Ok(self.screen.show(progress, &table)?)
    }

    async fn advance_breakage(&mut self, workers: &[WorkerStatus]) -> Result<(), RunError> {
        let status = workers.iter().find(|worker| worker.label == BROKEN_WORKER);
        let ejected_for = status.and_then(|worker| worker.ejected_for.as_deref());
        let Some(next) = self.breakage.next(self.start.elapsed(), ejected_for.is_some()) else {
            return Ok(());
        };
        self.breakage = next;

        let text = match next {
            Breakage::NotStarted => return Ok(()),
            Breakage::Broken => {
                self.set_broken(true).await?;
                "is broken: it stays alive and returns errors".to_owned()
            }
            Breakage::Ejected { .. } => format!("is ejected for {}", ejected_for.unwrap_or_default()),
            Breakage::Repaired { .. } => {
                self.set_broken(false).await?;
                "is repaired".to_owned()
            }
            Breakage::Recovered { .. } => "gets calls again".to_owned(),
        };
        Ok(self.note(format_args!("{BROKEN_WORKER} {text}"))?)
    }

    async fn set_broken(&self, is_broken: bool) -> Result<(), RunError> {
        let Some(addr) = self.children.worker_addr(BROKEN_WORKER) else { return Ok(()) };
        Ok(FaultClient::new(Channel::connect(addr).await?).set_broken(is_broken).await?)
    }

    async fn kill_worker(&mut self) -> Result<(), RunError> {
        let Some(pid) = self.children.pid(KILLED_WORKER) else { return Ok(()) };
        self.stats.kill_started();
        let kill = self.monitor.kill(KILLED_WORKER.to_owned(), pid.cast_signed()).await?;
        self.stats.kill_finished();
        self.kill = Some(kill);
        self.note(format_args!("{KILLED_WORKER} was killed with {} calls in flight", kill.in_flight))?;
        Ok(self.children.reap(KILLED_WORKER).await?)
    }

    async fn restart_worker(&mut self) -> Result<(), RunError> {
        self.note(format_args!("{KILLED_WORKER} is started again"))?;
        self.stats.worker_restarted(KILLED_WORKER, Instant::now());
        Ok(self.children.start_worker(KILLED_WORKER).await?)
    }

    async fn overload_workers(&mut self) -> Result<OverloadCounts, RunError> {
        let workers = Vec::from_iter(WORKERS.iter().filter_map(|label| self.children.worker_addr(label)));
        self.note(format_args!("the workers get {LOAD_FACTOR} times as many calls as they can serve"))?;

        let counts = overload::run(&workers).await;
        self.note(counts)?;
        Ok(counts)
    }

    /// Prints a line with the current time.
    fn note(&mut self, text: impl Display) -> io::Result<()> {
        self.note_at(self.start.elapsed(), text)
    }

    fn note_at(&mut self, time: Duration, text: impl Display) -> io::Result<()> {
        self.screen.note(format_args!("{:5.1} s  {text}", time.as_secs_f64()))
    }

    /// Returns the time from the kill to the first matching event of the killed worker, on the gateway's clock.
    fn time_after_kill(&self, matches: impl Fn(EventKind) -> bool) -> Option<Duration> {
        let killed_at = self.kill?.at;
        let mut after =
            self.events.iter().filter(|event| event.label == KILLED_WORKER && event.at >= killed_at);
        Some(after.find(|event| matches(event.kind))?.at - killed_at)
    }

    fn summary(&self, overload: OverloadCounts) -> Summary {
        Summary {
            counts: self.stats.counts(),
            killed_worker: KILLED_WORKER.to_owned(),
            in_flight_at_kill: self.kill.map_or(0, |kill| kill.in_flight),
            rerouted: self.stats.longest_reroute(),
            suspected: self.time_after_kill(|kind| matches!(kind, EventKind::Suspected { .. })),
            failed_event: self.time_after_kill(|kind| kind == EventKind::Failed),
            rejoined: self.stats.rejoin_duration(),
            broken_worker: BROKEN_WORKER.to_owned(),
            recovered: self.breakage.recovery_time(),
            overload,
            unexpected_exits: self.unexpected_exits.clone(),
        }
    }
}
