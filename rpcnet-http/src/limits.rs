//! The limits of an HTTP server, with their defaults.

use std::time::Duration;

use rpcnet::workspace::{open_files, reserve};
use tokio::sync::Semaphore;

/// The default of [`HttpLimits::connections_max`] where the limit of open files cannot be read.
const CONNECTIONS_ASSUMED: usize = 512;

/// The highest default of [`HttpLimits::connections_max`]. So many connections can fill 128 MiB with unfinished headers.
const CONNECTIONS_DEFAULT_MAX: usize = 2048;

/// The time without a rejection after which an overload has ended. Rejected clients are asked to wait as long.
pub(crate) const OVERLOAD_PAUSE: Duration = Duration::from_secs(1);

/// The settings that [`HttpServerBuilder`](crate::HttpServerBuilder) describes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HttpLimits {
    pub(crate) connections_max: usize,
    /// `None` for the usual part of `connections_max`.
    pub(crate) connections_reserve: Option<usize>,
    pub(crate) http2_streams_max: u32,
    pub(crate) body_bytes_max: usize,
    pub(crate) all_bodies_bytes_max: usize,
    /// `None` for the usual part of `all_bodies_bytes_max`.
    pub(crate) bodies_reserve_bytes: Option<usize>,
    pub(crate) queue_timeout: Duration,
    pub(crate) read_timeout: Duration,
    pub(crate) write_timeout: Duration,
    pub(crate) idle_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            connections_max: open_files::http_share()
                .unwrap_or(CONNECTIONS_ASSUMED)
                .clamp(1, CONNECTIONS_DEFAULT_MAX),
            connections_reserve: None,
            http2_streams_max: 256,
            // As in gRPC.
            body_bytes_max: 4 << 20,
            all_bodies_bytes_max: 128 << 20,
            bodies_reserve_bytes: None,
            queue_timeout: Duration::from_secs(5),
            // Enough for the largest body at about 1 Mbit/s.
            read_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            // Longer than the usual 60 s of load balancers.
            idle_timeout: Duration::from_secs(75),
        }
    }
}

impl HttpLimits {
    /// Returns the number of open connections outside of the reserve. Those beyond `connections_max` let health checks pass the running requests.
    pub(crate) fn open_connections_max(&self) -> usize {
        self.connections_max + (self.connections_max / 4).clamp(4, 128)
    }

    pub(crate) fn reserved_connections(&self) -> usize {
        self.connections_reserve.unwrap_or(reserve::size(self.connections_max))
    }

    /// Limits a number to the permits that a semaphore can give out at once.
    pub(crate) fn clamp_count(count: usize) -> usize {
        count.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize))
    }

    /// Limits a timeout to ten years, so that it can be added to an instant.
    pub(crate) fn clamp_timeout(timeout: Duration) -> Duration {
        timeout.min(Duration::from_secs(10 * 365 * 24 * 3600))
    }
}
