//! Rolling deployments of `App`s with mutual TLS. Each worker ends before its successor starts to load, on other ports.

mod traffic;
mod worker;

use std::{
    collections::{BTreeSet, VecDeque},
    path::Path,
    time::Duration,
};

use rpcnet_app::App;
use rpcnet_simulators::{Metric, Report, sweep};
use rpcnet_tests::{
    process::{ChildProcess, Signal},
    secrets::write_secrets,
};
use tokio::{process::Command, time::timeout};

use self::traffic::{JOBS, PAYERS, SUBSCRIPTIONS, Tally, Traffic};
pub(crate) use self::worker::main as app;
use super::{ProcessScenario, format_millis};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "deployments",
    description: "rolling deployments of workers that load slowly, under keyed calls, queued jobs and subscriptions",
    run: |_| Box::pin(async { run().await.map_err(|error| error.to_string()) }),
};

const CLUSTER: &str = "shop";
const WORKERS: usize = 3;
const SLOTS: usize = 2;
/// The time after which a process or a subscription counts as hanging.
const PATIENCE: Duration = Duration::from_secs(60);

struct Size {
    deployments: usize,
    load_time: Duration,
    job_time: Duration,
}

impl Size {
    fn selected() -> Self {
        if sweep::is_complete() {
            Self { deployments: 5, load_time: Duration::from_secs(10), job_time: Duration::from_secs(8) }
        } else {
            Self {
                deployments: 1,
                load_time: Duration::from_millis(500),
                job_time: Duration::from_millis(800),
            }
        }
    }
}

struct Worker {
    process: ChildProcess,
    gossip_addr: String,
    rpc_addr: String,
}

impl Worker {
    /// Starts a process, and waits until it has loaded.
    async fn start(folder: &Path, others: &VecDeque<Self>) -> rpcnet::Result<Self> {
        let seeds = Vec::from_iter(others.iter().map(|other| other.gossip_addr.as_str()));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--app").arg(folder.join("log"));
        command.env("RPCNET_CLUSTER", CLUSTER).env("RPCNET_STORE", "memory?window=5min");
        command.env("RPCNET_SECURITY", folder.join("worker/security.toml"));
        command.env("RPCNET_SEEDS", seeds.join(",")).env("RUST_LOG", "error");

        let process = ChildProcess::spawn(command, "serving at").await?;
        let addrs = process.ready_line().trim_start_matches("serving at ").split_once(' ');
        let (gossip_addr, rpc_addr) = addrs.ok_or("the worker has not printed its addresses")?;
        Ok(Self { gossip_addr: gossip_addr.to_owned(), rpc_addr: rpc_addr.to_owned(), process })
    }

    /// Returns whether the process has ended without aborting a call.
    async fn drain(mut self) -> rpcnet::Result<bool> {
        self.process.send_signal(Signal::TERM);
        let status = timeout(PATIENCE, self.process.wait()).await.map_err(|_| "a worker does not end")?;
        Ok(status?.success())
    }
}

async fn run() -> rpcnet::Result<Report> {
    // The caller would otherwise install a subscriber, which would also print the logs of the later scenarios.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    write_secrets(folder)?;

    let mut workers = VecDeque::new();
    for _ in 0..WORKERS {
        workers.push_back(Worker::start(folder, &workers).await?);
    }

    let security = folder.join("client/security.toml").display().to_string();
    let caller = App::from_vars([
        ("RPCNET_CLUSTER", CLUSTER),
        ("RPCNET_SECURITY", &*security),
        ("RPCNET_SEEDS", &*workers[0].rpc_addr),
    ])?;
    let traffic = Traffic::start(caller.connect().await?);

    let mut failed_drains = 0;
    for _ in 0..Size::selected().deployments * WORKERS {
        let oldest = workers.pop_front().expect("each worker is replaced");
        failed_drains += usize::from(!oldest.drain().await?);
        workers.push_back(Worker::start(folder, &workers).await?);
    }

    let tally = traffic.stop().await;
    Ok(report(&tally, &std::fs::read_to_string(folder.join("log"))?, failed_drains))
}

fn report(tally: &Tally, log: &str, failed_drains: usize) -> Report {
    let Size { deployments, load_time, job_time } = Size::selected();
    let started = BTreeSet::from_iter(log.lines());
    let not_run = tally.payments.iter().chain(&tally.jobs).filter(|id| !started.contains(&*id.to_string()));
    let moved = tally.moves.iter().filter(|moves| **moves >= deployments).count();
    let error = tally.errors.first().map(|error| format!(": {error}")).unwrap_or_default();

    let none =
        |key, description: &str, count: usize| Metric::with_goal(key, description, count, "0", count == 0);
    Report {
        setup: format!(
            "{deployments} × {WORKERS} restarts with mutual TLS and a load time of {load_time:?}; at any time {PAYERS} keyed calls, \
             {JOBS} jobs of {job_time:?} and 20 KB for {SLOTS} slots per worker, and {SUBSCRIPTIONS} subscriptions"
        ),
        reference: "none published",
        metrics: vec![
            none("failed", &format!("failed calls and subscriptions{error}"), tally.errors.len()),
            none("twice", "repeated executions", log.lines().count() - started.len()),
            none("not_run", "successful calls without an execution", not_run.count()),
            none("failed_drains", "processes that aborted calls", failed_drains),
            Metric::with_goal(
                "moved",
                "subscriptions with a move per deployment",
                moved,
                "all",
                moved == SUBSCRIPTIONS,
            ),
            Metric::informational("keyed", "keyed calls", tally.payments.len()),
            Metric::informational("jobs", "jobs", tally.jobs.len()),
            Metric::informational("items", "items", tally.items),
            Metric::informational("gap_ms", "the longest wait for an item", format_millis(tally.longest_gap)),
        ],
    }
}
