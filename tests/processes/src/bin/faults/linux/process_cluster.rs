//! A cluster of worker processes, with this process as the client.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::{ClusterMembership, LoadBalancing, NodeId, ResilientClient, WorkerRegistry};
use rpcnet_simulators::{CallSamples, LoadGenerator};
use rpcnet_tests::process::ChildProcess;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

/// The time in which the client must see the expected workers.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(20);

/// The client node and the worker processes. Dropping it kills the workers.
pub(super) struct ProcessCluster {
    pub(super) client_node: ClusterMembership,
    pub(super) registry: WorkerRegistry,
    pub(super) workers: Vec<ChildProcess>,
    seed: u64,
}

impl ProcessCluster {
    /// Starts workers and waits until the client sees all of them.
    pub(super) async fn start(worker_count: usize, seed: u64) -> Result<Self, String> {
        let client_node = ClusterMembership::builder().bind_addr("127.0.0.1:0").label("caller").join().await;
        let client_node = client_node.map_err(|error| error.to_string())?;
        let registry = WorkerRegistry::new(&client_node, LoadBalancing::PeakEwma);
        let mut cluster = Self { client_node, registry, workers: Vec::new(), seed };
        for number in 0..worker_count {
            let worker = cluster.start_worker(number).await?;
            cluster.workers.push(worker);
        }
        cluster.wait_for_workers(worker_count).await?;
        Ok(cluster)
    }

    /// Restarts a worker that has ended, as a new process on another port.
    pub(super) async fn restart_worker(&mut self, number: usize) -> Result<(), String> {
        self.workers[number] = self.start_worker(number).await?;
        Ok(())
    }

    /// Returns the node id of a worker.
    pub(super) fn worker_id(&self, number: usize) -> Result<NodeId, String> {
        let label = worker_label(number);
        let mut workers = self.registry.workers().into_iter();
        let found = workers.find(|worker| *worker.label == *label).map(|worker| worker.id);
        found.ok_or_else(|| format!("the client does not see {label}"))
    }

    /// Waits until the client sees exactly `expected` workers.
    pub(super) async fn wait_for_workers(&self, expected: usize) -> Result<(), String> {
        let started_at = Instant::now();
        while self.registry.worker_count() != expected {
            if started_at.elapsed() > MEMBERSHIP_TIMEOUT {
                let visible = self.registry.worker_count();
                return Err(format!(
                    "after {MEMBERSHIP_TIMEOUT:?} the client sees {visible} workers instead of {expected}"
                ));
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Creates a client of all workers.
    pub(super) fn client(&self, options: CallOptions) -> ResilientClient {
        ResilientClient::new(self.registry.clone()).with(options)
    }

    /// Starts a load of 300 calls per second.
    pub(super) fn start_load(&self, client: ResilientClient, duration: Duration) -> JoinHandle<CallSamples> {
        let load = LoadGenerator::new(300.0, duration, self.seed);
        tokio::spawn(async move { load.run(&client).await })
    }

    async fn start_worker(&self, number: usize) -> Result<ChildProcess, String> {
        let (seed, seed_addr) = (self.seed * 1_000 + number as u64, self.client_node.local_addr());
        let args = ["--worker".to_owned(), worker_label(number), seed.to_string(), seed_addr.to_string()];
        ChildProcess::spawn_self(args, "ready").await
    }
}

fn worker_label(number: usize) -> String {
    format!("worker-{number}")
}
