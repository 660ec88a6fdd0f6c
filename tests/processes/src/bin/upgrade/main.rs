//! A rolling upgrade and its rollback under load, with two versions of a service as separate programs.
//!
//! Three workers are replaced one by one, then two clients. On the way back, the clients are first. The program builds
//! `upgrade-v1` and `upgrade-v2`, and fails if a call fails, returns a wrong value, or uses another codec than
//! bincode between equal versions, or than the named codec between different ones.

use std::process::ExitCode;

use rpcnet::Result;
use rpcnet_tests::rolling::{Counts, NodeProcess, cargo_build};

const WORKERS: usize = 3;
const CLIENTS: usize = 2;

fn main() -> Result<ExitCode> {
    build_versions()?;
    let mut deployment = Deployment::default();
    for index in 0..WORKERS + CLIENTS {
        let process = deployment.start(index, 1)?;
        deployment.processes.push(process);
    }
    let mut fallbacks = deployment.measure("all v1")?;
    for index in 0..WORKERS + CLIENTS {
        deployment.replace(index, 2)?;
    }
    fallbacks += deployment.measure("all v2")?;
    for index in (0..WORKERS + CLIENTS).rev() {
        deployment.replace(index, 1)?;
    }
    fallbacks += deployment.measure("all v1")?;
    while let Some(process) = deployment.processes.pop() {
        deployment.total.add(&process.stop()?)?;
    }
    let Counts([calls, failed, wrong, named]) = deployment.total;
    println!("summary: calls={calls} failed={failed} wrong={wrong} json_after_upgrade={fallbacks}");
    // Without such messages, the two versions have never met.
    Ok(if failed + wrong + fallbacks == 0 && named > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds both versions if cargo has started this program. `cargo run` builds only the program that it runs.
fn build_versions() -> Result<()> {
    if std::env::var_os("CARGO").is_none() {
        return Ok(());
    }

    let mut build = cargo_build();
    build.args(["--package", env!("CARGO_PKG_NAME"), "--bin", "upgrade-v1", "--bin", "upgrade-v2"]);
    let status = build.args((!cfg!(debug_assertions)).then_some("--release")).status()?;
    if status.success() { Ok(()) } else { Err("cannot build the two versions".into()) }
}

#[derive(Default)]
struct Deployment {
    /// The workers, followed by the clients.
    processes: Vec<NodeProcess>,
    total: Counts,
}

impl Deployment {
    fn start(&self, index: usize, version: u8) -> Result<NodeProcess> {
        let name = format!("upgrade-v{version}{}", std::env::consts::EXE_SUFFIX);
        let seeds = self.processes.iter().map(|process| process.gossip_address());
        NodeProcess::start(
            &std::env::current_exe()?.with_file_name(name),
            [role(index)].into_iter().chain(seeds),
        )
    }

    fn replace(&mut self, index: usize, version: u8) -> Result<()> {
        let new = self.start(index, version)?;
        self.total.add(&std::mem::replace(&mut self.processes[index], new).stop()?)?;
        self.measure(&format!("{} {} to v{version}", role(index), index % WORKERS + 1)).map(drop)
    }

    /// Prints the counts of one step, and returns its number of messages in the named codec.
    fn measure(&mut self, step: &str) -> Result<u64> {
        let mut counts = Counts::default();
        // The clients are first, because they wait for the calls of the step.
        for process in self.processes.iter_mut().rev() {
            let line = process.request_report()?;
            counts.add(&line)?;
            self.total.add(&line)?;
        }
        let Counts([calls, failed, wrong, named]) = counts;
        println!("{step:<14} calls={calls} failed={failed} wrong={wrong} named={named}");
        Ok(named)
    }
}

fn role(index: usize) -> &'static str {
    if index < WORKERS { "worker" } else { "client" }
}
