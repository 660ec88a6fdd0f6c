//! Logs why two nodes cannot join each other, on both sides.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::{DecodeError, StreamFailure};

/// The minimum time between two warnings with the same cause. Any host can cause them, and must not flood the log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The warnings of the last [`REPEAT_INTERVAL`]: at most one per decode error, and one per join request of this node.
#[derive(Debug, Default)]
pub(super) struct RejectionLog(Mutex<Vec<(Cause, Instant)>>);

#[derive(Debug, PartialEq)]
enum Cause {
    Inbound(DecodeError),
    Seed(SocketAddr, StreamFailure),
}

impl RejectionLog {
    /// Logs that this node has rejected a stream, if the peer seems to be a node with another configuration.
    pub(super) fn record_inbound(&self, peer: Option<SocketAddr>, error: DecodeError) {
        if error.is_configuration_error() && self.start_interval(Cause::Inbound(error)) {
            tracing::warn!(
                peer = peer.map(tracing::field::display),
                %error,
                "rejected gossip from an incompatible node; compare the keys, cluster names and releases of both nodes"
            );
        }
    }

    /// Logs that a seed has rejected this node. `seed` is its configured text.
    pub(super) fn record_seed(&self, seed: &str, addr: SocketAddr, failure: StreamFailure) {
        if self.start_interval(Cause::Seed(addr, failure)) {
            tracing::warn!(
                seed,
                %addr,
                %failure,
                "cannot join seed, although it responds; this node retries and founds no new cluster meanwhile; check the \
                 address, and compare the keys, cluster names and releases of both nodes"
            );
        }
    }

    /// Returns whether a warning with this cause is due, and records it in this case.
    fn start_interval(&self, cause: Cause) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|(_, logged_at)| logged_at.elapsed() < REPEAT_INTERVAL);

        let is_due = recent.iter().all(|(logged, _)| *logged != cause);
        if is_due {
            recent.push((cause, Instant::now()));
        }
        is_due
    }
}
