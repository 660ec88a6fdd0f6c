//! The environment variables that control how much the tests check.

use std::env;

/// Returns the number of seeds or cases of a sweep: `quick`, or `full` if `RPCNET_LONG_TESTS` is set.
pub(crate) fn sweep_size<T>(quick: T, full: T) -> T {
    if env::var_os("RPCNET_LONG_TESTS").is_some() { full } else { quick }
}

/// Reports that the machine lacks something for a test. Panics if `CI` is set.
#[cfg(target_os = "linux")]
pub(crate) fn skip(reason: &str) {
    use std::io::Write;

    assert!(env::var_os("CI").is_none(), "a test must not be skipped if `CI` is set: {reason}");

    // The test harness hides the output of `eprintln!`.
    let test = std::thread::current();
    let _ = writeln!(std::io::stderr(), "skipped in {}: {reason}", test.name().unwrap_or_default());
}
