//! Scenarios with real processes. The program starts itself as the workers, which listen on ports that the system chooses.
//! SIGKILL kills them, SIGSTOP pauses them, and SIGTERM shuts them down.
//!
//! These scenarios run in real time, so results vary. The simulated scenarios cover long runs and exact measurements.

mod black_hole;
mod deployments;
mod kill;
mod orders;
mod overload;
mod process_cluster;
mod restart;
mod rolling;
mod worker;

use std::pin::Pin;

use self::process_cluster::ProcessCluster;
pub use self::{deployments::app, orders::main as shop, worker::main as worker};
use super::{Report, format_millis};

/// A scenario with real processes, by name.
#[derive(Debug)]
pub struct ProcessScenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub description: &'static str,
    run: fn(seed: u64) -> ProcessScenarioFuture,
}

/// A running scenario. Returns an error if a process cannot be started or does not end.
type ProcessScenarioFuture = Pin<Box<dyn Future<Output = Result<Report, String>>>>;

/// All scenarios, sorted by name.
pub const PROCESS_SCENARIOS: &[ProcessScenario] = &[
    black_hole::SCENARIO,
    deployments::SCENARIO,
    kill::SCENARIO,
    orders::SCENARIO,
    overload::SCENARIO,
    restart::SCENARIO,
    rolling::SCENARIO,
];

impl ProcessScenario {
    /// Runs the scenario, which takes a few seconds. The seed determines the times and durations of the calls.
    ///
    /// # Errors
    ///
    /// Returns an error if a process cannot be started or does not end.
    ///
    /// # Panics
    ///
    /// Panics if it is called within a tokio runtime.
    pub fn run(&self, seed: u64) -> Result<Report, String> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.map_err(|error| error.to_string())?.block_on((self.run)(seed))
    }
}
