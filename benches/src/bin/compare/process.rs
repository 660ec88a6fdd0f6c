//! The server and client process of a system. The main process controls them through standard input and output.
//!
//! The program in `benches/volo` includes this file and `load.rs`.

use std::{
    io::{BufRead, Lines, StdinLock},
    net::SocketAddr,
    time::Duration,
};

use bytes::Bytes;
use nix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;

use crate::{
    BoxError,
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

const QUANTILES: [f64; 3] = [0.5, 0.99, 0.999];

/// Runs one of the two processes.
pub(crate) fn run(system: impl System, role: Role) -> Result<(), BoxError> {
    check_preloaded_library()?;

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let requests = std::io::stdin().lock().lines();
    match role {
        Role::Server => serve(&runtime, system, requests),
        Role::Client(to) => call(&runtime, system, to, requests),
    }
}

/// The loader only warns about a missing library, and the results would be those of another allocator.
fn check_preloaded_library() -> Result<(), BoxError> {
    let library = std::env::var("LD_PRELOAD").unwrap_or_default();
    if library.starts_with("libmimalloc")
        && !std::fs::read_to_string("/proc/self/maps")?.contains("libmimalloc")
    {
        return Err(format!("cannot load {library}; on Debian, install the package libmimalloc2.0").into());
    }
    Ok(())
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
    let time = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).expect("each process has this clock");
    Duration::from(time).as_nanos() as u64
}

/// Returns the resident memory of this process.
fn resident_bytes() -> Result<u64, BoxError> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib =
        resident.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("no VmRSS in /proc/self/status")?;
    Ok(kib.trim().parse::<u64>()? << 10)
}
