//! Runs a plan in a test cluster.

use std::{sync::Arc, time::Duration};

use rpcnet_app::testkit::TestCluster;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{caller::run_process, history::History, plan::Plan, run::Run, worker::run_worker};
use crate::in_virtual_time;

/// The time in which the first apps start and find each other.
const START_TIME: Duration = Duration::from_secs(2);

/// Runs the plan until all its calls have ended.
pub(super) fn run_plan(seed: u64, plan: Plan) -> History {
    // Otherwise each app would print its logs.
    let is_quiet = std::env::var_os("RUST_LOG").is_none();
    let _no_logs = is_quiet.then(|| tracing::dispatcher::set_default(&tracing::Dispatch::none()));

    in_virtual_time(seed, async {
        let cluster = TestCluster::new(seed);
        cluster.network().set_latency(plan.latency);
        let run = Arc::new(Run::new(Instant::now() + START_TIME + plan.idle_time, plan));

        for worker in 0..run.plan.workers.len() {
            tokio::spawn(run_worker(cluster.clone(), Arc::clone(&run), worker));
        }
        let mut processes = JoinSet::new();
        for process in 0..run.plan.processes.len() {
            processes.spawn(run_process(cluster.clone(), Arc::clone(&run), process));
        }
        processes.join_all().await;

        // An attempt that is still in the network can start an execution.
        sleep(Duration::from_millis(100)).await;
        std::mem::take(&mut *run.history.lock())
    })
}
