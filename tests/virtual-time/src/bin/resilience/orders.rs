//! One small shop per seed, in virtual time. `no-harm` runs it beside the main system of the seed.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::Context;
use rpcnet_app::testkit::{TestApp, TestCluster, TestClusterExt, TestStore};
use rpcnet_simulators::orders::{
    customer::{self, CUSTOMERS, Order, Violation},
    services::{Database, Row, ShopError, TIERS, wire},
};
use tokio::time::sleep;

use crate::{Report, in_virtual_time, sweep};

/// The name with which `--seeds` runs only this part of `no-harm`.
pub(crate) const NAME: &str = "orders";

const REPLICAS: usize = 2;
const ORDERS: u32 = 12;
/// The orders and the faults start within this time.
const BUSY_MILLIS: u64 = 400;
/// Longer than the timeout of a call.
const FAULT_MILLIS_MAX: u64 = 15_000;

/// Runs the seeds on all cores.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let run = |&seed: &u64| {
        let is_quiet = std::env::var_os("RUST_LOG").is_none();
        let _no_logs = is_quiet.then(|| tracing::dispatcher::set_default(&tracing::Dispatch::none()));
        in_virtual_time(seed, run_shop(seed))
    };
    let (orders, violations): (Vec<_>, Vec<_>) =
        sweep::run_on_all_cores(&Vec::from_iter(seeds), run).into_iter().unzip();

    Report {
        setup: format!(
            "3 tiers of {REPLICAS} apps with their own identities, which are killed, drained, paused or broken"
        ),
        reference: "none published",
        metrics: customer::metrics(&Vec::from_iter(orders.into_iter().flatten()), &violations.concat()),
    }
}

async fn run_shop(seed: u64) -> (Vec<Order>, Vec<Violation>) {
    let mut random = Rng::with_seed(seed);
    let cluster = TestCluster::new(seed);
    let database = ShopDatabase { records: cluster.store(), rows: Arc::default() };
    cluster.network().set_latency(Duration::from_millis(random.u64(0..5)));

    let mut workers = Vec::new();
    for number in 0..TIERS.len() * REPLICAS {
        workers.push(Worker::start(&cluster, &database, number).await);
    }
    cluster.converged().await;

    let mut clients = Vec::new();
    for number in 0..CUSTOMERS * random.u32(1..=2) {
        let identity = format!("spiffe://shop/customer/{}", number % CUSTOMERS);
        let app = cluster.app(&format!("customer-{number}")).identity(&identity);
        clients.push(
            app.start(|settings| Box::pin(settings.join())).await.expect("no fault has begun").client(),
        );
    }

    let faults =
        join_all(workers.into_iter().map(|worker| worker.suffer_fault(cluster.clone(), random.fork())));
    let place = async |number, delay| {
        sleep(Duration::from_millis(delay)).await;
        customer::place(&clients, number).await
    };
    let orders = join_all((0..ORDERS).map(|number| place(number, random.u64(..BUSY_MILLIS))));
    let (orders, _) = tokio::join!(orders, faults);

    // The last paused worker continues its calls.
    sleep(Duration::from_millis(BUSY_MILLIS)).await;

    let rows = database.rows.lock().clone();
    let violations = orders.iter().filter_map(|order| order.violation(&rows));
    let violations = violations
        .map(|Violation { can_finish, text }| Violation {
            can_finish,
            text: format!("--scenario {NAME} --seeds {seed}..{}: {text}", seed + 1),
        })
        .collect();
    (orders, violations)
}

struct Worker {
    number: usize,
    app: TestApp,
    database: ShopDatabase,
    is_broken: Arc<AtomicBool>,
}

impl Worker {
    async fn start(cluster: &TestCluster, database: &ShopDatabase, number: usize) -> Self {
        let tier = TIERS[number % TIERS.len()];
        let label = format!("{tier}-{number}");
        let database =
            ShopDatabase { records: database.records.connect(cluster, &label), ..database.clone() };
        let is_broken = Arc::default();

        let app = cluster.app(&label).identity(&format!("spiffe://shop/{tier}/{number}"));
        let app = app.start(|settings| {
            wire(settings, database.records.clone(), database.clone(), Arc::clone(&is_broken))
        });
        Self { number, app: app.await.expect("a seed is reachable"), database, is_broken }
    }

    async fn suffer_fault(self, cluster: TestCluster, mut random: Rng) {
        sleep(Duration::from_millis(random.u64(..BUSY_MILLIS))).await;
        let fault_ends = sleep(Duration::from_millis(random.u64(..FAULT_MILLIS_MAX)));

        match random.u8(..8) {
            kind @ 0..=2 => {
                if kind == 0 {
                    let _ = self.app.drain().await;
                }
                self.app.kill();
                fault_ends.await;
                Self::start(&cluster, &self.database, self.number + TIERS.len() * REPLICAS).await;
            }
            3 | 4 => {
                self.app.pause();
                fault_ends.await;
                self.app.resume();
            }
            5 => {
                self.is_broken.store(true, Relaxed);
                fault_ends.await;
                self.is_broken.store(false, Relaxed);
            }
            _ => {}
        }
    }
}

/// The connection of one process to the records and the rows.
#[derive(Clone)]
struct ShopDatabase {
    records: TestStore,
    rows: Arc<Mutex<Vec<Row>>>,
}

impl Database for ShopDatabase {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        // Both writes are one transaction, because no other task can run between them.
        self.records.commit(ctx, &row).await.map_err(ShopError::failed)?;
        self.rows.lock().push(row.clone());
        Ok(row)
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::{CallError, Executed, Reason, Status};

    use super::*;

    #[test]
    fn a_charge_without_an_order_is_wrong_only_if_it_is_repeated_or_final() {
        let can_finish = |error, charges| {
            Order::new(1, Err(error))
                .violation(&vec![Row { tier: "payment".into(), order: 1, charge: 1 }; charges])
                .unwrap()
                .can_finish
        };
        let status = |reason| CallError::from(Status::new(reason, Executed::Unknown, ""));

        assert!(can_finish(status(Reason::StoreUnavailable), 1));
        assert!(!can_finish(status(Reason::StoreUnavailable), 2));
        assert!(!can_finish(status(Reason::DedupWindowExceeded), 1));
        assert!(!can_finish(CallError::App(ShopError::Failed(String::new())), 1));
    }
}
