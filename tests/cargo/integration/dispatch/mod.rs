//! How a `ResilientClient` handles workers that fail, are slow or are overloaded.

mod absence;
mod breaker;
mod connect_timeout;
mod counting_layers;
mod failover;
mod failure_reports;
mod gateways;
mod hedging;
mod large_calls;
mod load_shedding;
mod many_callers;
mod replays;
mod retries;
mod room;
mod slow_workers;
mod takeover;
mod uploads;
mod worker_changes;

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{AppError, Reason, ServerBuilder, prelude::*};
use rpcnet_cluster::{
    Balancer, CallReport, FailedAttempts, ResilientClient,
    testkit::{TestCluster, TestNode, TestNodeBuilder},
};

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The service of the workers, with one method per retry policy.
#[rpc_trait]
pub(super) trait Compute {
    /// An idempotent method.
    #[rpc(idempotent)]
    async fn square(&self, n: i64) -> rpcnet::Result<i64>;

    /// Is safe to run twice, and is hedged when it is slow.
    #[rpc(read, hedge)]
    async fn look(&self) -> rpcnet::Result<()>;

    /// Runs once per request id.
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<()>;

    /// Runs at most once.
    async fn launch(&self) -> rpcnet::Result<()>;
}

/// The behaviour of a worker's handler.
#[derive(Debug, Clone, Copy)]
pub(super) enum HandlerBehavior {
    /// Succeeds after this time.
    Responds(Duration),
    /// Panics after this time.
    Panics(Duration),
    /// Returns an application error.
    ReturnsError,
}

/// Serves [`Compute`] and counts calls. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct ComputeHandler(Arc<Mutex<HandlerState>>);

#[derive(Debug)]
struct HandlerState {
    behavior: HandlerBehavior,
    started_calls: usize,
    completed_calls: usize,
    running_calls: usize,
    running_calls_peak: usize,
    /// The client addresses of the connections that carried calls.
    peers: BTreeSet<SocketAddr>,
}

impl ComputeHandler {
    pub(super) fn new(behavior: HandlerBehavior) -> Self {
        let peers = BTreeSet::new();
        Self(Arc::new(Mutex::new(HandlerState {
            behavior,
            started_calls: 0,
            completed_calls: 0,
            running_calls: 0,
            running_calls_peak: 0,
            peers,
        })))
    }

    pub(super) fn set_behavior(&self, behavior: HandlerBehavior) {
        self.0.lock().behavior = behavior;
    }

    /// Returns the number of calls started.
    pub(super) fn started_calls(&self) -> usize {
        self.0.lock().started_calls
    }

    /// Returns the number of calls that succeeded.
    pub(super) fn completed_calls(&self) -> usize {
        self.0.lock().completed_calls
    }

    pub(super) fn running_calls(&self) -> usize {
        self.0.lock().running_calls
    }

    /// Returns the highest number of calls that ran at the same time.
    pub(super) fn running_calls_peak(&self) -> usize {
        self.0.lock().running_calls_peak
    }

    /// Returns the number of connections that carried calls.
    pub(super) fn connection_count(&self) -> usize {
        self.0.lock().peers.len()
    }

    async fn handle(&self) -> rpcnet::Result<()> {
        let behavior = self.start_call();
        let _running = RunningGuard(self);
        match behavior {
            HandlerBehavior::Responds(time) => tokio::time::sleep(time).await,
            HandlerBehavior::Panics(after) => {
                tokio::time::sleep(after).await;
                // Skips the panic hook, which would print a message for each call.
                std::panic::resume_unwind(Box::new("test panic"));
            }
            HandlerBehavior::ReturnsError => return Err(AppError::msg("test error")),
        }
        self.0.lock().completed_calls += 1;
        Ok(())
    }

    fn start_call(&self) -> HandlerBehavior {
        let mut state = self.0.lock();
        state.started_calls += 1;
        state.running_calls += 1;
        state.running_calls_peak = state.running_calls_peak.max(state.running_calls);
        state.peers.extend(Context::current().and_then(|call| call.peer()));
        state.behavior
    }
}

/// Counts a call as running until it is dropped.
struct RunningGuard<'a>(&'a ComputeHandler);

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().running_calls -= 1;
    }
}

impl Compute for ComputeHandler {
    async fn square(&self, n: i64) -> rpcnet::Result<i64> {
        self.handle().await?;
        Ok(n * n)
    }

    async fn look(&self) -> rpcnet::Result<()> {
        self.handle().await
    }

    async fn charge(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        self.handle().await
    }

    async fn launch(&self) -> rpcnet::Result<()> {
        self.handle().await
    }
}

/// A gateway and up to five workers, labelled `a` to `e`, with their handlers.
pub(super) struct ComputeCluster {
    pub(super) cluster: TestCluster,
    pub(super) gateway: TestNode,
    pub(super) workers: Vec<TestNode>,
    pub(super) handlers: Vec<ComputeHandler>,
}

impl ComputeCluster {
    /// Starts workers whose calls take 10 ms. Waits 10.5 s, so that no worker counts as new.
    pub(super) async fn new(workers: usize, balancing: impl Into<Balancer>) -> Self {
        Self::with_settings(workers, balancing, |node| node, |server| server).await
    }

    /// Like [`new`](Self::new), with settings for the node and the server of each worker.
    pub(super) async fn with_settings(
        workers: usize,
        balancing: impl Into<Balancer>,
        node: impl Fn(TestNodeBuilder) -> TestNodeBuilder,
        server: impl Fn(ServerBuilder) -> ServerBuilder,
    ) -> Self {
        // Load balancing and jitter use this thread's random number generator.
        fastrand::seed(7);
        let cluster = TestCluster::new(7);
        let gateway = cluster.node("gateway").tag("role", "gateway").balancing(balancing).start().await;
        let mut fixture = Self { cluster, gateway, workers: Vec::new(), handlers: Vec::new() };
        for label in ["a", "b", "c", "d", "e"].into_iter().take(workers) {
            let handler = ComputeHandler::new(HandlerBehavior::Responds(ms(10)));
            let builder = worker_node(&fixture.cluster, label, &handler).serve(&server);
            fixture.workers.push(node(builder).start().await);
            fixture.handlers.push(handler);
        }
        fixture.cluster.converged().await;
        tokio::time::sleep(ms(10_500)).await;
        fixture
    }

    pub(super) fn client(&self) -> ResilientClient {
        ResilientClient::new(self.gateway.registry()).select("role=worker").unwrap()
    }

    /// Returns the number of calls that all workers have started.
    pub(super) fn started_calls(&self) -> usize {
        self.handlers.iter().map(ComputeHandler::started_calls).sum()
    }

    /// Returns the number of calls that the gateway has in flight.
    pub(super) fn in_flight_calls(&self) -> u32 {
        self.gateway.registry().workers().iter().map(|worker| worker.in_flight()).sum()
    }
}

/// Returns the builder of a worker that serves [`Compute`] and a method `compute`, which returns its argument.
pub(super) fn worker_node(cluster: &TestCluster, label: &str, handler: &ComputeHandler) -> TestNodeBuilder {
    let (typed, bytes) = (ComputeServer::new(handler.clone()), handler.clone());
    cluster.node(label).tag("role", "worker").serve(|server| {
        server.service(typed).register("compute", move |given: Bytes| {
            let handler = bytes.clone();
            async move { handler.handle().await.map(|()| given) }
        })
    })
}

/// Returns the labels of the workers that received the call, in order.
pub(super) fn attempted_workers(report: &CallReport) -> Vec<String> {
    report.attempts.iter().map(|attempt| attempt.label.to_string()).collect()
}

/// Returns the worker and the failure reason of each attempt.
pub(super) fn failed_attempts(error: &CallError) -> Vec<(String, Reason)> {
    let attempts =
        error.status().and_then(FailedAttempts::from_status).into_iter().flat_map(FailedAttempts::iter);
    attempts.map(|attempt| (attempt.label.to_string(), attempt.status.reason())).collect()
}
