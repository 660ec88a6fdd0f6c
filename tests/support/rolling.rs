//! Builds and runs the processes of a rolling upgrade, for the programs `upgrade` and `releases`.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

use rpcnet::Result;

/// Returns the command `cargo build`.
pub fn cargo_build() -> Command {
    let mut build = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--quiet"]);

    // Build scripts that read these variables of `cargo run` would run again.
    for (name, _) in env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            build.env_remove(name);
        }
    }
    build
}

/// The numbers of calls, failed calls, wrong results, and requests in JSON.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts(pub [u64; 4]);

impl Counts {
    /// Adds the numbers in the report of a process.
    pub fn add(&mut self, report: &str) -> Result<()> {
        for (count, number) in self.0.iter_mut().zip(report.split(' ')) {
            *count += number.parse::<u64>()?;
        }
        Ok(())
    }
}

/// A worker or client. It prints its gossip address, then a report for each line of input and at the end of the input.
///
/// It shuts down when its standard input is closed, so it cannot outlive this program.
#[derive(Debug)]
pub struct NodeProcess {
    child: Child,
    output: BufReader<ChildStdout>,
    gossip_address: String,
}

impl NodeProcess {
    /// Starts a process, and waits for its address.
    pub fn start<'a>(program: &Path, arguments: impl Iterator<Item = &'a str>) -> Result<Self> {
        let child =
            Command::new(program).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));

        let mut process = Self { child, output, gossip_address: String::new() };
        process.gossip_address = process.read_line()?;
        Ok(process)
    }

    /// Returns the address that other nodes can use as a seed.
    pub fn gossip_address(&self) -> &str {
        &self.gossip_address
    }

    /// Returns the next report.
    pub fn request_report(&mut self) -> Result<String> {
        self.request("")
    }

    /// Sends a line, and returns the response.
    pub fn request(&mut self, line: &str) -> Result<String> {
        writeln!(self.child.stdin.as_mut().expect("the input is a pipe"), "{line}")?;
        self.read_line()
    }

    /// Shuts the process down gracefully, and returns its last report.
    pub fn stop(mut self) -> Result<String> {
        // This closes the standard input first.
        self.child.wait()?;
        self.read_line()
    }

    fn read_line(&mut self) -> Result<String> {
        Ok((&mut self.output).lines().next().ok_or("a process has ended unexpectedly")??)
    }
}
