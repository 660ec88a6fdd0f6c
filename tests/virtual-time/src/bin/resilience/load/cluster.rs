//! Workers whose handlers hide a pool, the tiers before them, and their clients. All settings are the defaults.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_cluster::{
    LoadBalancing, ResilientClient, WorkerRegistry,
    testkit::{TestCluster, TestNode},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// The argument of a call.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Work {
    /// The same in all attempts and tiers of the call.
    pub(super) number: usize,
    pub(super) millis: u64,
}

/// No method is idempotent, so no call may run twice. Each method returns the milliseconds for which it has used a connection of the pool.
#[rpc_trait]
trait Reports {
    async fn query(&self, work: Work) -> rpcnet::Result<u64>;

    #[rpc(keyed)]
    async fn book(&self, work: Work) -> rpcnet::Result<u64>;
}

#[rpc_trait]
trait Storefront {
    async fn show(&self, work: Work, is_keyed: bool) -> rpcnet::Result<u64>;
}

#[rpc_trait]
trait Orders {
    async fn list(&self, work: Work, is_keyed: bool) -> rpcnet::Result<u64>;
}

/// The workers and clients of one run.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// For each worker, the factor by which it is slower than a normal one.
    pub(super) slowness: Vec<u64>,
    /// The connections in the pool of each worker.
    pub(super) pool: usize,
    /// Whether the workers declare their pool as slots.
    pub(super) has_slots: bool,
    pub(super) is_keyed: bool,
    pub(super) clients: usize,
    /// 1 or 3.
    pub(super) tiers: u32,
}

pub(super) struct Cluster {
    layout: Layout,
    pub(super) workers: Vec<TestNode>,
    /// Each has its own connections and measurements. The last one is in addition to those of the layout.
    pub(super) clients: Vec<ResilientClient>,
    pub(super) runs: Arc<Mutex<Runs>>,
    _cluster: TestCluster,
}

/// The runs of the handlers of all workers.
#[derive(Debug, Default)]
pub(super) struct Runs {
    /// The highest number of calls in the handlers of one worker.
    pub(super) concurrency_max: usize,
    /// The runs of calls that had run before.
    pub(super) repeats: usize,
    numbers: BTreeSet<usize>,
}

impl Runs {
    fn record(&mut self, work: Work, concurrency: usize) {
        self.concurrency_max = self.concurrency_max.max(concurrency);
        self.repeats += usize::from(!self.numbers.insert(work.number));
    }
}

impl Cluster {
    pub(super) async fn start(layout: Layout, seed: u64) -> Self {
        let cluster = TestCluster::new(seed);
        cluster.network().set_latency(Duration::from_millis(1));
        let caller = cluster.node("caller").start().await;
        let new_client = |node: &TestNode| {
            ResilientClient::new(WorkerRegistry::new(node.membership(), LoadBalancing::default()))
        };

        let (mut workers, runs) = (Vec::new(), Arc::<Mutex<Runs>>::default());
        for (number, slowness) in layout.slowness.iter().copied().enumerate() {
            let pool = Arc::new(Semaphore::new(layout.pool));
            let database = Database { pool, slowness, running: Arc::default(), runs: Arc::clone(&runs) };

            let serve = |server: ServerBuilder| {
                let server = server.service(ReportsServer::new(database));
                if layout.has_slots { server.slots("pool", layout.pool, ["Reports/*"]) } else { server }
            };
            workers.push(cluster.node(&format!("worker-{number}")).serve(serve).start().await);
        }

        for number in 0..2 * (layout.tiers - 1) {
            let tier = Tier(Arc::default());
            let node = cluster.node(&format!("tier-{number}")).serve(|server| match number % 2 {
                0 => server.service(StorefrontServer::new(tier.clone())),
                _ => server.service(OrdersServer::new(tier.clone())),
            });

            let node = node.start().await;
            tier.0.get_or_init(|| new_client(&node));
        }

        cluster.converged().await;
        let clients = (0..=layout.clients).map(|_| new_client(&caller)).collect();
        Self { layout, workers, clients, runs, _cluster: cluster }
    }

    /// Makes a call through all tiers.
    pub(super) fn call(
        &self,
        client: ResilientClient,
        work: Work,
    ) -> impl Future<Output = Option<u64>> + use<> {
        let Layout { tiers, is_keyed, .. } = self.layout;
        async move {
            match tiers {
                1 => call_reports(client, work, is_keyed).await.ok(),
                _ => StorefrontClient::new(client).show(work, is_keyed).await.ok(),
            }
        }
    }
}

async fn call_reports(client: ResilientClient, work: Work, is_keyed: bool) -> rpcnet::Result<u64> {
    let reports = ReportsClient::new(client);
    Ok(if is_keyed { reports.book(work).await? } else { reports.query(work).await? })
}

#[derive(Clone)]
struct Database {
    pool: Arc<Semaphore>,
    slowness: u64,
    running: Arc<AtomicUsize>,
    runs: Arc<Mutex<Runs>>,
}

impl Database {
    fn enter_handler(&self, work: Work) -> RunningHandler<'_> {
        self.runs.lock().record(work, self.running.fetch_add(1, Relaxed) + 1);
        RunningHandler(&self.running)
    }

    async fn use_connection(&self, work: Work) -> rpcnet::Result<u64> {
        let _connection = self.pool.acquire().await?;
        tokio::time::sleep(Duration::from_millis(work.millis * self.slowness)).await;
        Ok(work.millis * self.slowness)
    }
}

impl Reports for Database {
    /// The query goes on if its call is cancelled. It then keeps its connection, but not its slot.
    async fn query(&self, work: Work) -> rpcnet::Result<u64> {
        let _handler = self.enter_handler(work);
        let database = self.clone();
        tokio::spawn(async move { database.use_connection(work).await }).await?
    }

    async fn book(&self, work: Work) -> rpcnet::Result<u64> {
        let _handler = self.enter_handler(work);
        self.use_connection(work).await
    }
}

/// Counts a handler until it returns or is cancelled, which is as long as its call holds a slot.
struct RunningHandler<'a>(&'a AtomicUsize);

impl Drop for RunningHandler<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// A service that only calls the next tier.
#[derive(Clone)]
struct Tier(Arc<OnceLock<ResilientClient>>);

impl Tier {
    fn client(&self) -> ResilientClient {
        self.0.get().expect("set before the first call").clone()
    }
}

impl Storefront for Tier {
    async fn show(&self, work: Work, is_keyed: bool) -> rpcnet::Result<u64> {
        Ok(OrdersClient::new(self.client()).list(work, is_keyed).await?)
    }
}

impl Orders for Tier {
    async fn list(&self, work: Work, is_keyed: bool) -> rpcnet::Result<u64> {
        call_reports(self.client(), work, is_keyed).await
    }
}
