//! Injects faults into a cluster of twelve real processes, each in its own network namespace:
//! `cargo run --release -p rpcnet-process-tests --bin netns -- [--seeds 20]`.
//!
//! Each measured time is compared with the range that the simulator finds for the same fault. They agree if the difference is at
//! most one second. The network consists of veth pairs and two bridges in namespaces that only exist for this run. The network of
//! the host does not change, and the namespaces are also removed after an interruption.
//!
//! The program needs Linux, root, `ip`, `nft` and `faketime`. Without them it prints that it is skipped, and fails only if the variable
//! `CI` is set.

#[cfg(target_os = "linux")]
mod comparison;
#[cfg(target_os = "linux")]
mod ledger;
#[cfg(target_os = "linux")]
mod namespace_cluster;
#[cfg(target_os = "linux")]
mod namespace_network;
#[cfg(target_os = "linux")]
mod node;
#[cfg(target_os = "linux")]
mod node_event;
#[cfg(target_os = "linux")]
mod quorum_scenarios;
#[cfg(target_os = "linux")]
mod scenarios;

use std::process::ExitCode;

/// Injects faults into a cluster of real processes in network namespaces.
#[cfg(target_os = "linux")]
#[derive(clap::Parser)]
struct Args {
    /// The number of simulated runs per comparison
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    #[command(subcommand)]
    child: Option<Child>,
}

/// The processes that the program starts.
#[cfg(target_os = "linux")]
#[derive(clap::Subcommand)]
enum Child {
    #[command(long_flag = "node", hide = true)]
    Node(node::NodeArgs),
}

/// Errors of the environment. Missed expectations are not errors.
#[cfg(target_os = "linux")]
type BoxResult<T> = Result<T, Box<dyn std::error::Error>>;

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    println!("skipped: network namespaces need Linux");
    ExitCode::SUCCESS
}

#[cfg(target_os = "linux")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    use clap::Parser;

    let args = Args::parse();
    let result = match args.child {
        Some(Child::Node(node)) => node::run(node).await.map(|()| true),
        None => run(args.seeds).await,
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("netns: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(target_os = "linux")]
async fn run(seeds: u64) -> BoxResult<bool> {
    use tokio::signal::unix::{SignalKind, signal};

    if let Err(reason) = namespace_network::check_support() {
        println!("skipped: {reason}\nsummary: skipped=1");
        return Ok(std::env::var_os("CI").is_none());
    }
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let network = namespace_network::NamespaceNetwork::new()?;
    let mut cluster = namespace_cluster::NamespaceCluster::new(network)?;
    // After a signal the cluster is dropped too, which ends its processes and removes the namespaces.
    let comparisons = tokio::select! {
        comparisons = scenarios::run_all(&mut cluster, seeds) => comparisons?,
        _ = interrupt.recv() => return Err("interrupted by SIGINT".into()),
        _ = terminate.recv() => return Err("interrupted by SIGTERM".into()),
    };
    let agree = comparisons.iter().filter(|comparison| comparison.matches_expectation()).count();
    let fields: Vec<_> = comparisons.iter().map(comparison::Comparison::to_field).collect();
    let (nodes, fields, count) = (namespace_cluster::NODE_COUNT, fields.join(" "), comparisons.len());
    println!("summary: nodes={nodes} {fields} rows={count} agree={agree}");
    Ok(agree == comparisons.len())
}
