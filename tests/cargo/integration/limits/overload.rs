//! Servers that receive more calls than they can run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use rpcnet::{
    CallError, CallOptions, Channel, Executed, KeyedCallMonitor, Reason, Server, ServerLoad, prelude::*,
    transport::memory::MemoryNetwork,
};

use crate::test_server::wait_for_delivery;

#[rpc_trait]
trait Jobs {
    /// Takes one second. Stops when the client cancels the call.
    #[rpc(idempotent)]
    async fn run(&self) -> rpcnet::Result<()>;

    /// Takes one second, even if the client cancels the call.
    #[rpc(idempotent, no_cancel)]
    async fn finish(&self) -> rpcnet::Result<()>;

    /// Takes one second. Retries return the cached response.
    async fn once(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Default, Clone)]
struct JobHandler {
    started_calls: Arc<AtomicUsize>,
}

impl JobHandler {
    async fn work(&self) -> rpcnet::Result<()> {
        self.started_calls.fetch_add(1, SeqCst);
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    }
}

impl Jobs for JobHandler {
    async fn run(&self) -> rpcnet::Result<()> {
        self.work().await
    }

    async fn finish(&self) -> rpcnet::Result<()> {
        self.work().await
    }

    async fn once(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        self.work().await
    }
}

/// A server with limited concurrency, its client, and its load.
struct LimitedServer {
    client: JobsClient<Channel>,
    handler: JobHandler,
    server_load: ServerLoad,
    keyed: KeyedCallMonitor,
}

impl LimitedServer {
    async fn start(running: usize, queued: usize) -> Self {
        let network = MemoryNetwork::new(1);
        let handler = JobHandler::default();
        let server = Server::builder().service(JobsServer::new(handler.clone()));
        let server = server
            .concurrent_calls_max(running)
            .queued_calls_max(queued)
            .transport(network.host([10, 0, 0, 1]));
        let server = server.bind("10.0.0.1:7000").await.unwrap();
        let (load, keyed) = (server.load(), server.keyed_gauge());
        tokio::spawn(server.serve());
        let channel = Channel::builder("10.0.0.1:7000").transport(network.host([10, 0, 0, 2]));
        Self { client: JobsClient::new(channel.connect().await.unwrap()), handler, server_load: load, keyed }
    }

    fn start_call(&self) -> tokio::task::JoinHandle<Result<(), CallError<rpcnet::AppError>>> {
        let client = self.client.clone();
        tokio::spawn(async move { client.run().await })
    }

    fn started_calls(&self) -> usize {
        self.handler.started_calls.load(SeqCst)
    }

    /// Returns the number of keyed calls in the cache.
    fn record_count(&self) -> usize {
        self.keyed.stats().expect("the server is running").entries
    }

    /// Returns the numbers of running, queued and rejected calls.
    fn load_counts(&self) -> (usize, usize, u64) {
        (self.server_load.running(), self.server_load.queued(), self.server_load.shed())
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_is_rejected_before_it_runs_when_the_queue_is_full() {
    let server = LimitedServer::start(1, 1).await;
    let (first, second) = (server.start_call(), server.start_call());
    wait_for_delivery().await;
    assert_eq!((server.load_counts(), server.started_calls()), ((1, 1, 0), 1));
    let status = server.client.run().await.unwrap_err();
    assert_eq!((status.reason(), status.executed()), (Some(Reason::Overloaded), Executed::No));
    assert!(status.status().unwrap().retry_after().is_some(), "{status}");
    assert!(status.to_string().contains("queued_calls_max"), "the error names the limit: {status}");
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    wait_for_delivery().await;
    assert_eq!((server.load_counts(), server.started_calls()), ((0, 0, 1), 2));
}

#[tokio::test(start_paused = true)]
async fn queued_calls_run_in_order_of_arrival() {
    let server = LimitedServer::start(1, 8).await;
    let start = tokio::time::Instant::now();
    let mut calls = Vec::new();
    for _ in 0..4 {
        calls.push(server.start_call());
        wait_for_delivery().await;
    }
    for (position, call) in (1..).zip(calls) {
        call.await.unwrap().unwrap();
        assert_eq!(start.elapsed().as_secs(), position);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_cancelled_in_the_queue_never_runs() {
    let server = LimitedServer::start(1, 8).await;
    let first = server.start_call();
    wait_for_delivery().await;
    let patience = Duration::from_millis(400);
    tokio::time::timeout(patience, server.client.run()).await.unwrap_err();
    tokio::time::timeout(patience, server.client.finish()).await.unwrap_err();
    first.await.unwrap().unwrap();
    wait_for_delivery().await;
    assert_eq!((server.load_counts(), server.started_calls()), ((0, 0, 0), 1));
}

#[tokio::test(start_paused = true)]
async fn a_call_counts_as_running_until_its_handler_stops() {
    let server = LimitedServer::start(1, 0).await;
    let impatient = server.client.with(CallOptions::new().timeout(Duration::from_millis(500)));
    assert!(impatient.finish().await.is_err());
    wait_for_delivery().await;
    assert_eq!(server.load_counts(), (1, 0, 0), "the cancelled call still runs");
    assert_eq!(server.client.run().await.unwrap_err().reason(), Some(Reason::Overloaded));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(server.load_counts(), (0, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_cached_response_is_returned_even_at_the_concurrency_limit() {
    let server = LimitedServer::start(1, 0).await;
    let id = Uuid::from_u128(7);
    server.client.once(id).await.unwrap();
    let running = server.start_call();
    wait_for_delivery().await;
    assert_eq!(server.load_counts(), (1, 0, 0));
    server.client.once(id).await.unwrap();
    assert_eq!(server.client.once(Uuid::from_u128(8)).await.unwrap_err().reason(), Some(Reason::Overloaded));
    assert_eq!(server.record_count(), 1);
    running.await.unwrap().unwrap();
    server.client.once(Uuid::from_u128(8)).await.unwrap();
    assert_eq!(server.started_calls(), 3, "a rejected call is not cached, so its retry runs");
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_that_is_cancelled_in_the_queue_runs_on_retry() {
    let server = LimitedServer::start(1, 8).await;
    let id = Uuid::from_u128(7);
    let first = server.start_call();
    wait_for_delivery().await;
    tokio::time::timeout(Duration::from_millis(400), server.client.once(id)).await.unwrap_err();
    assert_eq!(server.load_counts(), (1, 1, 0), "the call is queued");
    first.await.unwrap().unwrap();
    wait_for_delivery().await;
    assert_eq!((server.load_counts(), server.started_calls(), server.record_count()), ((0, 0, 0), 1, 0));
    server.client.once(id).await.unwrap();
    assert_eq!((server.started_calls(), server.record_count()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn random_cancellations_leak_no_capacity() {
    let server = LimitedServer::start(4, 16).await;
    let mut random = fastrand::Rng::with_seed(7);
    let mut calls = Vec::new();
    for _ in 0..500 {
        let timeout = Duration::from_millis(random.u64(0..3000));
        let client = server.client.with(CallOptions::new().timeout(timeout));
        let uncancellable = random.bool();
        calls.push(tokio::spawn(async move {
            if uncancellable { client.finish().await } else { client.run().await }
        }));
        tokio::time::sleep(Duration::from_millis(random.u64(0..100))).await;
        let (running, queued, _) = server.load_counts();
        assert!(running <= 4 && queued <= 16, "{running} running, {queued} queued");
    }
    for call in calls {
        let _ = call.await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(30)).await;
    let (running, queued, shed) = server.load_counts();
    assert_eq!((running, queued), (0, 0));
    assert!(shed > 0, "the load exceeded the limits");
}
