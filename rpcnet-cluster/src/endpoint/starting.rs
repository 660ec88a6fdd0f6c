//! A worker that replies "starting" to each connection. Calls skip it, unless they have no other worker.

use std::sync::Arc;

use rpcnet::{CloseReason, ConnectError};
use tokio::time::{Instant, sleep_until};

use super::Endpoint;

impl Endpoint {
    /// Returns whether the worker did not serve yet at the last connection.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(
            self.last_connect_error(),
            Some(ConnectError::Handshake { reason: CloseReason::Starting, .. })
        )
    }

    /// Reconnects while the worker is starting, for as long as a silent worker can delay a connection, and at most until `deadline`.
    pub(crate) async fn wait_while_starting(self: &Arc<Self>, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + self.connect_timeout);

        while self.ready(deadline).await.is_err() && self.is_starting() && Instant::now() < deadline {
            sleep_until(deadline.min(Instant::now() + Self::CONNECT_ERROR_TTL)).await;
        }
    }
}

/// Returns whether the port of a worker is closed, or the worker does not serve yet.
pub(super) fn may_be_starting(error: &ConnectError) -> bool {
    match error {
        ConnectError::Dial { cause, .. } => cause.kind() == std::io::ErrorKind::ConnectionRefused,
        _ => matches!(error, ConnectError::Handshake { reason: CloseReason::Starting, .. }),
    }
}
