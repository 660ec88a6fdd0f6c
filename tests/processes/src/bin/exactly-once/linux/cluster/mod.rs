//! A cluster whose workers join, drain, restart and are killed, while two clients repeat each other's requests.

mod callers;
mod long_calls;
mod workers;

use std::{collections::BTreeMap, path::Path};

use fastrand::Rng;
use tokio::task::JoinSet;

use self::{callers::ClusterCaller, workers::ClusterWorkers};
use super::results::CallerResults;
use crate::linux::store::StoreKind;

const CONCURRENT_CALLERS: u64 = 8;

/// Changes the workers `events` times while two clients use them.
pub(super) async fn run(
    kind: StoreKind,
    folder: &Path,
    events: u64,
    seed: u64,
    results: &CallerResults,
) -> Result<(), String> {
    let mut workers = ClusterWorkers::start(kind, folder).await?;
    let caller = ClusterCaller::new(kind, workers.registries(), results);
    let mut callers = JoinSet::new();
    for number in 0..CONCURRENT_CALLERS {
        callers.spawn(caller.clone().call_until_stopped(Rng::with_seed(seed << 8 | number)));
    }
    let mut rng = Rng::with_seed(seed ^ 0x5eed);
    let mut counts = BTreeMap::<_, u64>::new();
    for number in 1..=events {
        *counts.entry(workers.inject_event(number, &mut rng, results).await?).or_default() += 1;
    }
    println!("events: {counts:?}");

    results.stop();
    while callers.join_next().await.is_some() {}
    workers.log_executions()
}
