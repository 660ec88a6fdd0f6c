//! The server and client process of a system. The main process controls them through standard input and output.

use std::{
    io::{BufRead, BufReader, Lines, StdinLock, Write},
    net::SocketAddr,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;

use crate::{
    BoxError,
    args::{Malloc, Point},
    load::{self, Caller, LoadResult},
};

/// A system under test.
pub(crate) trait System {
    type Caller: Caller;

    /// Starts a server in the background, on a port chosen by the operating system.
    async fn serve(&self) -> Result<SocketAddr, BoxError>;

    /// Returns `callers` callers. The system decides how many connections they use.
    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<Self::Caller>, BoxError>;

    /// Lets the callers make calls for `length`. By default, each caller makes one call after the other.
    async fn drive(
        &self,
        callers: &mut Vec<Self::Caller>,
        payload: &Bytes,
        length: Duration,
    ) -> Result<LoadResult, BoxError> {
        load::drive(callers, payload, length).await
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Server,
    Client(SocketAddr),
}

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

/// The default level of an `App`, without its events about starts and stops.
const LOG_FILTER: &str = "info,rpcnet_app=error,rpcnet_cluster::agent=error,rpcnet_http=error";

const QUANTILES: [f64; 3] = [0.5, 0.99, 0.999];

/// Runs one of the two processes.
pub(crate) fn run(system: impl System, role: Role) -> Result<(), BoxError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let requests = std::io::stdin().lock().lines();
    match role {
        Role::Server => serve(&runtime, system, requests),
        Role::Client(to) => call(&runtime, system, to, requests),
    }
}

/// Prints the server's address. Then prints processor time and memory for each line of input.
fn serve(runtime: &Runtime, system: impl System, requests: Lines<StdinLock<'_>>) -> Result<(), BoxError> {
    println!("{}", runtime.block_on(system.serve())?);
    for line in requests {
        line?;
        println!("{} {}", cpu_nanos(), resident_bytes()?);
    }
    Ok(())
}

/// Runs a measurement for each line of input. Reports the end of the warm-up, then waits for another line.
fn call(
    runtime: &Runtime,
    system: impl System,
    to: SocketAddr,
    mut requests: Lines<StdinLock<'_>>,
) -> Result<(), BoxError> {
    while let Some(line) = requests.next().transpose()? {
        let numbers = line.split(' ').map(str::parse).collect::<Result<Vec<usize>, _>>()?;
        let [bytes, callers, millis] = numbers[..] else {
            return Err("expected three numbers: bytes, callers, milliseconds".into());
        };
        let (payload, length) = (Bytes::from(vec![7; bytes]), Duration::from_millis(millis as u64));
        let mut callers = runtime.block_on(system.connect(to, callers))?;
        runtime.block_on(system.drive(&mut callers, &payload, length / 4))?;
        println!("warm");
        requests.next().transpose()?;
        let cpu = cpu_nanos();
        let result = runtime.block_on(system.drive(&mut callers, &payload, length))?;
        let cpu = cpu_nanos() - cpu;
        let [p50, p99, p999] = QUANTILES.map(|quantile| result.latencies.value_at_quantile(quantile));
        println!("{} {} {cpu} {p50} {p99} {p999}", result.latencies.len(), result.elapsed.as_nanos());
    }
    Ok(())
}

/// Returns the processor time of this process.
pub(crate) fn cpu_nanos() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Returns the resident memory of this process.
fn resident_bytes() -> Result<u64, BoxError> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib =
        resident.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("no VmRSS in /proc/self/status")?;
    Ok(kib.trim().parse::<u64>()? << 10)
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
        malloc: Malloc,
        route: impl Fn(SocketAddr) -> std::io::Result<SocketAddr>,
    ) -> Result<Self, BoxError> {
        let (mut servers, mut addresses) = (Vec::new(), Vec::new());
        for _ in 0..server_count {
            let mut server = BenchProcess::start(&[serve, first, second], &addresses, malloc)?;
            addresses.push(route(server.read_line()?.parse()?)?.to_string());
            servers.push(server);
        }
        let initial_resident_bytes = ResourceUsage::of(&mut servers)?.resident_bytes;

        let mut words = vec![call, first, second];
        words.extend(addresses.iter().map(String::as_str));
        let client = BenchProcess::start(&words, &addresses, malloc)?;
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
    fn start(words: &[&str], seeds: &[String], malloc: Malloc) -> Result<Self, BoxError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(words).envs(malloc.variables().iter().copied());
        command.env("RPCNET_SEEDS", seeds.join(",")).env("RUST_LOG", LOG_FILTER);

        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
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
