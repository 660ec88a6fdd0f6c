//! Simulators, test programs and their shared utilities.

pub mod plot;
#[cfg(target_os = "linux")]
pub mod process;
pub mod repository;
pub mod resilience;
pub mod rolling;
pub mod sim;
