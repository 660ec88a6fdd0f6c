//! Starts the processes of a system, and controls them through their standard input and output.

use std::{
    ffi::OsString,
    io::{BufRead, BufReader, Lines, Write},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use crate::{
    BoxError,
    args::{Malloc, Point},
};

/// The results of one measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measurement {
    pub(crate) calls_per_second: f64,
    /// The processor time of all processes per call, in microseconds.
    pub(crate) cpu_per_call: f64,
    /// The 50th, 99th and 99.9th percentile of the latency, in microseconds.
    pub(crate) latencies: [f64; 3],
    /// The growth of the server's memory since its start, per caller.
    pub(crate) bytes_per_caller: f64,
}

/// The default level of an `App`, without its events about starts, stops and cancels.
const LOG_FILTER: &str =
    "info,rpcnet_app=error,rpcnet_cluster::agent=error,rpcnet_http=error,rpcnet::steps=error";

/// The program of a system, and its environment.
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) variables: Vec<(&'static str, OsString)>,
}

impl Program {
    /// Returns this program, with these settings of the allocator.
    pub(crate) fn own(malloc: Malloc) -> Result<Self, BoxError> {
        let variables = malloc.variables().iter().map(|(name, value)| (*name, value.into())).collect();
        Ok(Self { path: std::env::current_exe()?, variables })
    }
}

/// The client and the servers of a system, controlled by the main process.
pub(crate) struct ProcessGroup {
    client: BenchProcess,
    servers: Vec<BenchProcess>,
    /// The resident memory of the servers after their start.
    initial_resident_bytes: f64,
}

/// The resource usage of server processes.
#[derive(Default)]
struct ResourceUsage {
    cpu_nanos: f64,
    resident_bytes: f64,
}

impl ResourceUsage {
    fn of(servers: &mut [BenchProcess]) -> Result<Self, BoxError> {
        servers.iter_mut().try_fold(Self::default(), |sum, server| {
            let usage = server.resource_usage()?;
            Ok(Self {
                cpu_nanos: sum.cpu_nanos + usage.cpu_nanos,
                resident_bytes: sum.resident_bytes + usage.resident_bytes,
            })
        })
    }
}

impl ProcessGroup {
    /// Starts the servers and the client, each with its subcommand and `words`. `route` gets the address of a server, and returns
    /// the one for the client. The later processes have the earlier servers as their seeds.
    pub(crate) fn start(
        [serve, call]: [&str; 2],
        [first, second]: &[String; 2],
        server_count: usize,
        program: &Program,
        route: impl Fn(SocketAddr) -> std::io::Result<SocketAddr>,
    ) -> Result<Self, BoxError> {
        let (mut servers, mut addresses) = (Vec::new(), Vec::new());
        for _ in 0..server_count {
            let mut server = BenchProcess::start(&[serve, first, second], &addresses, program)?;
            addresses.push(route(server.read_line()?.parse()?)?.to_string());
            servers.push(server);
        }
        let initial_resident_bytes = ResourceUsage::of(&mut servers)?.resident_bytes;

        let mut words = vec![call, first, second];
        words.extend(addresses.iter().map(String::as_str));
        let client = BenchProcess::start(&words, &addresses, program)?;
        Ok(Self { client, servers, initial_resident_bytes })
    }

    pub(crate) fn measure(&mut self, point: Point, length: Duration) -> Result<Measurement, BoxError> {
        self.client.send_line(format_args!("{} {} {}", point.bytes, point.callers, length.as_millis()))?;
        self.client.read_line()?;
        let before = ResourceUsage::of(&mut self.servers)?;
        self.client.send_line(format_args!("go"))?;
        let response = self.client.read_line()?;
        let server_cpu = ResourceUsage::of(&mut self.servers)?.cpu_nanos - before.cpu_nanos;
        let numbers = response.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        let [calls, nanos, cpu, p50, p99, p999] = numbers[..] else {
            return Err(format!("unexpected output of the client: {response}").into());
        };
        let calls = calls.max(1.0);
        Ok(Measurement {
            calls_per_second: calls / nanos * 1e9,
            cpu_per_call: (cpu + server_cpu) / calls / 1e3,
            latencies: [p50, p99, p999].map(|nanos| nanos / 1e3),
            bytes_per_caller: (before.resident_bytes - self.initial_resident_bytes) / point.callers as f64,
        })
    }
}

/// A child process that answers each line of input with a line of output. It ends when its standard input is closed.
struct BenchProcess {
    process: Child,
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
}

impl BenchProcess {
    fn start(words: &[&str], seeds: &[String], program: &Program) -> Result<Self, BoxError> {
        let mut command = Command::new(&program.path);
        command.args(words).envs(program.variables.iter().cloned());
        command.env("RPCNET_SEEDS", seeds.join(",")).env("RUST_LOG", LOG_FILTER);

        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process =
            process.map_err(|error| format!("cannot start {}: {error}", program.path.display()))?;
        let output = process.stdout.take().ok_or("the process has no standard output")?;
        Ok(Self { input: process.stdin.take(), process, output: BufReader::new(output).lines() })
    }

    fn send_line(&mut self, line: std::fmt::Arguments<'_>) -> Result<(), BoxError> {
        let input = self.input.as_mut().ok_or("the process has no standard input")?;
        Ok(writeln!(input, "{line}")?)
    }

    fn resource_usage(&mut self) -> Result<ResourceUsage, BoxError> {
        self.send_line(format_args!("used"))?;
        let numbers = self.read_line()?.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        let [cpu, resident] = numbers[..] else {
            return Err("expected two numbers: processor time and memory".into());
        };
        Ok(ResourceUsage { cpu_nanos: cpu, resident_bytes: resident })
    }

    fn read_line(&mut self) -> Result<String, BoxError> {
        Ok(self.output.next().ok_or("a measured process has ended")??)
    }
}

impl Drop for BenchProcess {
    fn drop(&mut self) {
        self.input = None;
        // The exit status is not needed.
        let _ = self.process.wait();
    }
}
