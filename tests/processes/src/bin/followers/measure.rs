//! Measures the CPU time and memory of the node without and with followers.

use std::{fmt, fs, time::Duration};

use clap::builder::RangedU64ValueParser;
use rpcnet_cluster::WorkerRegistry;
use rpcnet_tests::process::ChildProcess;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{Instant, sleep, timeout};

use crate::node::CHANGE_TAG;

/// The CPU time that all followers together may cost, in percent of a core.
const CPU_PERCENT_MAX: f64 = 5.0;
/// The memory that one follower may cost.
const KIB_PER_FOLLOWER_MAX: f64 = 64.0;
/// The time in which all followers must be up to date. It allows for a machine under load.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures the cost of remote registries for the node that they follow.
#[derive(Debug, clap::Parser)]
#[command(args_override_self = true)]
pub(crate) struct Settings {
    /// The number of registries
    #[arg(long, default_value_t = 1_000, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    followers: usize,
    /// The duration of a measurement
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Run as the node. The program starts this process itself
    #[arg(long, hide = true)]
    pub(crate) node: bool,
}

/// The CPU time and memory that remote registries cost the node that they follow.
#[derive(Debug)]
pub(crate) struct FollowerCost {
    settings: Settings,
    /// The CPU time of the node without followers, in percent of a core.
    baseline_cpu_percent: f64,
    /// The CPU time of the node with followers, in percent of a core.
    cpu_percent: f64,
    kib_per_follower: f64,
}

impl FollowerCost {
    /// Returns the CPU time that the followers add, in percent of a core.
    fn added_cpu_percent(&self) -> f64 {
        (self.cpu_percent - self.baseline_cpu_percent).max(0.0)
    }

    pub(crate) fn meets_goals(&self) -> bool {
        self.added_cpu_percent() <= CPU_PERCENT_MAX && self.kib_per_follower <= KIB_PER_FOLLOWER_MAX
    }
}

impl fmt::Display for FollowerCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { settings, baseline_cpu_percent, cpu_percent, kib_per_follower } = self;
        let Settings { followers, seconds, .. } = settings;
        let added = self.added_cpu_percent();
        writeln!(
            f,
            "{followers} followers over TCP, one change per second, measured for {seconds} s without and with followers"
        )?;
        writeln!(
            f,
            "  CPU time of the node: {baseline_cpu_percent:.2} % of a core without followers, {cpu_percent:.2} % with followers"
        )?;
        writeln!(f, "  cost of all followers: {added:.2} % of a core (goal: at most {CPU_PERCENT_MAX} %)")?;
        writeln!(
            f,
            "  memory per follower: {kib_per_follower:.1} KiB (goal: at most {KIB_PER_FOLLOWER_MAX} KiB)"
        )?;
        let met = self.meets_goals();
        write!(
            f,
            "summary: followers={followers} cpu_percent={added:.2} alone_percent={baseline_cpu_percent:.2} kib_each={kib_per_follower:.1} met={met}"
        )
    }
}

pub(crate) fn run(settings: Settings) -> Result<FollowerCost, String> {
    raise_open_files_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(measure_cost(settings))
}

async fn measure_cost(settings: Settings) -> Result<FollowerCost, String> {
    let node = ChildProcess::spawn_self(["--node"], "ready").await?;
    let addr =
        node.ready_line().strip_prefix("ready ").ok_or("the node did not print its address")?.to_owned();
    let id = node.id().ok_or("the node has ended")?;
    let duration = Duration::from_secs(settings.seconds);
    sleep(Duration::from_secs(2)).await;
    let (baseline_cpu_percent, baseline_kib) = (measure_cpu_percent(id, duration).await?, memory_kib(id)?);
    let followers: Vec<_> =
        (0..settings.followers).map(|_| WorkerRegistry::remote([addr.as_str()]).build()).collect();
    timeout(UPDATE_TIMEOUT, wait_until_fresh(&followers))
        .await
        .map_err(|_| format!("some followers are not up to date after {UPDATE_TIMEOUT:?}"))?;
    // The cost of accepting the connections is not measured.
    sleep(Duration::from_secs(3)).await;
    let cpu_percent = measure_cpu_percent(id, duration).await?;
    let kib_per_follower = (memory_kib(id)? - baseline_kib) / settings.followers as f64;
    wait_for_updates(&followers).await?;
    Ok(FollowerCost { settings, baseline_cpu_percent, cpu_percent, kib_per_follower })
}

async fn wait_until_fresh(followers: &[WorkerRegistry]) {
    for follower in followers {
        follower.wait_until_fresh().await;
    }
}

/// Waits until each follower has received a new change.
async fn wait_for_updates(followers: &[WorkerRegistry]) -> Result<(), String> {
    let change = |follower: &WorkerRegistry| -> Option<u64> {
        follower.workers().first()?.tags.get(CHANGE_TAG)?.parse().ok()
    };
    let newest = followers.iter().filter_map(change).max().ok_or("no follower has received a change")?;
    let started_at = Instant::now();
    while !followers.iter().all(|follower| change(follower).is_some_and(|change| change > newest)) {
        if started_at.elapsed() > UPDATE_TIMEOUT {
            return Err("some followers receive no changes".to_owned());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Measures the CPU time of a process over `duration`, in percent of a core.
async fn measure_cpu_percent(id: u32, duration: Duration) -> Result<f64, String> {
    let (before, started_at) = (cpu_time(id)?, Instant::now());
    sleep(duration).await;
    let spent = cpu_time(id)?.saturating_sub(before);
    Ok(100.0 * spent.as_secs_f64() / started_at.elapsed().as_secs_f64())
}

/// Returns the CPU time of all threads of a process, in user and kernel mode. `schedstat` has a resolution of nanoseconds; see
/// proc(5).
fn cpu_time(id: u32) -> Result<Duration, String> {
    let mut nanos = 0;
    let threads = format!("/proc/{id}/task");
    for thread in fs::read_dir(&threads).map_err(|error| format!("cannot read {threads}: {error}"))? {
        let file = thread.map_err(|error| error.to_string())?.path().join("schedstat");
        let text =
            fs::read_to_string(&file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let spent = text.split(' ').next().and_then(|nanos| nanos.parse::<u64>().ok());
        nanos += spent.ok_or_else(|| format!("unexpected content of {}: {text:?}", file.display()))?;
    }
    Ok(Duration::from_nanos(nanos))
}

/// Returns the resident memory of a process; see `status` in proc(5).
fn memory_kib(id: u32) -> Result<f64, String> {
    let file = format!("/proc/{id}/status");
    let text = fs::read_to_string(&file).map_err(|error| format!("cannot read {file}: {error}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kib| kib.trim().parse().ok());
    kib.ok_or_else(|| format!("{file} contains no VmRSS"))
}

/// Raises the limit for open files to the maximum. Each connection needs one, and the usual limit is about 1000.
pub(crate) fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, connections fail later with a clear error.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
