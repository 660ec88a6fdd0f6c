//! Shipping is down for longer than its window, while customers keep ordering. The workers then finish the backlog beside the new orders.

use std::time::Duration;

use rpcnet_simulators::orders::{
    durable::{
        checkout::place_once,
        history::{self, new_orders_metric},
    },
    services::SHIPPING,
};
use tokio::{task::JoinSet, time::sleep};

use super::{
    plan::{HOUR, MINUTE},
    shop::Shop,
};
use crate::{Metric, Report, Scenario, discard_logs, format_millis, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "durable-backlog",
    description: "durable orders pile up while shipping is down",
    run: |seed| Box::pin(run(seed)),
};

/// The time between two orders after the outage.
const NEW_ORDER_INTERVAL: Duration = Duration::from_millis(50);

/// The time after which the test stops waiting for the backlog.
const BACKLOG_TIME_MAX: Duration = MINUTE.saturating_mul(10);

async fn run(seed: u64) -> Report {
    let _no_logs = discard_logs();
    let (backlog, outage): (u32, _) = if sweep::is_complete() { (10_000, HOUR) } else { (300, 6 * MINUTE) };

    let shop = Shop::new(seed, true);
    let (workers, clients) = shop.open().await;
    let place = |number| {
        let clients = clients.clone();
        async move { place_once(&clients, number, MINUTE).await }
    };

    let shipping = Vec::from_iter(workers.iter().filter(|worker| worker.tier == SHIPPING));
    shipping.iter().for_each(|worker| worker.app.kill());

    // Each eleventh card is declined, so its order does not stay open.
    let old_count = backlog + backlog / 10;
    let mut old_orders = JoinSet::new();
    for number in 0..old_count {
        old_orders.spawn(place(number));
        sleep(outage / old_count).await;
    }
    let mut orders = old_orders.join_all().await;
    let open_orders = shop.open_requests();

    for worker in shipping {
        shop.start(SHIPPING, worker.replica).await;
    }
    let returned_at = shop.now();

    let mut new_orders = JoinSet::new();
    let mut numbers = old_count..;
    while shop.open_requests() > new_orders.len() && shop.now() < returned_at + BACKLOG_TIME_MAX {
        new_orders.spawn(place(numbers.next().expect("the range has no end")));
        sleep(NEW_ORDER_INTERVAL).await;
        orders.extend(std::iter::from_fn(|| new_orders.try_join_next()).flatten());
    }
    orders.extend(new_orders.join_all().await);
    shop.wait_for_open_requests(2 * MINUTE).await;

    let history = shop.history();
    let ends = (0..old_count).filter_map(|number| Some(history.entries(number).last()?.at));
    let backlog_time = ends.max().unwrap_or_default().saturating_sub(returned_at);

    let mut metrics = vec![
        Metric::with_goal(
            "open_orders",
            "open orders at the end of the outage",
            open_orders,
            "all that are not declined",
            open_orders == backlog as usize,
        ),
        Metric::informational(
            "backlog_time",
            "time until the last of them has finished",
            format_millis(backlog_time),
        ),
        new_orders_metric(&orders[old_count as usize..]),
    ];
    metrics.extend(history::metrics(&Vec::from_iter(orders.iter().map(|order| history.judge(order)))));
    Report {
        setup: format!(
            "3 tiers of 2 apps; {old_count} orders in an outage of {outage:?}, and then 20 per second; shipping serves about 250 per second"
        ),
        reference: "none published",
        metrics,
    }
}
