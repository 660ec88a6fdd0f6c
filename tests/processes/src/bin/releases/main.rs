//! Rolls a cluster from each release in `tests/releases/releases.txt` to the current code and back, under load:
//! `cargo run -p rpcnet-process-tests --bin releases`. Needs Linux, `redis-server`, PostgreSQL and the git history.
//!
//! The cluster has mutual TLS, gossip keys, state files and records in Redis. The program fails if a call fails, returns a wrong
//! value, runs twice or falls back to JSON, or if the nodes do not agree on one leader after a step.
//!
//! From release 0.2.3 on, it also rolls a shop of `App`s, once with Redis and once with PostgreSQL. Each order must get one charge and
//! one parcel, also if one version opens it and the other one finishes it. Two further shops have a durable checkout, beside
//! workers of the release. `RUST_LOG` sets the logs of these apps.

#[cfg(target_os = "linux")]
mod app;
#[cfg(target_os = "linux")]
mod app_deployment;
#[cfg(target_os = "linux")]
mod apps;
#[cfg(target_os = "linux")]
mod build;
#[cfg(target_os = "linux")]
mod deployment;
#[cfg(target_os = "linux")]
mod durable_checkout;
#[cfg(target_os = "linux")]
mod durable_deployment;
#[cfg(target_os = "linux")]
mod history;
#[cfg(target_os = "linux")]
mod node;

#[cfg(target_os = "linux")]
const RELEASES: &str = include_str!("../../../../releases/releases.txt");

/// Rolls a cluster from each release to the current code and back, under load.
#[cfg(target_os = "linux")]
#[derive(clap::Parser)]
struct Args {
    /// Only use the last release
    #[arg(long)]
    last: bool,
    /// Only use the release with this line in `releases.txt`. Can be repeated
    #[arg(long = "release", value_name = "COMMIT", conflicts_with = "last")]
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(RELEASES.split_whitespace()))]
    releases: Vec<String>,
    /// Run as a node. It reads these values itself, because it is also built with the dependencies of a release
    #[arg(long, hide = true, num_args = 1..)]
    node: Option<Vec<String>>,
    /// Run as an app, which also reads its values itself
    #[arg(long, hide = true, num_args = 1..)]
    app: Option<Vec<String>>,
}

#[cfg(target_os = "linux")]
fn main() -> rpcnet::Result<()> {
    use std::path::Path;

    use clap::Parser;

    let args = Args::parse();
    if args.node.is_some() {
        return node::main();
    }
    if let Some(values) = &args.app {
        let is_durable = values.last().is_some_and(|version| version == apps::DURABLE);
        return app::run(if is_durable { durable_checkout::add_checkout } else { app::add_checkout });
    }

    let is_selected =
        |release: &&str| args.releases.is_empty() || args.releases.iter().any(|other| other == release);
    let releases = RELEASES.split_whitespace().rev().filter(is_selected);
    for release in releases.take(if args.last { 1 } else { usize::MAX }) {
        let node = build::build_node(release)?;

        let mut rolls: Vec<fn(&str, &Path) -> rpcnet::Result<()>> = vec![deployment::roll_forward_and_back];
        if build::has_steps(release) {
            rolls.extend([app_deployment::roll_with_redis, app_deployment::roll_with_postgres]);
            rolls.extend([durable_deployment::outlast_the_window, durable_deployment::gain_the_attribute]);
        }

        let node = node.as_path();
        run_together(rolls.into_iter().map(|roll| move || roll(release, node)))?;
    }
    Ok(())
}

/// Runs each job on its own thread, because the jobs mostly wait for drains and leaders. Returns the first error.
#[cfg(target_os = "linux")]
fn run_together(jobs: impl IntoIterator<Item: FnOnce() -> rpcnet::Result<()> + Send>) -> rpcnet::Result<()> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(jobs.into_iter().map(|job| scope.spawn(job)));
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a thread has panicked")?)
    })
}

#[cfg(not(target_os = "linux"))]
fn main() -> rpcnet::Result<()> {
    Err("this program only runs on Linux".into())
}
