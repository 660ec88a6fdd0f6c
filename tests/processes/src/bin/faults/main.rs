//! Measures calls while real worker processes fail: `cargo run --release -p rpcnet-process-tests --bin faults`.
//!
//! The program starts itself as the workers, which listen on ports that the system chooses. SIGKILL kills them, SIGSTOP pauses them,
//! and SIGTERM shuts them down. Most scenarios take a few seconds, and `durable-orders` a minute. `deployments` takes minutes
//! with `RPCNET_LONG_TESTS=1`. The exit status is 1 if a goal is missed.
//!
//! The scenarios run in real time, so results vary. The simulator `resilience` covers long runs and exact measurements.

#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
fn main() -> Result<std::process::ExitCode, String> {
    linux::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("this program runs only on Linux")
}
