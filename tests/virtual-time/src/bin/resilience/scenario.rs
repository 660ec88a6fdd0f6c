//! A scenario, and its run in virtual time.

use std::{future::Future, pin::Pin};

use rpcnet_simulators::Report;
use tracing::dispatcher::{DefaultGuard, Dispatch, set_default};

/// A scenario by name.
#[derive(Debug)]
pub(crate) struct Scenario {
    /// The name on the command line.
    pub(crate) name: &'static str,
    /// A one-line description.
    pub(crate) description: &'static str,
    /// Runs the scenario.
    pub(crate) run: fn(seed: u64) -> ScenarioFuture,
}

/// A running scenario.
pub(crate) type ScenarioFuture = Pin<Box<dyn Future<Output = Report>>>;

/// Runs a scenario in virtual time on this thread.
///
/// The seed determines the load and the simulated handlers.
///
/// # Panics
///
/// Panics if it is called within a tokio runtime.
pub(crate) fn run_scenario(scenario: &Scenario, seed: u64) -> Report {
    in_virtual_time(seed, async { (scenario.run)(seed).await })
}

/// Discards the logs of this thread while the guard lives, unless `RUST_LOG` is set.
pub(crate) fn discard_logs() -> Option<DefaultGuard> {
    std::env::var_os("RUST_LOG").is_none().then(|| set_default(&Dispatch::none()))
}

pub(crate) fn in_virtual_time<T>(seed: u64, future: impl Future<Output = T>) -> T {
    // Code that does not take a seed uses the generator of this thread.
    fastrand::seed(seed);
    let request_ids = rpcnet::workspace::SeededRequestIds::new(seed);
    request_ids.use_on_this_thread();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("cannot create a tokio runtime").block_on(future)
}
