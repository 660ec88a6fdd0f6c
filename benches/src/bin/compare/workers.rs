//! Measures calls through `ResilientClient` to 1 to 10 000 workers, and over a direct channel.
//!
//! Client and servers run in this process. Each worker is a server with its own TCP port. The default point is 64 callers with
//! 64 bytes; `points=` with one point sets another.

use std::time::Duration;

use bytes::Bytes;
use rpcnet::{Channel, Server};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};

use crate::{
    BoxError,
    args::{Args, Point},
    load::{self, Caller},
    process::cpu_nanos,
    rpc::{self, EchoClient, EchoServer},
};

const WORKERS_MAX: usize = 10_000;
const WORKER_COUNTS: [usize; 6] = [1, 3, 30, 100, 1_000, WORKERS_MAX];

struct Measurement {
    calls_per_second: f64,
    cpu_micros: f64,
    p99_micros: f64,
}

/// The measurements of one round: the direct channel, then each of [`WORKER_COUNTS`].
type Round = Vec<Measurement>;

pub(crate) fn run(args: &Args) -> Result<(), BoxError> {
    let rounds = tokio::runtime::Runtime::new()?.block_on(measure_rounds(args))?;
    let median = |value: &dyn Fn(&Round) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
    };
    let cpu_ratio = |row: usize, base: usize| median(&|round| round[row].cpu_micros / round[base].cpu_micros);
    println!("| workers | calls/s | CPU per call | relative to direct | p99 |\n|---|--:|--:|--:|--:|");
    let names = ["direct".to_owned()].into_iter().chain(WORKER_COUNTS.map(|count| count.to_string()));
    for (row, name) in names.enumerate() {
        println!(
            "| {name} | {:.0} | {:.2} µs | {:.2} | {:.0} µs |",
            median(&|round| round[row].calls_per_second),
            median(&|round| round[row].cpu_micros),
            cpu_ratio(row, 0),
            median(&|round| round[row].p99_micros),
        );
    }
    let [direct, _, w3, w30, _, w1000, w10000] = std::array::from_fn(|row| row);
    println!(
        "summary: w3_vs_direct={:.2} w30_vs_direct={:.2} w1000_vs_direct={:.2} w10000_vs_w1000={:.2}",
        cpu_ratio(w3, direct),
        cpu_ratio(w30, direct),
        cpu_ratio(w1000, direct),
        cpu_ratio(w10000, w1000),
    );
    Ok(())
}

async fn measure_rounds(args: &Args) -> Result<Vec<Round>, BoxError> {
    let point = if let [only] = args.points()[..] { only } else { Point { bytes: 64, callers: 64 } };
    let addresses = start_servers().await?;
    let direct = EchoClient::new(Channel::connect(&addresses[0]).await?);
    let clients = WORKER_COUNTS.map(|count| {
        EchoClient::new(ResilientClient::new(WorkerRegistry::static_list(&addresses[..count]).build()))
    });
    let mut rounds = Vec::new();
    for _ in 0..args.rounds {
        let mut round = vec![measure(&direct, point, args.duration).await?];
        for client in &clients {
            round.push(measure(client, point, args.duration).await?);
        }
        rounds.push(round);
    }
    Ok(rounds)
}

async fn start_servers() -> Result<Vec<String>, BoxError> {
    let mut addresses = Vec::new();
    for number in 0..WORKERS_MAX {
        // Several addresses, because the search for a free port is slow if many ports of an address are in use.
        let address = format!("127.0.1.{}:0", 1 + number / 1_000);
        let server = Server::builder().service(EchoServer::new(rpc::Worker)).bind(address).await;
        let server = server.map_err(|error| format!("{error}; this benchmark needs `ulimit -n 16384`"))?;
        addresses.push(server.local_addr().to_string());
        tokio::spawn(server.serve());
    }
    Ok(addresses)
}

async fn measure(
    caller: &(impl Caller + Clone),
    point: Point,
    length: Duration,
) -> Result<Measurement, BoxError> {
    let (mut callers, payload) = (vec![caller.clone(); point.callers], Bytes::from(vec![7; point.bytes]));
    load::drive(&mut callers, &payload, length / 4).await?;
    let cpu_before = cpu_nanos();
    let result = load::drive(&mut callers, &payload, length).await?;
    let calls = result.latencies.len() as f64;
    Ok(Measurement {
        calls_per_second: calls / result.elapsed.as_secs_f64(),
        cpu_micros: (cpu_nanos() - cpu_before) as f64 / calls / 1e3,
        p99_micros: result.latencies.value_at_quantile(0.99) as f64 / 1e3,
    })
}

impl Caller for EchoClient<ResilientClient> {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        Ok(self.echo(payload.clone()).await?.len())
    }
}
