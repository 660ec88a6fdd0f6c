//! Simulators, test programs and their shared utilities.

pub mod plot;
#[cfg(target_os = "linux")]
pub mod process;
#[cfg(target_os = "linux")]
pub mod redis;
pub mod repository;
pub mod resilience;
pub mod rolling;
pub mod secrets;
pub mod sim;
