//! The files that the process may open, and the share of each port.
//!
//! The shares overlap, so that a program that uses one port gets most of the files. The program needs files too. A port that finds none
//! therefore reports a shortage, and the RPC servers close idle connections.

use std::io;

#[cfg(unix)]
use nix::{
    errno::Errno,
    sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit},
};
use tokio::sync::Notify;

static SHORTAGE: Notify = Notify::const_new();

/// Raises the soft limit as far as the defaults need it, and the hard limit allows.
pub fn raise_limit() {
    // Child processes inherit the limit, and some of them close each possible file. macOS can refuse more than the second value.
    #[cfg(unix)]
    for wanted in [65_536, 10_240] {
        let Ok((soft, hard)) = getrlimit(RLIMIT_NOFILE) else { return };
        if soft >= hard.min(wanted) || setrlimit(RLIMIT_NOFILE, hard.min(wanted), hard).is_ok() {
            return;
        }
    }
}

/// Returns the soft limit. Windows has none.
fn limit() -> Option<usize> {
    #[cfg(unix)]
    return getrlimit(RLIMIT_NOFILE).ok()?.0.try_into().ok();
    #[cfg(not(unix))]
    None
}

/// Returns the connections of an RPC port that leave files for health checks, gossip and stores.
pub(crate) fn rpc_share() -> Option<usize> {
    limit().map(|files| files - files / 8)
}

/// Returns the connections of an HTTP port that run requests. Its reserve and its waiting connections can add half as many.
pub fn http_share() -> Option<usize> {
    limit().map(|files| files / 2)
}

/// Reports a shortage if it is the cause of a failed accept.
pub fn handle_accept_error(error: &io::Error) {
    if is_shortage(error) {
        SHORTAGE.notify_waiters();
    }
}

pub(crate) fn is_shortage(error: &io::Error) -> bool {
    #[cfg(unix)]
    let codes = [Errno::EMFILE as i32, Errno::ENFILE as i32];
    #[cfg(not(unix))]
    let codes = [];

    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Waits for the first shortage after this call.
pub(crate) fn shortage() -> impl Future<Output = ()> {
    SHORTAGE.notified()
}
