//! The shop of the simulator with a certificate per process, through kills, deployments and rollbacks, a restart and a switchover of
//! PostgreSQL, and an outage of shipping. Customers place or start orders and ask for their status, and an operator cancels some. No
//! customer sends an order twice.

mod shop;
pub(super) mod worker;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use fastrand::Rng;
use rpcnet_cluster::ResilientClient;
use rpcnet_postgres::test_server::TestPostgres;
use rpcnet_simulators::{
    Metric, Report, format_millis,
    orders::{
        CHECKOUT, Case, Operator, Order, PAYMENT, PlacedOrder, Release, SHIPPING, TIERS, Version, ask_last,
        place_once, place_or_start,
        verdict::{self, continuation_metric, new_orders_metric},
    },
};
use rpcnet_tests::process::Signal;
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use self::{
    shop::{REPLICAS, Shop, Worker},
    worker::now,
};
use super::ProcessScenario;

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "durable-orders",
    description: "the workers finish or undo durable orders through kills, deployments and rollbacks, a restart and a switchover of PostgreSQL, and an outage",
    run: |seed| Box::pin(async move { run(seed).await.map_err(|error| error.to_string()) }),
};

const SECOND: Duration = Duration::from_secs(1);

/// The orders that are open at the end of the outage of shipping, unless `RPCNET_OPEN_ORDERS` sets their number.
const BACKLOG_DEFAULT: u32 = 200;

/// The time between two orders. Each order takes 0.2 to 0.6 s, so a kill interrupts some.
const ORDER_INTERVAL: Duration = Duration::from_millis(50);
/// The same during the outage of shipping.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(15);

/// The time between two cancels.
const CANCEL_INTERVAL: Duration = Duration::from_millis(250);

/// The longest pause before a query, and its longest wait.
const QUERY_TIME_MAX: Duration = Duration::from_secs(3);

/// The time after which the test stops waiting if the number of open orders has not moved towards its goal. It exceeds the longest
/// delay between two runs.
const STALL_MAX: Duration = Duration::from_secs(90);

struct Test {
    workers: [Vec<Worker>; TIERS.len()],
    /// The code with which the next worker starts.
    release: Release,
    shop: Shop,
    /// Its methods block only the thread of the script, because the load has its own task.
    postgres: TestPostgres,
    next_order: Arc<AtomicU32>,
}

async fn run(seed: u64) -> rpcnet::Result<Report> {
    let backlog = std::env::var("RPCNET_OPEN_ORDERS").map_or(Ok(BACKLOG_DEFAULT), |text| text.parse())?;
    let mut test = Test::start().await?;

    let mut operator = Operator::new(&test.shop.clients()[0]);
    operator.overrides = true;
    operator.retries = true;

    let mut random = Rng::with_seed(seed);
    let load = test.start_load(ORDER_INTERVAL, Some(random.fork()), plain_order);
    let kills = test.kill_each_checkout().await?;
    let mut orders = load.stop().await;

    let cancels = start_cancels(operator, random.fork());
    let load = test.start_load(ORDER_INTERVAL, Some(random.fork()), move |number| {
        Order::draw(number, Case::ALL[random.usize(..Case::ALL.len())], now(), &mut random)
    });
    test.deploy_and_disturb_database().await?;
    let (drawn_orders, mut operator) = tokio::join!(load.stop(), cancels.stop());
    orders.extend(drawn_orders);

    for version in [Version::WithoutUndo, Version::New, Version::Mended] {
        test.deploy_checkout(Release { version, has_bug: false }).await?;
        let history = async || test.shop.read_history().await.expect("PostgreSQL runs");
        operator.settle(version, &orders, history).await;
    }
    ask_last(&test.shop.clients(), &mut orders).await;
    operator.review_cancels().await?;
    let followed_orders = orders.len();

    // Only a service without `rerun` may refuse a step after its crash.
    let is_refused =
        |order: &Order| operator.refused.contains(&order.number) && order.case != Case::WithoutRerun;
    let refused = orders.iter().filter(|placed| is_refused(&placed.order)).count();

    let load = test.start_load(BACKLOG_INTERVAL, None, plain_order);
    let (open_orders, outage) = test.pile_up_orders(backlog).await;
    orders.extend(load.stop().await);

    test.start_tier(SHIPPING).await?;
    let (returned_at, old_orders) = (Instant::now(), test.postgres.sql("SELECT now()"));
    let load = test.start_load(ORDER_INTERVAL, None, plain_order);
    test.wait_until_finished(&format!("opened_at < '{old_orders}'")).await;
    let backlog_time = returned_at.elapsed();

    let new_orders = load.stop().await;
    let left_open = test.wait_until_finished("true").await;
    let history = test.shop.read_history().await?;

    let continuations = kills.iter().flat_map(|&(process, time)| history.continuations(process, time));
    let mut metrics = vec![
        continuation_metric(&Vec::from_iter(continuations)),
        Metric::informational("outage", "outage of shipping", format_millis(outage)),
        Metric::with_goal(
            "open_orders",
            "open orders at its end",
            open_orders,
            "the backlog",
            open_orders >= backlog,
        ),
        Metric::informational(
            "backlog_time",
            "time until the last of them has finished",
            format_millis(backlog_time),
        ),
        new_orders_metric(&new_orders),
        Metric::with_goal("operator", "refused steps of methods with `rerun`", refused, "0", refused == 0),
        Metric::with_goal("left_open", "open requests at the end", left_open, "0", left_open == 0),
    ];
    let verdicts = orders.iter().chain(&new_orders).map(|order| verdict::judge(order, &history, &operator));
    let verdicts = Vec::from_iter(verdicts);
    metrics.extend(verdict::metrics(&verdicts));
    metrics.extend(verdict::coverage_metrics(&verdicts[..followed_orders]));

    Ok(Report {
        setup: format!(
            "3 tiers of {REPLICAS} processes with their own certificates; PostgreSQL with `fsync`; 20 orders per second; a backlog of {backlog}"
        ),
        reference: "none published",
        metrics,
    })
}

fn plain_order(number: u32) -> Order {
    Order::new(number, Case::Plain, now())
}

impl Test {
    async fn start() -> rpcnet::Result<Self> {
        let postgres = TestPostgres::spawn_with(&["max_connections=200", "fsync=on"]);
        let shop = Shop::open(&postgres).await?;

        let mut test = Self {
            workers: Default::default(),
            release: Release { version: Version::Old, has_bug: false },
            shop,
            postgres,
            next_order: Arc::default(),
        };
        for tier in [PAYMENT, SHIPPING, CHECKOUT] {
            test.start_tier(tier).await?;
        }
        Ok(test)
    }

    async fn start_tier(&mut self, tier: usize) -> rpcnet::Result<()> {
        while self.workers[tier].len() < REPLICAS {
            self.workers[tier].push(self.shop.start_worker(tier, self.release).await?);
        }
        Ok(())
    }

    /// Kills the oldest worker of a tier, and returns its number.
    fn kill(&mut self, tier: usize) -> u32 {
        let worker = self.workers[tier].remove(0);
        worker.process.send_signal(Signal::KILL);
        worker.number
    }

    /// Returns the number of each killed process, and the time of its kill. No other fault delays their orders.
    async fn kill_each_checkout(&mut self) -> rpcnet::Result<Vec<(u32, Duration)>> {
        let mut kills = Vec::new();
        for _ in 0..REPLICAS {
            sleep(2 * SECOND).await;
            let time = now();
            kills.push((self.kill(CHECKOUT), time));
            self.start_tier(CHECKOUT).await?;
            sleep(3 * SECOND).await;
        }
        Ok(kills)
    }

    /// The bug of the new version keeps orders open during the restart. After the rollback to code without the undo, they continue during
    /// the switchover.
    async fn deploy_and_disturb_database(&mut self) -> rpcnet::Result<()> {
        sleep(2 * SECOND).await;
        for tier in [PAYMENT, SHIPPING] {
            self.kill(tier);
            self.start_tier(tier).await?;
        }
        self.deploy_checkout(Release { version: Version::New, has_bug: true }).await?;
        sleep(SECOND).await;

        self.postgres.crash();
        sleep(2 * SECOND).await;
        self.postgres.start_again();
        sleep(3 * SECOND).await;

        self.deploy_checkout(Release { version: Version::WithoutUndo, has_bug: false }).await?;
        let former_primary = self.postgres.switch_over();
        sleep(SECOND).await;
        drop(former_primary);

        sleep(3 * SECOND).await;
        Ok(())
    }

    /// Replaces one worker after the other, unless they have this release.
    async fn deploy_checkout(&mut self, release: Release) -> rpcnet::Result<()> {
        if std::mem::replace(&mut self.release, release) == release {
            return Ok(());
        }

        for _ in 0..REPLICAS {
            let mut earlier = self.workers[CHECKOUT].remove(0);
            self.start_tier(CHECKOUT).await?;
            earlier.process.send_signal(Signal::TERM);

            // A provider that hangs can keep the drain waiting. The drop then kills the process, as an orchestrator does.
            let _ = timeout(2 * SECOND, earlier.process.wait()).await;
        }
        Ok(())
    }

    /// Kills shipping, and waits until `backlog` orders are open. Returns their number, and the time that this has taken.
    async fn pile_up_orders(&mut self, backlog: u32) -> (u32, Duration) {
        let killed_at = Instant::now();
        for _ in 0..REPLICAS {
            self.kill(SHIPPING);
        }

        // Only these orders have passed their charge, so a declined card cannot end them.
        let count = || self.count_open("step = 'ship'");
        wait_for_zero(|| backlog.saturating_sub(count())).await;
        (count(), killed_at.elapsed())
    }

    /// Waits until no open order meets the SQL condition. Returns the number of those that are left.
    async fn wait_until_finished(&self, condition: &str) -> u32 {
        wait_for_zero(|| self.count_open(condition)).await
    }

    fn count_open(&self, condition: &str) -> u32 {
        let count =
            self.postgres.sql(&format!("SELECT count(*) FROM rpcnet.open_requests WHERE {condition}"));
        count.parse().expect("a count is a number")
    }

    /// Places one order per `interval`, which `order` creates from its number. With `random`, the customers also use `start` and `status`.
    fn start_load(
        &self,
        interval: Duration,
        mut random: Option<Rng>,
        mut order: impl FnMut(u32) -> Order + Send + 'static,
    ) -> Task<Vec<PlacedOrder>> {
        let (clients, next_order) = (self.shop.clients(), Arc::clone(&self.next_order));
        let (stop, mut stopped) = watch::channel(());

        let handle = tokio::spawn(async move {
            let mut calls = JoinSet::new();
            while timeout(interval, stopped.changed()).await.is_err() {
                let order = order(next_order.fetch_add(1, Relaxed));
                calls.spawn(send(clients.clone(), order, random.as_mut().map(Rng::fork), stopped.clone()));
            }
            calls.join_all().await
        });
        Task { stop, handle }
    }
}

/// Sends an order. With `random`, it also follows the order until the load stops.
async fn send(
    clients: Vec<ResilientClient>,
    order: Order,
    random: Option<Rng>,
    mut stopped: watch::Receiver<()>,
) -> PlacedOrder {
    let Some(mut random) = random else { return place_once(&clients, order, Duration::MAX).await };

    let mut placed = place_or_start(&clients, order, Duration::MAX, &mut random).await;
    tokio::select! {
        () = placed.follow(&clients, QUERY_TIME_MAX, &mut random) => {}
        _ = stopped.changed() => {}
    }
    placed
}

fn start_cancels(mut operator: Operator, mut random: Rng) -> Task<Operator> {
    let (stop, mut stopped) = watch::channel(());

    let handle = tokio::spawn(async move {
        while timeout(CANCEL_INTERVAL, stopped.changed()).await.is_err() {
            operator.cancel_any(&mut random).await;
        }
        operator
    });
    Task { stop, handle }
}

/// Reads a number twice per second, until it is 0 or has stopped falling. Returns its last value.
async fn wait_for_zero(read: impl Fn() -> u32) -> u32 {
    let (mut least, mut fell_at) = (u32::MAX, Instant::now());
    loop {
        let value = read();
        if value < least {
            (least, fell_at) = (value, Instant::now());
        }
        if value == 0 || fell_at.elapsed() > STALL_MAX {
            return value;
        }
        sleep(SECOND / 2).await;
    }
}

/// The customers or the operator, which make calls at a fixed rate.
struct Task<T> {
    stop: watch::Sender<()>,
    handle: JoinHandle<T>,
}

impl<T> Task<T> {
    /// Stops the task, and waits for its calls.
    async fn stop(self) -> T {
        drop(self.stop);
        self.handle.await.expect("the task does not panic")
    }
}
