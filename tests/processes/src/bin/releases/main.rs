//! Rolls a cluster from each release in `tests/releases/releases.txt` to the current code and back, under load:
//! `cargo run --release -p rpcnet-process-tests --bin releases`. Needs Linux, `redis-server` and the git history.
//!
//! The cluster has mutual TLS, gossip keys, state files and records in Redis. The program fails if a call fails, returns a wrong
//! value, runs twice or falls back to JSON, or if the nodes do not agree on one leader after a step.

#[cfg(target_os = "linux")]
mod build;
#[cfg(target_os = "linux")]
mod deployment;
#[cfg(target_os = "linux")]
mod node;

/// Rolls a cluster from each release to the current code and back, under load.
#[cfg(target_os = "linux")]
#[derive(clap::Parser)]
struct Args {
    /// Only build the nodes of the releases
    #[arg(long)]
    only_build: bool,
    /// Only use the last release
    #[arg(long)]
    last: bool,
    /// Run as a node. It reads these values itself, because it is also built with the dependencies of a release
    #[arg(long, hide = true, num_args = 1..)]
    node: Option<Vec<String>>,
}

#[cfg(target_os = "linux")]
fn main() -> rpcnet::Result<()> {
    use clap::Parser;

    let args = Args::parse();
    if args.node.is_some() {
        return node::main();
    }

    let releases = include_str!("../../../../releases/releases.txt").split_whitespace().rev();
    for release in releases.take(if args.last { 1 } else { usize::MAX }) {
        let node = build::build_node(release)?;
        if !args.only_build {
            deployment::roll_forward_and_back(release, &node)?;
        }
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn main() -> rpcnet::Result<()> {
    Err("this program only runs on Linux".into())
}
