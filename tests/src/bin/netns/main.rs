//! Injects faults into a cluster of twelve real processes, each in its own network namespace:
//! `cargo run --release -p rpcnet-tests --bin netns -- [--seeds 20]`.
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

#[cfg(target_os = "linux")]
use rpcnet_tests::output;

/// Errors of the environment. Missed expectations are not errors.
#[cfg(target_os = "linux")]
type BoxResult<T> = Result<T, Box<dyn std::error::Error>>;

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    rpcnet_tests::print_line!("skipped: network namespaces need Linux");
    ExitCode::SUCCESS
}

#[cfg(target_os = "linux")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        Some((first, rest)) if first == node::NODE_ARG => node::run(rest).await.map(|()| true),
        _ => run(&args).await,
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) if output::is_broken_pipe(error.as_ref()) => ExitCode::from(output::BROKEN_PIPE_EXIT_CODE),
        Err(error) => {
            eprintln!("netns: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(target_os = "linux")]
async fn run(args: &[String]) -> BoxResult<bool> {
    use tokio::signal::unix::{SignalKind, signal};

    let seeds = match args {
        [] => 20,
        [option, seeds] if option == "--seeds" => seeds.parse()?,
        _ => {
            return Err(
                "usage: netns [--seeds N], where N is the number of simulated runs per comparison".into()
            );
        }
    };
    if let Err(reason) = namespace_network::check_support() {
        output::write_line(format_args!("skipped: {reason}\nsummary: skipped=1"))?;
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
    output::write_line(format_args!("summary: nodes={nodes} {fields} rows={count} agree={agree}"))?;
    Ok(agree == comparisons.len())
}
