//! Measures calls under failure in a cluster with an in-memory network and virtual time.
//!
//! The nodes run the real agents, servers and clients. Only the network, the clock and the duration of the handlers are
//! simulated. A scenario starts a [`LoadTestCluster`], sends calls with a [`LoadGenerator`] while a fault occurs, and compares
//! the measurements with goals. The module `processes` has some of the scenarios with real processes.

pub mod carts;
mod cluster;
mod handler;
mod load;
mod load_generator;
pub mod no_harm;
pub mod orders;
#[cfg(target_os = "linux")]
pub mod processes;
mod report;
mod samples;
mod scenarios;
mod shop;
mod sweep;

use std::{future::Future, pin::Pin, time::Duration};

pub use cluster::{LoadTestCluster, ServerLimits, WorkerNode};
pub use handler::{HandlerBehavior, SimulatedHandler};
pub use load_generator::LoadGenerator;
pub use report::{Metric, Report};
pub use samples::{CallSample, CallSamples};
pub use scenarios::SCENARIOS;

/// A scenario by name.
#[derive(Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub description: &'static str,
    /// Runs the scenario.
    pub run: fn(seed: u64) -> ScenarioFuture,
}

/// A running scenario.
pub type ScenarioFuture = Pin<Box<dyn Future<Output = Report>>>;

/// Runs a scenario in virtual time on this thread.
///
/// The seed determines the load and the simulated handlers.
///
/// # Panics
///
/// Panics if it is called within a tokio runtime.
pub fn run_scenario(scenario: &Scenario, seed: u64) -> Report {
    in_virtual_time(seed, async { (scenario.run)(seed).await })
}

fn in_virtual_time<T>(seed: u64, future: impl Future<Output = T>) -> T {
    // Code that does not take a seed uses the generator of this thread.
    fastrand::seed(seed);
    let request_ids = rpcnet::private::SeededRequestIds::new(seed);
    request_ids.use_on_this_thread();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("cannot create a tokio runtime").block_on(future)
}

pub(crate) fn format_millis(duration: Duration) -> String {
    format!("{:.0} ms", duration.as_secs_f64() * 1e3)
}
