//! A cluster of simulated workers with one client node.

use std::time::Duration;

use rpcnet_cluster::{
    LoadBalancing, ResilientClient, WorkerRegistry,
    testkit::{TestCluster, TestNode},
};

use super::SimulatedHandler;

/// A worker with its handler.
#[derive(Debug, Clone)]
pub(crate) struct WorkerNode {
    /// The node.
    pub(crate) node: TestNode,
    /// The handler of all its methods.
    pub(crate) handler: SimulatedHandler,
}

/// A cluster for load tests: workers and a node that calls them.
#[derive(Debug)]
pub(crate) struct LoadTestCluster {
    /// The nodes and the network between them.
    pub(crate) test_cluster: TestCluster,
    /// The node whose registry the clients use. It serves no calls.
    pub(crate) client_node: TestNode,
    /// The workers.
    pub(crate) workers: Vec<WorkerNode>,
    limits: Option<ServerLimits>,
}

/// The limits of a worker's server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerLimits {
    /// The maximum number of running calls.
    pub(crate) running_max: usize,
    /// The maximum number of queued calls.
    pub(crate) queued_max: usize,
}

impl LoadTestCluster {
    /// Starts a client node and one worker per handler, and waits until all nodes see each other.
    ///
    /// Workers have two methods: a cancelled call to `work` stops, a cancelled call to `work_on` runs to its end.
    pub(crate) async fn new(seed: u64, handlers: Vec<SimulatedHandler>) -> Self {
        Self::with_limits(seed, handlers, None).await
    }

    /// Like [`new`](Self::new), with limits for the servers of the workers.
    pub(crate) async fn with_limits(
        seed: u64,
        handlers: Vec<SimulatedHandler>,
        limits: Option<ServerLimits>,
    ) -> Self {
        let test_cluster = TestCluster::new(seed);
        test_cluster.network().set_latency(Duration::from_micros(250));
        let client_node = test_cluster.node("caller").start().await;
        let mut workers = Vec::new();
        for (number, handler) in handlers.into_iter().enumerate() {
            workers.push(start_worker(&test_cluster, &format!("worker-{number}"), handler, limits).await);
        }
        test_cluster.converged().await;
        Self { test_cluster, client_node, workers, limits }
    }

    /// Creates a client of all workers with a new registry, which has no measurements of earlier calls.
    pub(crate) fn client(&self, balancing: LoadBalancing) -> ResilientClient {
        ResilientClient::new(WorkerRegistry::new(self.client_node.membership(), balancing))
    }

    /// Restarts a worker that has ended, with the same handler.
    pub(crate) async fn restart_worker(&mut self, number: usize) {
        let WorkerNode { node, handler } = self.workers[number].clone();
        self.workers[number] = start_worker(&self.test_cluster, node.label(), handler, self.limits).await;
    }
}

async fn start_worker(
    cluster: &TestCluster,
    label: &str,
    handler: SimulatedHandler,
    limits: Option<ServerLimits>,
) -> WorkerNode {
    let (cancellable, uncancellable) = (handler.clone(), handler.clone());
    let node = cluster.node(label).tag("role", "worker").serve(|server| {
        let server = match limits {
            Some(ServerLimits { running_max, queued_max }) => {
                server.concurrent_calls_max(running_max).queued_calls_max(queued_max)
            }
            None => server,
        };
        server
            .register("work", move |bytes| cancellable.clone().handle(bytes))
            .register("work_on", move |bytes| uncancellable.clone().handle_uncancelled(bytes))
    });
    WorkerNode { node: node.start().await, handler }
}
