//! The processor time of the compiler. Unlike the elapsed time, it hardly depends on the number of cores.

use std::time::Duration;

use crate::failure::Failure;

/// Returns the time that all ended child processes and their children have computed, in the program and in the kernel.
#[cfg(unix)]
pub(crate) fn of_children() -> Result<Duration, Failure> {
    use nix::sys::{
        resource::{UsageWho, getrusage},
        time::TimeValLike,
    };

    let usage = getrusage(UsageWho::RUSAGE_CHILDREN);
    let usage = usage.map_err(|error| Failure::new(format!("could not read the processor time: {error}")))?;

    let time = usage.user_time() + usage.system_time();
    Ok(Duration::from_micros(time.num_microseconds().unsigned_abs()))
}

/// Returns an error, because only Unix reports the time of a whole tree of processes.
#[cfg(not(unix))]
pub(crate) fn of_children() -> Result<Duration, Failure> {
    Err(Failure::new(
        "could not read the processor time of the compiler; run this benchmark on Linux or macOS",
    ))
}
