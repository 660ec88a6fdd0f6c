//! The processes and the books of one shop with a durable checkout.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::Context;
use rpcnet_app::{
    AppBuilder, StartError,
    testkit::{TestApp, TestAppBuilder, TestCluster, TestClusterExt, TestStore},
};
use rpcnet_cluster::{ResilientClient, testkit::AppHost};
use rpcnet_simulators::orders::{
    customer::CUSTOMERS,
    durable::{
        checkout::{self, CheckoutDatabase, Release},
        events::{Entry, Event},
        history::History,
    },
    services::{self, CHECKOUT, Database, PAYMENT, Row, SHIPPING, ShopError, TIERS},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::orders::ShopDatabase;

const REPLICAS: usize = 2;

/// The calls that a worker of shipping runs at once. Both together serve about 250 per second.
const SHIPPING_SLOTS: usize = 8;

/// The time after which a process that has failed to start is started again.
const RESTART_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Shop {
    pub(super) cluster: TestCluster,
    pub(super) stores: [TestStore; TIERS.len()],
    /// The code with which the next process of checkout starts.
    pub(super) release: Cell<Release>,
    pub(super) state: Arc<SharedState>,
    has_gossip: bool,
    started_processes: Cell<u32>,
}

/// The state that the handlers of all processes share with the test.
pub(super) struct SharedState {
    created_at: Instant,
    rows: Arc<Mutex<Vec<Row>>>,
    entries: Mutex<Vec<Entry>>,
    /// The time of each commit of payment and shipping, by the start of its request id.
    pub(super) commits: Mutex<BTreeMap<u32, Duration>>,
    /// Whether the handlers of a tier reject each keyed call.
    is_broken: [Arc<AtomicBool>; TIERS.len()],
    /// The query of checkout fails for the orders below this number.
    failing_queries_below: Mutex<u32>,
    /// Wakes its waiters at the start of each keyed call of a step.
    pub(super) call_started: Notify,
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
    pub(super) fn new(seed: u64, has_gossip: bool) -> Self {
        let state = SharedState {
            created_at: Instant::now(),
            rows: Arc::default(),
            entries: Mutex::default(),
            commits: Mutex::default(),
            is_broken: Default::default(),
            failing_queries_below: Mutex::default(),
            call_started: Notify::new(),
        };

        // Shorter than the outages of the scenarios.
        let stores = TIERS.map(TestStore::new);
        for store in &stores {
            store.set_window(Duration::from_secs(5 * 60));
        }

        Self {
            cluster: TestCluster::new(seed),
            stores,
            release: Cell::new(Release { version: Release::WITH_COUPON, has_bug: false }),
            state: Arc::new(state),
            has_gossip,
            started_processes: Cell::new(0),
        }
    }

    /// Starts all workers, ordered by their tiers, and returns them with the clients of the customers.
    pub(super) async fn open(&self) -> (Vec<Process>, Vec<ResilientClient>) {
        let mut workers = Vec::new();
        for index in 0..TIERS.len() * REPLICAS {
            workers.push(self.start(index / REPLICAS, index % REPLICAS).await);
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
    pub(super) async fn start(&self, tier: usize, replica: usize) -> Process {
        loop {
            let process = self.spawn(tier, replica);
            if process.app.ready().await.is_ok() {
                return process;
            }
            process.app.kill();
            sleep(RESTART_DELAY).await;
        }
    }

    fn spawn(&self, tier: usize, replica: usize) -> Process {
        let number = self.started_processes.replace(self.started_processes.get() + 1);
        let release = self.release.get();

        let records = self.stores[tier].connect(&self.cluster, &label(TIERS[tier], replica));
        let database = ShopDatabase { records: Some(records), rows: Arc::clone(&self.state.rows) };
        let connection = Connection { database, state: Arc::clone(&self.state), process: number };
        let is_broken = Arc::clone(&self.state.is_broken[tier]);

        let wire = async move |settings: AppBuilder| -> Result<_, StartError> {
            if tier == CHECKOUT {
                return checkout::wire(settings, release, connection).await;
            }
            let app = services::wire(settings, connection, is_broken).await?;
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

    pub(super) fn set_broken(&self, tier: usize, is_broken: bool) {
        self.state.is_broken[tier].store(is_broken, Relaxed);
    }

    /// Lets the query of checkout fail for the orders below this number. 0 ends the fault.
    pub(super) fn fail_queries_below(&self, order: u32) {
        *self.state.failing_queries_below.lock() = order;
    }

    /// Returns the time of the log.
    pub(super) fn now(&self) -> Duration {
        self.state.created_at.elapsed()
    }

    pub(super) fn open_requests(&self) -> usize {
        self.stores[CHECKOUT].open_requests()
    }

    /// Waits until no request is open, but at most for `time_max`.
    pub(super) async fn wait_for_open_requests(&self, time_max: Duration) {
        let deadline = Instant::now() + time_max;
        while self.open_requests() > 0 && Instant::now() < deadline {
            sleep(Duration::from_millis(100)).await;
        }
    }

    pub(super) fn history(&self) -> History {
        History::new(self.state.rows.lock().iter().cloned(), self.state.entries.lock().iter().cloned())
    }
}

fn label(group: &str, replica: usize) -> String {
    format!("{group}-{replica}")
}

/// The connection of one process to its database.
struct Connection {
    database: ShopDatabase,
    state: Arc<SharedState>,
    process: u32,
}

impl Database for Connection {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let row = self.database.commit(ctx, row).await?;

        let id = ctx.request_id().expect("the method is keyed");
        self.state.commits.lock().insert(services::number_of(id), self.state.created_at.elapsed());
        Ok(row)
    }
}

impl CheckoutDatabase for Connection {
    async fn check_address(&self, order: u32) -> Result<(), ShopError> {
        if order < *self.state.failing_queries_below.lock() {
            return Err(ShopError::failed("the query has failed"));
        }
        Ok(())
    }

    async fn complete(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        self.database.commit(ctx, row).await
    }

    fn log(&self, order: u32, event: Event) {
        let at = self.state.created_at.elapsed();
        self.state.entries.lock().push(Entry { at, process: self.process, order, event });

        if matches!(event, Event::CallStarted(_)) {
            self.state.call_started.notify_waiters();
        }
    }
}
