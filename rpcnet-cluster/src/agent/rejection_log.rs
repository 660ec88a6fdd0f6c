//! Logs why two nodes cannot join each other, on both sides.

use std::net::SocketAddr;

use parking_lot::Mutex;
use rpcnet::workspace::ErrorKinds;
use tokio::time::Instant;

use crate::membership::{DecodeError, StreamFailure};

/// The recent warnings. Any host can cause them, and must not flood the log.
#[derive(Debug, Default)]
pub(super) struct RejectionLog(Mutex<ErrorKinds<Cause>>);

#[derive(Debug, PartialEq)]
enum Cause {
    Inbound(DecodeError),
    Seed(SocketAddr, StreamFailure),
}

impl RejectionLog {
    /// Logs that this node has rejected a stream, if the peer seems to be a node with another configuration.
    pub(super) fn record_inbound(&self, peer: Option<SocketAddr>, error: DecodeError) {
        if error.is_configuration_error()
            && let Some(suppressed) = self.line_due(Cause::Inbound(error))
        {
            tracing::warn!(
                peer = peer.map(tracing::field::display),
                %error,
                suppressed,
                "rejected gossip from an incompatible node; compare the keys, cluster names and releases of both nodes"
            );
        }
    }

    /// Logs that a seed has rejected this node. `seed` is its configured text.
    pub(super) fn record_seed(&self, seed: &str, addr: SocketAddr, failure: StreamFailure) {
        if let Some(suppressed) = self.line_due(Cause::Seed(addr, failure)) {
            tracing::warn!(
                seed,
                %addr,
                %failure,
                suppressed,
                "cannot join seed, although it responds; this node retries and founds no new cluster meanwhile; check the \
                 address, and compare the keys, cluster names and releases of both nodes"
            );
        }
    }

    fn line_due(&self, cause: Cause) -> Option<u64> {
        self.0.lock().add_kind(Instant::now().into_std(), cause).map(|due| due.suppressed)
    }
}
