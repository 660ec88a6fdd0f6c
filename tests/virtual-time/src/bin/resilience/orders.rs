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
    services::{CHECKOUT, Database, Row, ShopError, TIERS, wire},
};
use tokio::time::sleep;

use crate::{Report, discard_logs, in_virtual_time, sweep};

/// The name with which `--seeds` runs only this part of `no-harm`.
pub(crate) const NAME: &str = "orders";

const REPLICAS: usize = 2;
const ORDERS: u32 = 12;
/// The orders and the faults start within this time.
const BUSY_MILLIS: u64 = 400;
/// Longer than the timeout of a call.
const FAULT_MILLIS_MAX: u64 = 15_000;

/// One in this many shops has an outage of a whole tier. They take most of the time of a run.
const SHOPS_PER_OUTAGE: u8 = 8;
const OUTAGE_MAX: Duration = Duration::from_secs(3600);

/// The faults and the stores of one shop.
struct Shop {
    cluster: TestCluster,
    /// The store of each tier, or `None` for records in memory.
    stores: [Option<TestStore>; TIERS.len()],
    rows: Arc<Mutex<Vec<Row>>>,
    outage: Option<Outage>,
}

#[derive(Clone, Copy)]
struct Outage {
    tier: usize,
    duration: Duration,
    /// Whether the workers are gone. Otherwise their handlers reject each call.
    is_down: bool,
}

impl Shop {
    fn draw(cluster: &TestCluster, random: &mut Rng) -> Self {
        let mut stores =
            TIERS.map(|tier| Some(if random.bool() { cluster.store() } else { TestStore::new(tier) }));
        for store in stores.iter().flatten() {
            store.set_window(Duration::from_secs(5 * 60));
        }

        if random.u8(..4) == 0 {
            stores[random.usize(1..TIERS.len())] = None;
        }

        let outage = (random.u8(..SHOPS_PER_OUTAGE) == 0).then(|| {
            let tier = random.usize(1..TIERS.len());
            Outage {
                tier,
                duration: OUTAGE_MAX.mul_f64(random.f64().powi(2)),
                is_down: stores[tier].is_some() && random.bool(),
            }
        });

        // Only the record of a step shows whether it has run before the crash of its worker. All other windows stay at 5 min.
        if let Some(Outage { tier, is_down: true, .. }) = outage {
            stores[tier].insert(TestStore::new(TIERS[tier])).set_window(2 * OUTAGE_MAX);
        }
        Self { cluster: cluster.clone(), stores, rows: Arc::default(), outage }
    }

    fn outage_duration(&self) -> Duration {
        self.outage.map_or(Duration::ZERO, |outage| outage.duration)
    }

    /// A crash or a pause at either end of a step needs a shared store at the called tier.
    fn may_crash(&self, tier: usize) -> bool {
        if tier == CHECKOUT { self.stores.iter().all(Option::is_some) } else { self.stores[tier].is_some() }
    }
}

/// Runs the seeds on all cores.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let run = |&seed: &u64| {
        let _no_logs = discard_logs();
        in_virtual_time(seed, run_shop(seed))
    };
    let (orders, violations): (Vec<_>, Vec<_>) =
        sweep::run_on_all_cores(&Vec::from_iter(seeds), run).into_iter().unzip();

    Report {
        setup: format!(
            "3 tiers of {REPLICAS} apps with their own identities, which are killed, drained, paused or broken; outages of a tier last up to an hour"
        ),
        reference: "none published",
        metrics: customer::metrics(&Vec::from_iter(orders.into_iter().flatten()), &violations.concat()),
    }
}

async fn run_shop(seed: u64) -> (Vec<Order>, Vec<Violation>) {
    let mut random = Rng::with_seed(seed);
    let cluster = TestCluster::new(seed);
    let shop = Shop::draw(&cluster, &mut random);
    cluster.network().set_latency(Duration::from_millis(random.u64(0..5)));

    let mut workers = Vec::new();
    for number in 0..TIERS.len() * REPLICAS {
        workers.push(Worker::start(&shop, number).await);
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

    let faults = join_all(workers.into_iter().map(|worker| worker.suffer_faults(&shop, random.fork())));
    let place = async |number, delay| {
        sleep(Duration::from_millis(delay)).await;
        customer::place(&clients, number, shop.outage_duration()).await
    };
    let orders = join_all((0..ORDERS).map(|number| place(number, random.u64(..BUSY_MILLIS))));
    let (orders, _) = tokio::join!(orders, faults);

    // The last paused worker continues its calls.
    sleep(Duration::from_millis(BUSY_MILLIS)).await;

    let rows = shop.rows.lock().clone();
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
    is_broken: Arc<AtomicBool>,
}

#[derive(Clone, Copy)]
enum Fault {
    Deployment,
    Crash,
    Pause,
    Errors,
    None,
}

impl Worker {
    async fn start(shop: &Shop, number: usize) -> Self {
        let (tier, store) = (TIERS[number % TIERS.len()], &shop.stores[number % TIERS.len()]);
        let label = format!("{tier}-{number}");
        let records = store.as_ref().map(|store| store.connect(&shop.cluster, &label));
        let (database, is_broken) = (ShopDatabase { records, rows: Arc::clone(&shop.rows) }, Arc::default());

        let mut app = shop.cluster.app(&label).identity(&format!("spiffe://shop/{tier}/{number}"));
        if let Some(store) = store {
            app = app.store(store);
        }
        let app = app.start(|settings| wire(settings, database, Arc::clone(&is_broken)));
        Self { number, app: app.await.expect("a seed is reachable"), is_broken }
    }

    async fn suffer_faults(mut self, shop: &Shop, mut random: Rng) {
        let tier = self.number % TIERS.len();
        sleep(Duration::from_millis(random.u64(..BUSY_MILLIS))).await;

        if let Some(Outage { duration, is_down, .. }) = shop.outage.filter(|outage| outage.tier == tier) {
            return self.suffer(shop, if is_down { Fault::Crash } else { Fault::Errors }, duration).await;
        }

        for _ in 0..if shop.outage.is_some() { 3 } else { 1 } {
            let fault = match random.u8(..8) {
                1 | 2 if shop.may_crash(tier) => Fault::Crash,
                3 | 4 if shop.may_crash(tier) => Fault::Pause,
                0..=4 => Fault::Deployment,
                5 => Fault::Errors,
                _ => Fault::None,
            };
            self.suffer(shop, fault, Duration::from_millis(random.u64(..FAULT_MILLIS_MAX))).await;
            sleep(shop.outage_duration().mul_f64(random.f64() / 3.0)).await;
        }
    }

    async fn suffer(&mut self, shop: &Shop, fault: Fault, duration: Duration) {
        let fault_ends = sleep(duration);
        match fault {
            Fault::Deployment | Fault::Crash => {
                if matches!(fault, Fault::Deployment) {
                    let _ = self.app.drain().await;
                }
                self.app.kill();
                fault_ends.await;
                *self = Self::start(shop, self.number + TIERS.len() * REPLICAS).await;
            }
            Fault::Pause => {
                self.app.pause();
                fault_ends.await;
                self.app.resume();
            }
            Fault::Errors => {
                self.is_broken.store(true, Relaxed);
                fault_ends.await;
                self.is_broken.store(false, Relaxed);
            }
            Fault::None => {}
        }
    }
}

/// The connection of one process to the records and the rows.
#[derive(Clone)]
pub(crate) struct ShopDatabase {
    pub(crate) records: Option<TestStore>,
    pub(crate) rows: Arc<Mutex<Vec<Row>>>,
}

impl Database for ShopDatabase {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        // Both writes are one transaction, because no other task can run between them.
        if let Some(records) = &self.records {
            records.commit(ctx, &row).await.map_err(ShopError::failed)?;
        }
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
                .violation(&vec![
                    Row { tier: "payment".into(), order: 1, charge: 1, cents: 1, step: 0 };
                    charges
                ])
                .unwrap()
                .can_finish
        };
        let status = |reason| CallError::from(Status::new(reason, Executed::Unknown, ""));

        assert!(can_finish(status(Reason::StoreUnavailable), 1));
        assert!(!can_finish(status(Reason::StoreUnavailable), 2));
        assert!(!can_finish(status(Reason::DedupWindowExceeded), 1));
        assert!(!can_finish(CallError::App(ShopError::Failed(String::new())), 1));
    }

    /// Returns whether order 1 is right. It has the sellers 1 and 2, and in some versions 0. A capture is its seller, step and hold.
    fn is_right(holds: &[u32], captures: &[(u32, u32, u32)]) -> bool {
        let row = |tier: &str, step, charge| Row { tier: tier.into(), order: 1, charge, cents: 5, step };

        let mut rows = TIERS.map(|tier| row(tier, 0, 1)).to_vec();
        rows.extend(holds.iter().map(|&hold| row("hold", hold, hold)));
        rows.extend(
            captures.iter().map(|&(seller, step, hold)| row(&format!("capture {seller}"), step, hold)),
        );
        Order::new(1, Ok(rows[0].clone())).violation(&rows).is_none()
    }

    #[test]
    fn each_seller_needs_one_capture_of_its_own_hold() {
        let captures = [(1, 11, 11), (2, 12, 12)];
        assert!(is_right(&[11, 12], &captures));
        assert!(is_right(&[10, 11, 12], &captures), "a version without seller 0 has finished the order");

        assert!(!is_right(&[11, 12], &[(1, 11, 11), (2, 12, 11)]), "one hold is captured twice");
        assert!(!is_right(&[11, 12], &[(1, 11, 12), (2, 12, 11)]), "the holds are swapped");
        assert!(!is_right(&[11, 12], &[(1, 11, 11), (2, 12, 12), (2, 12, 12)]), "a capture is repeated");
        assert!(!is_right(&[11, 12], &captures[..1]), "a seller is not paid");
        assert!(!is_right(&[11, 11, 12], &captures), "a hold is repeated");
        assert!(!is_right(&[9, 10, 11, 12], &captures), "a hold has no seller");
        assert!(!is_right(&[11], &captures), "a hold is missing");
    }
}
