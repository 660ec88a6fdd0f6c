//! The simulated scenarios, one per file.

mod black_hole;
mod broken_worker;
mod business_errors;
mod fast_failer;
mod hedging;
mod kill;
mod metastable;
mod overload;
mod restart;
mod rolling;
mod slow_worker;
mod subset_failure;
mod uneven_workers;

use std::time::Duration;

use rpcnet_cluster::LoadBalancing;

use super::{HandlerBehavior, Scenario, SimulatedHandler, durable, exactly_once, load, no_harm};

/// All scenarios, sorted by name.
pub(crate) const SCENARIOS: &[Scenario] = &[
    black_hole::SCENARIO,
    broken_worker::SCENARIO,
    business_errors::SCENARIO,
    durable::BACKLOG,
    durable::ORDERS,
    exactly_once::SCENARIO,
    fast_failer::SCENARIO,
    hedging::SCENARIO,
    kill::SCENARIO,
    load::SCENARIO,
    metastable::SCENARIO,
    no_harm::SCENARIO,
    overload::SCENARIO,
    restart::SCENARIO,
    rolling::SCENARIO,
    slow_worker::SCENARIO,
    subset_failure::SCENARIO,
    uneven_workers::SCENARIO,
];

/// The load-balancing strategies that are compared, with the names of their metrics.
const STRATEGIES: [(&str, LoadBalancing); 4] = [
    ("round_robin", LoadBalancing::RoundRobin),
    ("random", LoadBalancing::Random),
    ("least_connections", LoadBalancing::LeastConnections),
    ("peak_ewma", LoadBalancing::PeakEwma),
];

/// Creates handlers that respond after `mean_ms` ± `spread_ms`, without a concurrency limit.
fn uniform_workers(count: u64, mean_ms: u64, spread_ms: u64, seed: u64) -> Vec<SimulatedHandler> {
    let (mean, spread) = (Duration::from_millis(mean_ms), Duration::from_millis(spread_ms));
    let behavior = HandlerBehavior::Responds { mean, spread };
    (0..count).map(|number| SimulatedHandler::new(behavior, 0, seed * 1000 + number)).collect()
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn format_percent(share: f64) -> String {
    format!("{:.3} %", share * 100.0)
}
