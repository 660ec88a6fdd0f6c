//! The processes and the books of one shop.

use std::{cell::Cell, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::Context;
use rpcnet_app::{
    AppBuilder, StartError,
    testkit::{TestApp, TestAppBuilder, TestCluster, TestClusterExt, TestStore},
};
use rpcnet_cluster::{ResilientClient, testkit::AppHost};
use rpcnet_simulators::orders::{
    CHECKOUT, CUSTOMERS, Database, Entry, Event, History, PAYMENT, Release, Row, SHIPPING, ShopError, TIERS,
    wire,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

const REPLICAS: usize = 2;

/// The calls that a worker of shipping runs at once. Both together serve about 250 per second.
const SHIPPING_SLOTS: usize = 8;

/// The time after which a process that has failed to start is started again.
const RESTART_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Shop {
    pub(super) cluster: TestCluster,
    pub(super) stores: [TestStore; TIERS.len()],
    pub(super) books: Arc<Books>,
    has_gossip: bool,
    started_processes: Cell<u32>,
}

/// The state that the handlers of all processes share with the test.
pub(super) struct Books {
    created_at: Instant,
    rows: Mutex<Vec<Row>>,
    entries: Mutex<Vec<Entry>>,
    /// The tier whose handlers reject each write.
    pub(super) broken_tier: Mutex<Option<usize>>,
    /// Wakes its waiters at the start of each run of checkout.
    pub(super) run_started: Notify,
}

/// A running worker.
pub(super) struct Process {
    pub(super) app: TestApp,
    pub(super) tier: usize,
    pub(super) replica: usize,
    /// Its number in the log.
    pub(super) number: u32,
    pub(super) release: Release,
}

impl Shop {
    /// Without gossip, each app has a static list of the workers that it calls.
    pub(super) fn new(seed: u64, has_gossip: bool, window: Duration) -> Self {
        let books = Books {
            created_at: Instant::now(),
            rows: Mutex::default(),
            entries: Mutex::default(),
            broken_tier: Mutex::default(),
            run_started: Notify::new(),
        };

        let stores = TIERS.map(TestStore::new);
        for store in &stores {
            store.set_window(window);
        }

        let cluster = TestCluster::new(seed);
        Self { cluster, stores, books: Arc::new(books), has_gossip, started_processes: Cell::new(0) }
    }

    /// Starts all workers, ordered by their tiers, and returns them with the clients of the customers.
    pub(super) async fn open(
        &self,
        mut release: impl FnMut() -> Release,
    ) -> (Vec<Process>, Vec<ResilientClient>) {
        let mut workers = Vec::new();
        for index in 0..TIERS.len() * REPLICAS {
            workers.push(self.start(index / REPLICAS, index % REPLICAS, release()).await);
        }

        let mut clients = Vec::new();
        for number in 0..CUSTOMERS {
            let app = self.app("customer", number as usize, &[CHECKOUT]);
            let app = match self.has_gossip {
                true => app.start(|settings| Box::pin(settings.join())).await,
                false => app.connect().await,
            };
            clients.push(app.expect("no fault has begun").client());
        }

        self.cluster.converged().await;
        (workers, clients)
    }

    /// Starts a worker, and repeats that until it is ready, as a supervisor does.
    pub(super) async fn start(&self, tier: usize, replica: usize, release: Release) -> Process {
        loop {
            let process = self.spawn(tier, replica, release);
            if process.app.ready().await.is_ok() {
                return process;
            }
            process.app.kill();
            sleep(RESTART_DELAY).await;
        }
    }

    fn spawn(&self, tier: usize, replica: usize, release: Release) -> Process {
        let number = self.started_processes.replace(self.started_processes.get() + 1);

        let records = self.stores[tier].connect(&self.cluster, &label(TIERS[tier], replica));
        let connection = Connection { records, books: Arc::clone(&self.books), tier, process: number };

        let wire = async move |settings: AppBuilder| -> Result<_, StartError> {
            let app = wire(settings, tier, release, connection).await?;
            Ok(if tier == SHIPPING { app.slots("parcels", SHIPPING_SLOTS, ["Shipping/ship"]) } else { app })
        };
        let app = self.app(TIERS[tier], replica, &[PAYMENT, SHIPPING]).store(&self.stores[tier]);
        let app = app.spawn(|settings| Box::pin(wire(settings))).expect("the variables are valid");
        Process { app, tier, replica, number, release }
    }

    fn app(&self, group: &str, replica: usize, called_tiers: &[usize]) -> TestAppBuilder {
        let app =
            self.cluster.app(&label(group, replica)).identity(&format!("spiffe://shop/{group}/{replica}"));
        if self.has_gossip {
            return app;
        }

        let labels = called_tiers.iter().flat_map(|&tier| (0..REPLICAS).map(move |n| label(TIERS[tier], n)));
        let addresses = labels.map(|label| AppHost::new(&self.cluster, &label).rpc_addr().to_string());
        app.var("RPCNET_WORKERS", Vec::from_iter(addresses).join(","))
    }

    /// Returns the time of the log.
    pub(super) fn now(&self) -> Duration {
        self.books.created_at.elapsed()
    }

    pub(super) fn open_requests(&self) -> usize {
        self.stores[CHECKOUT].open_requests()
    }

    pub(super) fn history(&self) -> History {
        History::new(self.books.rows.lock().iter().copied(), self.books.entries.lock().iter().cloned())
    }
}

fn label(group: &str, replica: usize) -> String {
    format!("{group}-{replica}")
}

/// The connection of one process to its database.
struct Connection {
    records: TestStore,
    books: Arc<Books>,
    tier: usize,
    process: u32,
}

impl Database for Connection {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        if *self.books.broken_tier.lock() == Some(self.tier) {
            return Err(ctx.not_executed(ShopError::failed("the database is read-only")));
        }
        self.complete(ctx, row).await
    }

    async fn complete(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        // Both writes are one transaction, because no other task can run between them.
        self.records.commit(ctx, &row).await.map_err(ShopError::failed)?;
        self.books.rows.lock().push(row);
        Ok(row)
    }

    fn log(&self, order: u32, event: Event) {
        self.books.entries.lock().push(Entry { at: self.now(), process: self.process, order, event });

        if event == Event::RunStarted {
            self.books.run_started.notify_waiters();
        }
    }

    fn now(&self) -> Duration {
        self.books.created_at.elapsed()
    }
}
