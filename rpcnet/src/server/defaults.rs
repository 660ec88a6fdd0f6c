//! The default limits of a server. [`Server`](crate::Server) publishes them, with their reasons.

use std::time::Duration;

pub(super) const CONNECTIONS_MAX: usize = 16_384;
pub(super) const CONCURRENT_CALLS_MAX: usize = 16_384;
pub(super) const QUEUED_CALLS_MAX: usize = 1_024;
pub(super) const REQUEST_BYTES_MAX: usize = 1 << 30;
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
