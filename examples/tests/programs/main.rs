//! Runs the example programs as processes.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod outputs;
mod workers;
