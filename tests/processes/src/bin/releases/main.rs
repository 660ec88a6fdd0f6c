//! Rolls a cluster from the last release to the current code and back, under load:
//! `cargo run -p rpcnet-process-tests --bin releases`. Needs Linux, `redis-server`, PostgreSQL and the git history.
//!
//! The cluster has mutual TLS, gossip keys, state files and records in Redis. The program fails if a call fails, returns a wrong
//! value, runs twice or falls back to JSON, or if the nodes do not agree on one leader after a step.
//!
//! It also rolls a shop of `App`s, once with Redis and once with PostgreSQL. Each order must get one charge and one parcel, also if
//! one version opens it and the other one finishes it. Four further shops have durable methods. `RUST_LOG` sets the logs of these
//! apps.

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
mod durable_deployment;
#[cfg(target_os = "linux")]
mod front;
#[cfg(target_os = "linux")]
mod history;
#[cfg(target_os = "linux")]
mod node;

#[cfg(target_os = "linux")]
const RELEASE: &str = include_str!("../../../../releases/last-release.txt").trim_ascii();

/// Rolls a cluster from the last release to the current code and back, under load.
#[cfg(target_os = "linux")]
#[derive(clap::Parser)]
struct Args {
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
    if args.app.is_some() {
        return app::main();
    }

    let rolls: [fn(&str, &Path) -> rpcnet::Result<()>; _] = [
        deployment::roll_forward_and_back,
        app_deployment::roll_with_redis,
        app_deployment::roll_with_postgres,
        durable_deployment::roll_forward_back_and_forward,
        durable_deployment::outlast_the_window,
        durable_deployment::gain_the_attribute,
        durable_deployment::upgrade_the_template,
    ];
    let program = &build::build_node(RELEASE)?;

    // The result has only the first error, and waits for the slowest roll.
    let report = |error: &rpcnet::AppError| eprintln!("failed: {error}");
    run_together(rolls.map(|roll| move || roll(RELEASE, program).inspect_err(report)))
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
