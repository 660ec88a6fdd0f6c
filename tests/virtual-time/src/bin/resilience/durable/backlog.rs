//! Many orders stay open, and healthy orders must not notice. First they fail in each run or wait for a provider that hangs. Then shipping
//! is down for longer than its window.

use std::{cell::Cell, time::Duration};

use futures_util::future::join_all;
use rpcnet_cluster::ResilientClient;
use rpcnet_simulators::orders::{
    CHECKOUT, Case, Event, History, Operator, Order, PlacedOrder, Release, SHIPPING, Version, place_once,
    verdict::{self, CONTINUATION_MAX, continuation_metric, new_orders_metric},
};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    plan::{HOUR, MINUTE, SHORT_WINDOW},
    shop::{Process, Shop},
};
use crate::{Metric, Report, Scenario, discard_logs, format_millis, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "durable-backlog",
    description: "healthy durable orders run beside many that fail, hang or wait for shipping",
    run: |seed| Box::pin(run(seed)),
};

const RELEASE: Release = Release { version: Version::Mended, has_bug: false };

/// The orders that wait for the provider.
const HANGING: u32 = 200;
/// The time in which those and the failing orders arrive.
const ARRIVAL: Duration = MINUTE;
/// The time of the healthy orders beside them. The last failing order reaches the longest delay in it.
const OBSERVATION: Duration = MINUTE.saturating_mul(3);

const OUTBOX_INTERVAL: Duration = Duration::from_secs(2);
const HEALTHY_INTERVAL: Duration = Duration::from_millis(50);

/// A healthy order takes about 0.2 s.
const LATENCY_MAX: Duration = Duration::from_secs(1);

/// The time after which the test stops waiting for a backlog.
const BACKLOG_TIME_MAX: Duration = MINUTE.saturating_mul(10);

struct Test {
    shop: Shop,
    workers: Vec<Process>,
    clients: Vec<ResilientClient>,
    next_number: Cell<u32>,
    /// The orders that have stalled.
    old_orders: Vec<PlacedOrder>,
    new_orders: Vec<PlacedOrder>,
}

async fn run(seed: u64) -> Report {
    let _no_logs = discard_logs();
    let (failing, waiting, outage) =
        if sweep::is_complete() { (10_000, 10_000, HOUR) } else { (200, 300, 6 * MINUTE) };

    let shop = Shop::new(seed, true, SHORT_WINDOW);
    let (workers, clients) = shop.open(|| RELEASE).await;
    let mut operator = Operator::new(&clients[0]);
    let mut test = Test {
        shop,
        workers,
        clients,
        next_number: Cell::new(0),
        old_orders: Vec::new(),
        new_orders: Vec::new(),
    };

    let mut metrics = test.run_beside_failing_orders(failing).await;
    metrics.extend(test.pile_up_orders(waiting, outage).await);
    metrics.push(new_orders_metric(&test.new_orders));

    let orders = [test.old_orders, test.new_orders].concat();
    operator.settle(RELEASE.version, &orders, async || test.shop.history()).await;
    let refused = operator.refused.len();
    metrics.push(Metric::with_goal("operator", "orders that need an operator", refused, "0", refused == 0));

    let history = test.shop.history();
    let verdicts = orders.iter().map(|order| verdict::judge(order, &history, &operator));
    metrics.extend(verdict::metrics(&Vec::from_iter(verdicts)));

    Report {
        setup: format!(
            "3 tiers of 2 apps; 20 healthy orders per second beside {failing} that fail and that an outbox retries, and {HANGING} that hang; then {waiting} wait for shipping for {outage:?}"
        ),
        reference: "none published",
        metrics,
    }
}

impl Test {
    async fn run_beside_failing_orders(&mut self, count: u32) -> Vec<Metric> {
        let stalls_until = self.shop.now() + OBSERVATION + 2 * CONTINUATION_MAX;
        let stalled = |case| Order { stalls_until, ..self.next_order(case) };
        let failing = Vec::from_iter((0..count).map(|_| stalled(Case::Plain)));

        let mut outbox = JoinSet::new();
        for (index, order) in (0..).zip(&failing) {
            outbox.spawn(retry_until_result(self.clients.clone(), *order, ARRIVAL * index / count));
        }

        // Each second, a healthy order fails once. Its next run must not wait behind the others.
        let failing_once =
            || Order { stalls_until: self.shop.now() + LATENCY_MAX / 2, ..self.next_order(Case::Plain) };
        let ((healthy, latency), (hanging, _), (failed_once, _)) = tokio::join!(
            self.place_healthy(OBSERVATION),
            self.place_each(HANGING, ARRIVAL, || stalled(Case::HangingProvider)),
            self.place_each(OBSERVATION.as_secs() as u32, OBSERVATION, failing_once),
        );
        let open_orders = self.shop.open_requests();
        let early_runs = count_early_runs(&self.shop.history(), &failing);

        // The kill hits running healthy orders, which must not wait either.
        let killed = &self.workers[0];
        let kill = async {
            sleep(OUTBOX_INTERVAL).await;
            killed.app.kill();
            self.shop.now()
        };
        let ((interrupted, _), killed_at) = tokio::join!(self.place_healthy(OUTBOX_INTERVAL), kill);
        self.shop.start(CHECKOUT, killed.replica, RELEASE).await;

        let retried = outbox.join_all().await;
        self.wait_for_backlog().await;
        let history = self.shop.history();
        let ends = failed_once.iter().map(|placed| end_of(&history, placed) - placed.order.placed_at);
        let second_run = ends.max().unwrap_or_default();
        let continuations = history.continuations(killed.number, killed_at);

        self.new_orders.extend(healthy);
        self.old_orders.extend([retried, hanging, failed_once, interrupted].concat());
        vec![
            Metric::with_goal(
                "failing_orders",
                "open orders that fail or hang",
                open_orders,
                "all of them",
                open_orders >= (count + HANGING) as usize,
            ),
            Metric::with_goal(
                "early_runs",
                "runs before the end of their delay",
                early_runs,
                "0",
                early_runs == 0,
            ),
            Metric::with_goal(
                "latency",
                "longest call of a healthy order beside them",
                format_millis(latency),
                "at most 1 s",
                latency <= LATENCY_MAX,
            ),
            Metric::with_goal(
                "second_run",
                "longest time of an order that fails once",
                format_millis(second_run),
                "at most 15 s",
                second_run <= CONTINUATION_MAX,
            ),
            continuation_metric(&continuations),
        ]
    }

    async fn pile_up_orders(&mut self, count: u32, outage: Duration) -> Vec<Metric> {
        let shipping = Vec::from_iter(self.workers.iter().filter(|worker| worker.tier == SHIPPING));
        shipping.iter().for_each(|worker| worker.app.kill());

        let (waiting, _) = self.place_each(count, outage, || self.next_order(Case::Plain)).await;
        let open_orders = self.shop.open_requests();

        join_all(shipping.iter().map(|worker| self.shop.start(SHIPPING, worker.replica, RELEASE))).await;
        let returned_at = self.shop.now();

        // Each waiting order has its next run in this time.
        let (healthy, _) = self.place_healthy(MINUTE).await;
        self.wait_for_backlog().await;
        let history = self.shop.history();
        let last_end = waiting.iter().map(|placed| end_of(&history, placed)).max().unwrap_or_default();

        self.new_orders.extend(healthy);
        self.old_orders.extend(waiting);
        vec![
            Metric::with_goal(
                "open_orders",
                "open orders at the end of the outage of shipping",
                open_orders,
                "all of them",
                open_orders == count as usize,
            ),
            Metric::informational(
                "backlog_time",
                "time until the last of them has finished",
                format_millis(last_end.saturating_sub(returned_at)),
            ),
        ]
    }

    /// Returns an order whose card is accepted.
    fn next_order(&self, case: Case) -> Order {
        let order = Order::new(self.next_number.replace(self.next_number.get() + 1), case, self.shop.now());
        if order.is_declined() { self.next_order(case) } else { order }
    }

    async fn place_healthy(&self, duration: Duration) -> (Vec<PlacedOrder>, Duration) {
        let count = duration.div_duration_f64(HEALTHY_INTERVAL) as u32;
        self.place_each(count, duration, || self.next_order(Case::Plain)).await
    }

    /// Spreads `count` orders over `duration`. Also returns the longest time of a call.
    async fn place_each(
        &self,
        count: u32,
        duration: Duration,
        next_order: impl Fn() -> Order,
    ) -> (Vec<PlacedOrder>, Duration) {
        let mut calls = JoinSet::new();
        for _ in 0..count {
            let (clients, order, started_at) = (self.clients.clone(), next_order(), Instant::now());
            calls.spawn(async move { (place_once(&clients, order, MINUTE).await, started_at.elapsed()) });
            sleep(duration / count).await;
        }

        let (orders, times): (Vec<_>, Vec<_>) = calls.join_all().await.into_iter().unzip();
        (orders, times.into_iter().max().unwrap_or_default())
    }

    async fn wait_for_backlog(&self) {
        let wait = async {
            while self.shop.open_requests() > 0 {
                sleep(LATENCY_MAX).await;
            }
        };
        // The verdicts report the orders that are left.
        let _ = timeout(BACKLOG_TIME_MAX, wait).await;
    }
}

/// Sends an order every 2 s, or after its last call if that takes longer, as an outbox from before `durable` does.
async fn retry_until_result(clients: Vec<ResilientClient>, order: Order, delay: Duration) -> PlacedOrder {
    sleep(delay).await;
    let mut ticks = interval(OUTBOX_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let started_at = ticks.tick().await;

    loop {
        let placed = place_once(&clients, order, MINUTE).await;
        if placed.has_result() || ticks.tick().await > started_at + 2 * BACKLOG_TIME_MAX {
            return placed;
        }
    }
}

fn end_of(history: &History, placed: &PlacedOrder) -> Duration {
    history.entries(placed.order.number).last().map_or(placed.order.placed_at, |entry| entry.at)
}

/// Counts the runs that have started before three quarters of their delay, which doubles from 1 s to 1 min.
fn count_early_runs(history: &History, orders: &[Order]) -> usize {
    let early_runs = |order: &Order| {
        let starts = Vec::from_iter(history.times(order.number, Event::RunStarted));
        let delays =
            std::iter::successors(Some(Duration::from_secs(1)), |delay| Some(MINUTE.min(*delay * 2)));
        starts.windows(2).zip(delays).filter(|(pair, delay)| pair[1] - pair[0] < *delay * 3 / 4).count()
    };
    orders.iter().map(early_runs).sum()
}
