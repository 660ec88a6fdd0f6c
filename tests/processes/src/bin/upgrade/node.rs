//! The part of a worker or client that both versions share: `upgrade-vN worker|client [SEED]...`.
//!
//! The process prints its gossip address. It prints and resets its counts for each line of input, and at the end of the input.

use std::{
    fmt::Debug,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use clap::Parser;
use rpcnet::{Result, Service, metrics::fallback_messages, prelude::*};
use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    task::JoinSet,
};

const CONCURRENT_CALLS: u64 = 8;

/// The number of calls that a client makes between a line of input and its counts.
const CALLS_PER_STEP: u64 = 1_000;

/// The pause between two rounds of a caller, which leaves processor time for the other processes.
const PAUSE: Duration = Duration::from_millis(10);

static CALLS: AtomicU64 = AtomicU64::new(0);
static FAILED: AtomicU64 = AtomicU64::new(0);
static WRONG: AtomicU64 = AtomicU64::new(0);
/// The number of messages in the named codec that were printed before.
static NAMED_BEFORE: AtomicU64 = AtomicU64::new(0);
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// One process of the program `upgrade`.
#[derive(Parser)]
struct Args {
    #[arg(value_parser = ["worker", "client"])]
    role: String,
    /// The gossip addresses of other nodes
    seeds: Vec<String>,
}

/// Runs a worker with `service`, or a client that repeats `make_calls` with increasing numbers.
pub(crate) async fn run<F>(
    service: impl Service,
    compresses: bool,
    make_calls: fn(ResilientClient, u64) -> F,
) -> Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let args = Args::parse();
    let node = ClusterMembership::builder().bind_addr("127.0.0.1:0").seeds(args.seeds);

    if args.role == "worker" {
        let server = Server::builder().service(service).compression(compresses).bind("127.0.0.1:0").await?;
        let cluster = node.tag("role", "worker").advertise(server.local_addr()).join().await?;
        let shutdown = async {
            report_until_stopped(&cluster, 0).await;
            cluster.leave().await;
        };
        server.serve_with_shutdown(shutdown).await;
    } else {
        let cluster = node.join().await?;
        let client = ResilientClient::new(WorkerRegistry::new(&cluster, LoadBalancing::RoundRobin))
            .select("role=worker")?;
        let callers: JoinSet<()> =
            (0..CONCURRENT_CALLS).map(|caller| repeat(client.clone(), caller, make_calls)).collect();
        report_until_stopped(&cluster, CALLS_PER_STEP).await;
        IS_STOPPING.store(true, Relaxed);
        callers.join_all().await;
        cluster.leave().await;
    }
    print_counts();
    Ok(())
}

async fn repeat<F: Future<Output = ()>>(
    client: ResilientClient,
    mut number: u64,
    make_calls: fn(ResilientClient, u64) -> F,
) {
    while !IS_STOPPING.load(Relaxed) {
        make_calls(client.clone(), number).await;
        number += CONCURRENT_CALLS;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn report_until_stopped(cluster: &ClusterMembership, calls_per_step: u64) {
    println!("{}", cluster.local_addr());
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(_)) = input.next_line().await {
        let goal = CALLS.load(Relaxed) + calls_per_step;
        while CALLS.load(Relaxed) < goal {
            tokio::time::sleep(PAUSE).await;
        }
        print_counts();
    }
}

fn print_counts() {
    let fallbacks = fallback_messages();
    assert!(fallbacks.iter().all(|sent| sent.codec == "named"), "{fallbacks:?}");

    let total = fallbacks.iter().map(|sent| sent.count).sum();
    let named = total - NAMED_BEFORE.swap(total, Relaxed);

    let [calls, failed, wrong] = [&CALLS, &FAILED, &WRONG].map(|count| count.swap(0, Relaxed));
    println!("{calls} {failed} {wrong} {named}");
}

/// Counts the result of a call.
pub(crate) fn record<T: PartialEq + Debug>(result: Result<T, CallError>, expected: &T) {
    CALLS.fetch_add(1, Relaxed);
    if result.as_ref().ok() != Some(expected) {
        eprintln!("expected {expected:?}, got {result:?}");
        (if result.is_ok() { &WRONG } else { &FAILED }).fetch_add(1, Relaxed);
    }
}

/// Returns the length of a round's stream. A few exceed the initial window, so that flow control works between the versions.
pub(crate) fn stream_items(number: u64) -> usize {
    if number % 401 == 400 { 60_000 } else { 3 }
}

/// Returns all items of a response.
pub(crate) async fn collect<T>(response: Result<Streaming<T>, CallError>) -> Result<Vec<T>, CallError> {
    let (mut stream, mut items) = (response?, Vec::new());
    while let Some(item) = stream.next().await {
        items.push(item?);
    }
    Ok(items)
}
