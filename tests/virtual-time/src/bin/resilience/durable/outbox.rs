//! Many orders fail in each run, and an outbox from before `durable` retries each of them every 2 s. Healthy orders must not notice.

use std::time::Duration;

use rpcnet_cluster::ResilientClient;
use rpcnet_simulators::orders::{
    durable::{
        checkout::{PlacedOrder, place_once},
        history::{self, History, continuation_metric, new_orders_metric},
    },
    services::CHECKOUT,
};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{plan::MINUTE, shop::Shop};
use crate::{Metric, Report, Scenario, discard_logs, format_millis, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "durable-outbox",
    description: "durable orders fail in each run beside healthy ones, and an old outbox retries them",
    run: |seed| Box::pin(run(seed)),
};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const HEALTHY_INTERVAL: Duration = Duration::from_millis(50);

/// The time in which the failing orders arrive.
const ARRIVAL: Duration = MINUTE;
/// The time of the healthy orders. The last failing order reaches the longest delay in it.
const OBSERVATION: Duration = MINUTE.saturating_mul(3);

/// A healthy order with three sellers takes about 0.6 s.
const LATENCY_MAX: Duration = Duration::from_secs(1);

async fn run(seed: u64) -> Report {
    let _no_logs = discard_logs();
    // Each eleventh card is declined, so its order does not stay open.
    let failing: u32 = if sweep::is_complete() { 10_000 } else { 200 };
    let old_count = failing + failing / 10;

    let shop = Shop::new(seed, true);
    let (workers, clients) = shop.open().await;
    shop.fail_queries_below(old_count);

    let mut outbox = JoinSet::new();
    for number in 0..old_count {
        outbox.spawn(retry_until_result(clients.clone(), number, ARRIVAL * number / old_count));
    }
    let (healthy, latency) = place_healthy(&clients, old_count, OBSERVATION).await;
    let open_orders = shop.open_requests();
    let early_runs = count_early_runs(&shop.history(), old_count);

    // The kill hits running healthy orders, which must not wait behind the failing ones.
    let kill = async {
        sleep(RETRY_INTERVAL).await;
        workers[0].app.kill();
        shop.now()
    };
    let first_number = old_count + healthy.len() as u32;
    let ((interrupted, _), killed_at) =
        tokio::join!(place_healthy(&clients, first_number, RETRY_INTERVAL), kill);
    shop.start(CHECKOUT, workers[0].replica).await;
    sleep(history::CONTINUATION_MAX).await;
    let continuations = shop.history().continuations(workers[0].number, killed_at);

    shop.fail_queries_below(0);
    shop.wait_for_open_requests(10 * MINUTE).await;
    let (retried, calls): (Vec<_>, Vec<_>) = outbox.join_all().await.into_iter().unzip();

    let mut metrics = vec![
        Metric::with_goal(
            "open_orders",
            "orders that fail",
            open_orders,
            "all that are not declined",
            open_orders == failing as usize,
        ),
        Metric::informational("outbox_calls", "calls of the outbox", calls.iter().sum::<u32>()),
        Metric::with_goal(
            "early_runs",
            "runs before the end of their delay",
            early_runs,
            "0",
            early_runs == 0,
        ),
        new_orders_metric(&healthy),
        Metric::with_goal(
            "latency",
            "longest of these calls",
            format_millis(latency),
            "at most 1 s",
            latency <= LATENCY_MAX,
        ),
        continuation_metric(&continuations),
    ];
    let history = shop.history();
    let orders = retried.iter().chain(&healthy).chain(&interrupted);
    metrics.extend(history::metrics(&Vec::from_iter(orders.map(|order| history.judge(order)))));

    Report {
        setup: format!(
            "3 tiers of 2 apps; {failing} failing orders, and 20 healthy ones per second from the same clients; after 3 min, a checkout is killed, and then the fault is mended"
        ),
        reference: "none published",
        metrics,
    }
}

/// Sends an order every 2 s, or after its last call if that takes longer. Also returns the number of calls.
async fn retry_until_result(
    clients: Vec<ResilientClient>,
    number: u32,
    delay: Duration,
) -> (PlacedOrder, u32) {
    sleep(delay).await;
    let give_up_at = Instant::now() + 20 * MINUTE;
    let mut ticks = interval(RETRY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut calls = 0;
    loop {
        ticks.tick().await;
        calls += 1;

        let order = place_once(&clients, number, MINUTE).await;
        if order.has_succeeded() || Instant::now() > give_up_at {
            return (order, calls);
        }
    }
}

/// Places orders with the numbers from `first_number` on. Also returns the longest time of a call.
async fn place_healthy(
    clients: &[ResilientClient],
    first_number: u32,
    duration: Duration,
) -> (Vec<PlacedOrder>, Duration) {
    let mut calls = JoinSet::new();
    for index in 0..duration.div_duration_f64(HEALTHY_INTERVAL) as u32 {
        let (clients, started_at) = (clients.to_vec(), Instant::now());
        calls.spawn(async move {
            (place_once(&clients, first_number + index, MINUTE).await, started_at.elapsed())
        });
        sleep(HEALTHY_INTERVAL).await;
    }

    let (orders, times): (Vec<_>, Vec<_>) = calls.join_all().await.into_iter().unzip();
    (orders, times.into_iter().max().unwrap_or_default())
}

/// Counts the runs that have started before three quarters of their delay, which doubles from 1 s to 1 min.
fn count_early_runs(history: &History, orders: u32) -> usize {
    let early_runs = |order| {
        let starts = Vec::from_iter(history.runs(order));
        let delays =
            std::iter::successors(Some(Duration::from_secs(1)), |delay| Some(MINUTE.min(*delay * 2)));
        starts.windows(2).zip(delays).filter(|(pair, delay)| pair[1] - pair[0] < *delay * 3 / 4).count()
    };
    (0..orders).map(early_runs).sum()
}
