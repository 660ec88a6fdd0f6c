//! Compares the calls per second of `/api` with those of a plain axum handler that reads and writes the same JSON.
//!
//! Both servers share one worker thread, and the clients have another. Short rounds alternate between the servers, so that a change
//! of the machine's speed affects both.

mod client;
mod servers;

use std::{
    net::SocketAddr,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Parser;
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
};

use self::{client::Connection, servers::PATH};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// As most clients send it. The responses are too small to be compressed.
const HEADERS: &str = "Accept-Encoding: gzip\r\n";

/// The share of axum's calls per second that `/api` must reach.
const RATIO_MIN: f64 = 0.7;

/// Compares the HTTP port with a plain axum handler. Needs an idle machine with two cores.
#[derive(Debug, Parser)]
struct Args {
    /// The number of rounds per server
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The length of a round in milliseconds
    #[arg(long, default_value_t = 250, value_parser = clap::value_parser!(u64).range(1..))]
    millis: u64,
    /// The number of connections, each with one call at a time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
}

#[derive(Debug, Clone, Copy)]
struct Round {
    calls_per_second: f64,
    /// The time for which the thread of the server was busy, in microseconds per call.
    busy_micros: f64,
}

fn main() -> Result<ExitCode, BoxError> {
    let args = Args::parse();
    let servers = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let clients = Builder::new_current_thread().enable_all().build()?;

    let axum = servers.block_on(servers::serve_axum())?;
    let rpcnet = servers.block_on(servers::serve_rpcnet())?;
    let request = servers::request()?;
    let response = clients.block_on(same_response(axum, rpcnet, &request))?;
    println!("request: {} bytes of JSON, response: {} bytes", request.len(), response.len());

    let measure = |address| clients.block_on(measure(&args, &servers, address, &request));
    // Warms up.
    measure(axum)?;
    measure(rpcnet)?;

    let mut rounds = Vec::new();
    for _ in 0..args.rounds {
        rounds.push([measure(axum)?, measure(rpcnet)?]);
    }

    for (index, name) in ["axum", "rpcnet"].into_iter().enumerate() {
        let calls = median(rounds.iter().map(|round| round[index].calls_per_second));
        let busy = median(rounds.iter().map(|round| round[index].busy_micros));
        println!("{name:6} {calls:7.0} calls per second, {busy:5.1} µs of the server's thread per call");
    }

    let ratio = median(rounds.iter().map(|[axum, rpcnet]| rpcnet.calls_per_second / axum.calls_per_second));
    println!("ratio  {ratio:7.2} (median of {} rounds; required: {RATIO_MIN})", args.rounds);
    Ok(if ratio >= RATIO_MIN { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the body of the response, if both servers send the same.
async fn same_response(axum: SocketAddr, rpcnet: SocketAddr, request: &str) -> Result<String, BoxError> {
    let expected = Connection::open(axum).await?.post(PATH, HEADERS, request).await?.to_owned();
    let found = Connection::open(rpcnet).await?.post(PATH, HEADERS, request).await?.to_owned();

    if found != expected {
        return Err(format!("the responses differ: {expected} from axum, {found} from RpcNet").into());
    }
    Ok(found)
}

async fn measure(
    args: &Args,
    servers: &Runtime,
    address: SocketAddr,
    request: &str,
) -> Result<Round, BoxError> {
    let mut connections = Vec::new();
    for _ in 0..args.connections {
        let mut connection = Connection::open(address).await?;
        connection.post(PATH, HEADERS, request).await?;
        connections.push(connection);
    }

    let busy_time = || servers.metrics().worker_total_busy_duration(0);
    let busy_before = busy_time();
    let (calls, elapsed) = drive(connections, request, Duration::from_millis(args.millis)).await?;
    let busy = busy_time() - busy_before;

    Ok(Round {
        calls_per_second: calls as f64 / elapsed.as_secs_f64(),
        busy_micros: busy.as_secs_f64() * 1e6 / calls as f64,
    })
}

/// Makes one call after the other on each connection, for about `length`. Returns the number of calls, and the exact time.
async fn drive(
    connections: Vec<Connection>,
    request: &str,
    length: Duration,
) -> Result<(u64, Duration), BoxError> {
    let started_at = Instant::now();

    let mut tasks = JoinSet::new();
    for mut connection in connections {
        let request = request.to_owned();
        tasks.spawn(async move {
            let mut calls = 0;
            while started_at.elapsed() < length {
                connection.post(PATH, HEADERS, &request).await?;
                calls += 1;
            }
            Ok::<u64, BoxError>(calls)
        });
    }

    let calls = tasks.join_all().await.into_iter().sum::<Result<_, _>>()?;
    Ok((calls, started_at.elapsed()))
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
