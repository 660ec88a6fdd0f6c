//! The simulated cluster and its faults.

use std::time::Duration;

use fastrand::Rng;
use rpcnet::CacheLimits;
use rpcnet_cluster::testkit::{TestCluster, TestNode};
use tokio::time::{Instant, sleep};

use super::{
    StoreKind,
    execution_recorder::ExecutionRecorder,
    service::{self, RunningWorker, WorkerStores},
};

/// A cluster in which faults are injected.
pub(crate) struct FaultyCluster {
    pub(crate) cluster: TestCluster,
    /// The nodes of the callers, each with its own registry and connections.
    pub(crate) callers: Vec<TestNode>,
    workers: Vec<RunningWorker>,
    pub(crate) executions: ExecutionRecorder,
    stores: WorkerStores,
    limits: CacheLimits,
}

const WORKER_COUNT: usize = 5;

impl FaultyCluster {
    pub(crate) async fn new(seed: u64, store: StoreKind) -> Self {
        let (stores, limits) = (WorkerStores::new(store), service::cache_limits(seed));
        let (cluster, executions) = (TestCluster::new(seed), ExecutionRecorder::default());
        let mut callers = Vec::new();
        for number in 0..2 {
            callers.push(cluster.node(&format!("caller-{number}")).start().await);
        }
        let mut workers = Vec::new();
        for number in 0..WORKER_COUNT {
            workers.push(service::start_worker(&cluster, number, &executions, &stores, limits).await);
        }
        cluster.converged().await;
        Self { cluster, callers, workers, executions, stores, limits }
    }

    /// Injects one random fault after the other until `end`. Each fault is repaired before the next one.
    pub(crate) async fn inject_faults(&mut self, end: Instant, mut rng: Rng) {
        while Instant::now() < end {
            sleep(Duration::from_millis(rng.u64(500..3_000))).await;
            let victim = rng.usize(0..self.workers.len());
            let duration = Duration::from_millis(rng.u64(100..3_000));
            let worker = &self.workers[victim].node;
            match rng.u32(0..6) {
                0 => self.restart_worker(victim, duration).await,
                1 => {
                    worker.pause();
                    sleep(duration).await;
                    worker.resume();
                }
                2 => {
                    self.cluster.disconnect(&self.callers[0], worker);
                    sleep(duration).await;
                    self.cluster.heal();
                }
                3 => {
                    self.cluster.disconnect_one_way(worker, &self.callers[1]);
                    sleep(duration).await;
                    self.cluster.heal();
                }
                4 => {
                    worker.set_extra_latency(duration / 10);
                    sleep(duration).await;
                    worker.set_extra_latency(Duration::ZERO);
                }
                _ => {
                    self.cluster.set_loss(0.3);
                    sleep(duration).await;
                    self.cluster.set_loss(0.0);
                }
            }
        }
    }

    async fn restart_worker(&mut self, victim: usize, delay: Duration) {
        self.workers[victim].node.kill();
        self.executions.record_kill(self.workers[victim].process);
        sleep(delay).await;
        self.workers[victim] =
            service::start_worker(&self.cluster, victim, &self.executions, &self.stores, self.limits).await;
    }
}
