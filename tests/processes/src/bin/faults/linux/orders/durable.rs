//! The shop with a durable checkout, through kills, a bug, a restart and a switchover of PostgreSQL, and an outage of shipping. No
//! customer sends an order twice.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet_cluster::ResilientClient;
use rpcnet_postgres::test_server::TestPostgres;
use rpcnet_simulators::{
    Metric, Report, format_millis,
    orders::{
        durable::{
            checkout::{PlacedOrder, place_once},
            events::Entry,
            history::{self, History, continuation_metric, new_orders_metric},
        },
        services::{CHECKOUT, PAYMENT, SHIPPING, TIERS},
    },
};
use rpcnet_tests::process::{ChildProcess, Signal};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{
    OPEN_ORDERS_VARIABLE, ProcessScenario,
    shop::{REPLICAS, Shop},
    worker::now,
};

pub(crate) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "durable-orders",
    description: "the workers finish durable orders through kills, a bug, a restart and a switchover of PostgreSQL, and an outage",
    run: |_| Box::pin(async { run().await.map_err(|error| error.to_string()) }),
};

const SECOND: Duration = Duration::from_secs(1);

/// The orders that are open at the end of the outage of shipping, unless `RPCNET_OPEN_ORDERS` sets their number.
const BACKLOG_DEFAULT: u32 = 200;

/// The time between two orders. Each order takes 0.2 to 0.6 s, so a kill interrupts some.
const ORDER_INTERVAL: Duration = Duration::from_millis(50);
/// The same during the outage of shipping.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(15);

/// The time after which the test stops waiting if the number of open orders has not moved towards its goal. It exceeds the longest
/// delay between two runs.
const STALL_MAX: Duration = Duration::from_secs(90);

const PROCESSES_MAX: usize = 10;
const LOG: &str = "checkout.log";

struct Worker {
    process: ChildProcess,
    number: u32,
}

struct Test {
    workers: [Vec<Worker>; TIERS.len()],
    draining: Vec<Worker>,
    shop: Shop,
    /// Its methods block only the thread of the script, because the load has its own task.
    postgres: TestPostgres,
    next_order: Arc<AtomicU32>,
}

async fn run() -> rpcnet::Result<Report> {
    let backlog = std::env::var(OPEN_ORDERS_VARIABLE).map_or(Ok(BACKLOG_DEFAULT), |text| text.parse())?;
    let mut test = Test::start().await?;

    let load = test.start_load(ORDER_INTERVAL);
    let kills = test.kill_each_checkout().await?;
    test.deploy_bug_and_disturb_database().await?;
    let mut orders = load.stop().await;

    let load = test.start_load(BACKLOG_INTERVAL);
    let (open_orders, outage) = test.pile_up_orders(backlog).await;
    orders.extend(load.stop().await);

    test.start_tier(SHIPPING).await?;
    let (returned_at, old_orders) = (Instant::now(), test.postgres.sql("SELECT now()"));
    let load = test.start_load(ORDER_INTERVAL);
    test.wait_until_finished(&format!("opened_at < '{old_orders}'")).await;
    let backlog_time = returned_at.elapsed();

    let new_orders = load.stop().await;
    let left_open = test.wait_until_finished("true").await;
    let history = test.read_history().await?;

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
        Metric::with_goal("left_open", "open requests at the end", left_open, "0", left_open == 0),
    ];
    let verdicts = orders.iter().chain(&new_orders).map(|order| history.judge(order));
    metrics.extend(history::metrics(&Vec::from_iter(verdicts)));

    Ok(Report {
        setup: format!(
            "3 tiers of {REPLICAS} processes with their own certificates; PostgreSQL with `fsync`; 20 orders per second; a backlog of {backlog}"
        ),
        reference: "none published",
        metrics,
    })
}

impl Test {
    async fn start() -> rpcnet::Result<Self> {
        let postgres = TestPostgres::spawn_with(&["max_connections=200", "fsync=on"]);
        let shop = Shop::open(&postgres, PROCESSES_MAX, false).await?;

        let mut test = Self {
            workers: Default::default(),
            draining: Vec::new(),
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
            self.start_worker(tier, false).await?;
        }
        Ok(())
    }

    /// Each process of checkout has a new version, with other steps.
    async fn start_worker(&mut self, tier: usize, has_bug: bool) -> rpcnet::Result<()> {
        let (mut command, number) = self.shop.next_worker(tier)?;
        command.arg("--lossless");
        if tier == CHECKOUT {
            command.arg("--log").arg(self.shop.path(LOG)).args(["--number", &number.to_string()]);
            command.args(has_bug.then_some("--has-bug"));
        }

        let process = ChildProcess::spawn(command, "serving").await?;
        self.workers[tier].push(Worker { process, number: number as u32 });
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

    /// The bug keeps orders open during the restart. They continue, beside new ones, during the switchover.
    async fn deploy_bug_and_disturb_database(&mut self) -> rpcnet::Result<()> {
        for tier in [PAYMENT, SHIPPING] {
            self.kill(tier);
            self.start_tier(tier).await?;
        }
        self.deploy_checkout(true).await?;
        sleep(SECOND).await;

        self.postgres.crash();
        sleep(2 * SECOND).await;
        self.postgres.start_again();
        sleep(3 * SECOND).await;

        self.deploy_checkout(false).await?;
        let former_primary = self.postgres.switch_over();
        sleep(SECOND).await;
        drop(former_primary);

        sleep(3 * SECOND).await;
        Ok(())
    }

    async fn deploy_checkout(&mut self, has_bug: bool) -> rpcnet::Result<()> {
        for _ in 0..REPLICAS {
            self.start_worker(CHECKOUT, has_bug).await?;

            let worker = self.workers[CHECKOUT].remove(0);
            worker.process.send_signal(Signal::TERM);
            self.draining.push(worker);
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

    async fn read_history(&self) -> rpcnet::Result<History> {
        let log = std::fs::read_to_string(self.shop.path(LOG))?;
        let entries = log.lines().map(serde_json::from_str::<Entry>).collect::<Result<Vec<_>, _>>()?;
        Ok(History::new(self.shop.read_rows().await?, entries))
    }

    fn start_load(&self, interval: Duration) -> Load {
        let (stop, stopped) = oneshot::channel();
        let task =
            tokio::spawn(place_orders(self.shop.clients(), Arc::clone(&self.next_order), interval, stopped));
        Load { stop, task }
    }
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

/// Customers that place orders at a fixed rate.
struct Load {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Vec<PlacedOrder>>,
}

impl Load {
    /// Stops the load, and waits for its calls.
    async fn stop(self) -> Vec<PlacedOrder> {
        drop(self.stop);
        self.task.await.expect("the load does not panic")
    }
}

async fn place_orders(
    clients: Vec<ResilientClient>,
    next_order: Arc<AtomicU32>,
    interval: Duration,
    mut stopped: oneshot::Receiver<()>,
) -> Vec<PlacedOrder> {
    let mut calls = JoinSet::new();
    while timeout(interval, &mut stopped).await.is_err() {
        let (clients, number) = (clients.clone(), next_order.fetch_add(1, Relaxed));
        calls.spawn(async move { place_once(&clients, number, Duration::MAX).await });
    }
    calls.join_all().await
}
