//! The environment variable that controls how much the tests check.

use std::env;

/// Returns the number of seeds or cases of a sweep: `quick`, or `full` if `RPCNET_LONG_TESTS` is set.
pub(crate) fn sweep_size<T>(quick: T, full: T) -> T {
    if env::var_os("RPCNET_LONG_TESTS").is_some() { full } else { quick }
}
