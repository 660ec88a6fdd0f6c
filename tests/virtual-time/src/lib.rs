//! The simulator of the membership protocol, and the workloads and reports that run both in virtual time and with real processes.
//!
//! The unit tests are in the programs `simulate` and `resilience`.

pub mod gossip;
mod handler;
mod load_generator;
pub mod orders;
mod report;
mod samples;
pub mod sweep;
pub mod tally;

pub use handler::{HandlerBehavior, SimulatedHandler};
pub use load_generator::LoadGenerator;
pub use report::{Metric, Report, format_millis};
pub use samples::{CallSample, CallSamples};
