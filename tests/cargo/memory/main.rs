//! Measures the memory use with an allocator that counts.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod buffers;
mod decoding;
mod deployed;
mod durable;
mod layers;
mod records;

use std::{env, process::Command, thread};

use peak_alloc::PeakAlloc;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// Set in a process that runs a single test.
const IS_ALONE: &str = "RPCNET_TEST_IS_ALONE";

/// Runs the body of the current test in a new process, because the allocator counts the allocations of all threads.
fn in_own_process(body: fn()) {
    if env::var_os(IS_ALONE).is_some() {
        return body();
    }

    let mut test = Command::new(env::current_exe().unwrap());
    let output =
        test.args(["--exact", thread::current().name().unwrap()]).env(IS_ALONE, "1").output().unwrap();

    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(" 1 passed"), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
