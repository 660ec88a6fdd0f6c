//! A rolling upgrade and its rollback under load, with two versions of a service as separate programs.
//!
//! Three workers are replaced one by one, then two clients. On the way back, the clients are first. The program builds
//! `upgrade-v1` and `upgrade-v2`, and fails if a call fails, returns a wrong value, or uses JSON between equal versions.

use std::{
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, ChildStdout, Command, ExitCode, Stdio},
};

use rpcnet::Result;
use rpcnet_tests::print_line;

const WORKERS: usize = 3;
const CLIENTS: usize = 2;

fn main() -> Result<ExitCode> {
    build_versions()?;
    let mut deployment = Deployment::default();
    for index in 0..WORKERS + CLIENTS {
        let process = deployment.start(index, 1)?;
        deployment.processes.push(process);
    }
    let mut json_after_upgrade = deployment.measure("all v1")?;
    for index in 0..WORKERS + CLIENTS {
        deployment.replace(index, 2)?;
    }
    json_after_upgrade += deployment.measure("all v2")?;
    for index in (0..WORKERS + CLIENTS).rev() {
        deployment.replace(index, 1)?;
    }
    json_after_upgrade += deployment.measure("all v1")?;
    while let Some(process) = deployment.processes.pop() {
        deployment.total.add(&process.stop()?)?;
    }
    let Counts([calls, failed, wrong, json]) = deployment.total;
    print_line!(
        "summary: calls={calls} failed={failed} wrong={wrong} json_after_upgrade={json_after_upgrade}"
    );
    // Without JSON calls, the two versions have never met.
    Ok(if failed + wrong + json_after_upgrade == 0 && json > 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Builds both versions if cargo has started this program. `cargo run` builds only the program that it runs.
fn build_versions() -> Result<()> {
    let Some(cargo) = std::env::var_os("CARGO") else { return Ok(()) };
    let mut build = Command::new(cargo);
    build.args([
        "build",
        "--quiet",
        "--package",
        "rpcnet-tests",
        "--bin",
        "upgrade-v1",
        "--bin",
        "upgrade-v2",
    ]);
    // Build scripts that read these variables of `cargo run` would run again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            build.env_remove(name);
        }
    }
    let status = build.args((!cfg!(debug_assertions)).then_some("--release")).status()?;
    if status.success() { Ok(()) } else { Err("cannot build the two versions".into()) }
}

/// The numbers of calls, failed calls, wrong results, and requests in JSON.
#[derive(Default, Clone, Copy)]
struct Counts([u64; 4]);

impl Counts {
    fn add(&mut self, line: &str) -> Result<()> {
        for (count, number) in self.0.iter_mut().zip(line.split(' ')) {
            *count += number.parse::<u64>()?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct Deployment {
    /// The workers, followed by the clients.
    processes: Vec<Process>,
    total: Counts,
}

impl Deployment {
    fn start(&self, index: usize, version: u8) -> Result<Process> {
        let name = format!("upgrade-v{version}{}", std::env::consts::EXE_SUFFIX);
        let seeds = self.processes.iter().map(|process| process.gossip_address.as_str());
        Process::start(std::env::current_exe()?.with_file_name(name), [role(index)].into_iter().chain(seeds))
    }

    fn replace(&mut self, index: usize, version: u8) -> Result<()> {
        let new = self.start(index, version)?;
        self.total.add(&std::mem::replace(&mut self.processes[index], new).stop()?)?;
        self.measure(&format!("{} {} to v{version}", role(index), index % WORKERS + 1)).map(drop)
    }

    /// Prints the counts of one step, and returns its number of requests in JSON.
    fn measure(&mut self, step: &str) -> Result<u64> {
        let mut counts = Counts::default();
        // The clients are first, because they wait for the calls of the step.
        for process in self.processes.iter_mut().rev() {
            let line = process.take_counts()?;
            counts.add(&line)?;
            self.total.add(&line)?;
        }
        let Counts([calls, failed, wrong, json]) = counts;
        print_line!("{step:<14} calls={calls} failed={failed} wrong={wrong} json={json}");
        Ok(json)
    }
}

fn role(index: usize) -> &'static str {
    if index < WORKERS { "worker" } else { "client" }
}

/// A worker or client. It shuts down when its standard input is closed, so it cannot outlive this program.
struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
    gossip_address: String,
}

impl Process {
    fn start<'a>(program: PathBuf, arguments: impl Iterator<Item = &'a str>) -> Result<Self> {
        let child =
            Command::new(&program).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));
        let mut process = Self { child, output, gossip_address: String::new() };
        process.gossip_address = process.read_line()?;
        Ok(process)
    }

    fn take_counts(&mut self) -> Result<String> {
        writeln!(self.child.stdin.as_mut().expect("the input is a pipe"))?;
        self.read_line()
    }

    /// Shuts the process down gracefully, and returns its last counts.
    fn stop(mut self) -> Result<String> {
        // This closes the standard input first.
        self.child.wait()?;
        self.read_line()
    }

    fn read_line(&mut self) -> Result<String> {
        Ok((&mut self.output).lines().next().ok_or("a process has ended unexpectedly")??)
    }
}
