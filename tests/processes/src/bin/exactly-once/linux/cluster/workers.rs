//! Starts the worker processes and changes them.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use fastrand::Rng;
use rpcnet_cluster::{ClusterMembership, LoadBalancing, WorkerRegistry};
use rpcnet_tests::process::{ChildProcess, Signal};
use tokio::time::sleep;

use super::{
    super::{
        database::{self, Database},
        log::LogWriter,
        results::CallerResults,
        worker::{self, LEASE_DURATION},
    },
    long_calls,
};
use crate::linux::store::StoreKind;

const WORKERS_MIN: usize = 2;
const WORKERS_MAX: usize = 4;

/// The number of events in which the database gets maintenance twice: in the middle, and at the end with long calls.
const EVENTS_PER_ROUND: u64 = 14;

/// The time in which the clients must see a change of the workers.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(60);

/// The time after a change in which the last calls can end that were sent before the clients saw it.
const LAST_CALLS_DURATION: Duration = Duration::from_millis(100);

/// The worker processes, the nodes of the two clients, and the database, if the workers use one.
pub(super) struct ClusterWorkers {
    store_kind: StoreKind,
    folder: PathBuf,
    log: LogWriter,
    client_nodes: [ClusterMembership; 2],
    registries: [WorkerRegistry; 2],
    /// The running workers with their numbers. Each process has another number.
    workers: Vec<(usize, ChildProcess)>,
    next_number: usize,
    database: Option<Box<dyn Database>>,
}

impl ClusterWorkers {
    pub(super) async fn start(store_kind: StoreKind, folder: &Path) -> Result<Self, String> {
        let database = database::start(store_kind, folder)?;
        let first = join_as_client(None).await?;
        let second = join_as_client(Some(first.local_addr().to_string())).await?;
        let client_nodes = [first, second];
        let registries =
            client_nodes.each_ref().map(|node| WorkerRegistry::new(node, LoadBalancing::PeakEwma));
        let mut cluster = Self {
            store_kind,
            folder: folder.to_owned(),
            log: LogWriter::open(folder).map_err(|error| error.to_string())?,
            client_nodes,
            registries,
            workers: Vec::new(),
            next_number: 0,
            database,
        };
        for _ in 0..WORKERS_MIN {
            cluster.add_worker().await?;
        }
        cluster.wait_until_settled().await?;
        Ok(cluster)
    }

    pub(super) fn registries(&self) -> [WorkerRegistry; 2] {
        self.registries.clone()
    }

    /// Completes the log of the executions, after the last call.
    pub(super) fn log_executions(&self) -> Result<(), String> {
        let Some(database) = &self.database else { return Ok(()) };
        database.log_executions(&self.log).map_err(|error| error.to_string())
    }

    /// Disturbs the database or changes a random worker, and waits until both clients see the change. Returns the kind of event.
    pub(super) async fn inject_event(
        &mut self,
        number: u64,
        rng: &mut Rng,
        results: &CallerResults,
    ) -> Result<String, String> {
        sleep(Duration::from_millis(rng.u64(0..200))).await;

        let round = (number - 1) / EVENTS_PER_ROUND;
        let event = match (&mut self.database, number % EVENTS_PER_ROUND) {
            (Some(database), position) if position == EVENTS_PER_ROUND / 2 => {
                database.maintain(round, rng).to_owned()
            }
            (Some(database), 0) => {
                let workers = self.registries[0].workers();
                let (Some(first), Some(last)) = (workers.first(), workers.last()) else {
                    return Err("the client sees no worker".to_owned());
                };

                let calls = long_calls::start([first.addr, last.addr], results, rng).await;
                let event = database.maintain(round, rng);
                calls.join_all().await;
                format!("{event} with long calls")
            }
            (Some(database), _) if rng.u32(0..5) == 0 => {
                database.disturb(rng).map(|()| "failure of the database".to_owned())?
            }
            _ => self.change_worker(rng).await.map(|()| "change of a worker".to_owned())?,
        };

        self.wait_until_settled().await?;
        Ok(event)
    }

    async fn change_worker(&mut self, rng: &mut Rng) -> Result<(), String> {
        let victim = rng.usize(0..self.workers.len());
        match rng.u32(0..5) {
            0 if self.workers.len() < WORKERS_MAX => self.add_worker().await?,
            0 | 1 if self.workers.len() > WORKERS_MIN => self.end_worker(victim, Signal::TERM).await?,
            // A pause that is about as long as the leases. With records in memory, it has no effect on them.
            2 if self.store_kind.is_shared() => {
                self.workers[victim].1.send_signal(Signal::STOP);
                sleep(LEASE_DURATION.mul_f64(0.5 + rng.f64())).await;
                self.workers[victim].1.send_signal(Signal::CONT);
            }
            3 => {
                self.end_worker(victim, Signal::TERM).await?;
                self.add_worker().await?;
            }
            _ => {
                self.end_worker(victim, Signal::KILL).await?;
                self.add_worker().await?;
            }
        }
        Ok(())
    }

    async fn add_worker(&mut self) -> Result<(), String> {
        let (number, seed_node) = (self.next_number, self.client_nodes[0].local_addr().to_string());
        self.next_number += 1;
        let worker = worker::start(self.store_kind, &self.folder, number, Some(&seed_node)).await?;
        self.workers.push((number, worker));
        Ok(())
    }

    /// Ends a worker with SIGKILL, or with SIGTERM, at which it drains.
    async fn end_worker(&mut self, index: usize, signal: Signal) -> Result<(), String> {
        let (number, mut worker) = self.workers.swap_remove(index);
        self.log.record_change(number).map_err(|error| error.to_string())?;
        worker.send_signal(signal);
        worker.wait().await?;
        Ok(())
    }

    /// Waits until both clients see exactly the running workers.
    async fn wait_until_settled(&self) -> Result<(), String> {
        let expected: BTreeSet<_> = self.workers.iter().map(|(number, _)| worker::label(*number)).collect();
        let started_at = Instant::now();
        for (registry, node) in self.registries.iter().zip(&self.client_nodes) {
            let visible = || registry.workers().iter().map(|worker| worker.label.to_string()).collect();
            while expected != visible() {
                if started_at.elapsed() > MEMBERSHIP_TIMEOUT {
                    let visible: BTreeSet<_> = visible();
                    return Err(format!(
                        "after {MEMBERSHIP_TIMEOUT:?} a client sees {visible:?} instead of {expected:?}; its members: {:#?}",
                        node.members().await
                    ));
                }
                sleep(Duration::from_millis(1)).await;
            }
        }
        sleep(LAST_CALLS_DURATION).await;
        self.log.record_settled().map_err(|error| error.to_string())
    }
}

async fn join_as_client(seed_node: Option<String>) -> Result<ClusterMembership, String> {
    let node = ClusterMembership::builder().bind_addr("127.0.0.1:0").seeds(seed_node).label("client");
    node.join().await.map_err(|error| error.to_string())
}
