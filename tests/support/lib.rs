//! Utilities that the tests and the test tools share.

#[cfg(target_os = "linux")]
pub mod process;
#[cfg(target_os = "linux")]
pub mod redis;
pub mod repository;
pub mod rolling;
pub mod secrets;
