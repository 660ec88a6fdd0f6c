//! Gossip requests over streams. Each request is an untyped `rpcnet` call to one method.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{AppError, CallError, CallOptions, Channel, Limits, Reason, Server, ServerBuilder};
use tokio::sync::{mpsc, oneshot};

use super::gossip_transport::GossipTransport;
use crate::membership::{MessageError, STREAM_BYTES_MAX, StreamFailure};

/// The method that receives gossip requests.
const METHOD: &str = "rpcnet.cluster";

/// The length of the queue of received requests. If it is full, the calls of further requests wait.
const REQUESTS_WAITING_MAX: usize = 256;

/// A received request.
#[derive(Debug)]
pub(super) struct StreamRequest {
    pub(super) bytes: Bytes,
    pub(super) response: oneshot::Sender<Result<Vec<u8>, MessageError>>,
}

/// Creates the server for gossip requests, and the queue through which the driver receives them.
pub(super) fn build_server(transport: GossipTransport) -> (ServerBuilder, mpsc::Receiver<StreamRequest>) {
    let (requests, received) = mpsc::channel(REQUESTS_WAITING_MAX);
    let server = Server::builder().transport(transport).limits(limits()).register(METHOD, move |bytes| {
        let requests = requests.clone();
        async move { forward_request(requests, bytes).await }
    });
    (server, received)
}

async fn forward_request(requests: mpsc::Sender<StreamRequest>, bytes: Bytes) -> Result<Bytes, AppError> {
    let (response, response_receiver) = oneshot::channel();
    let stopped = || AppError::msg("this node is leaving");
    requests.send(StreamRequest { bytes, response }).await.map_err(|_| stopped())?;
    let response = response_receiver.await.map_err(|_| stopped())?;
    Ok(response?.into())
}

/// Sends one request over a new connection and waits for the response.
///
/// Connections are not reused, because a probe must find out whether the port still accepts connections. A refused connection
/// proves that the process has ended, while a broken one can have other causes.
pub(super) async fn send_request(
    transport: GossipTransport,
    to: SocketAddr,
    bytes: Vec<u8>,
    timeout: Duration,
) -> Result<Vec<u8>, StreamFailure> {
    let decode_error = Arc::new(Mutex::new(None));
    let last_error = Arc::clone(&decode_error);
    let transport = transport.with_decode_error_callback(move |error| *last_error.lock() = Some(error));
    let exchange = async {
        let channel = Channel::builder(to).transport(transport).limits(limits()).connect_timeout(timeout);
        let channel = channel.connect().await.map_err(|error| match error {
            error if error.is_refused() => StreamFailure::Refused,
            rpcnet::ConnectError::TimedOut { .. } => StreamFailure::TimedOut,
            _ => StreamFailure::Unreachable,
        })?;
        let response = channel.with(CallOptions::new().timeout(timeout)).call(METHOD, bytes).await;
        response.map(|bytes| bytes.to_vec()).map_err(|error| to_stream_failure(&error))
    };
    let result = tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(StreamFailure::TimedOut));
    let decode_error = decode_error.lock().take();
    result.map_err(|failure| {
        let failure = decode_error.map_or(failure, StreamFailure::Undecodable);
        tracing::debug!(%to, %failure, "gossip request failed");
        failure
    })
}

fn to_stream_failure(error: &CallError) -> StreamFailure {
    if error.reason() == Some(Reason::DeadlineExceeded) {
        StreamFailure::TimedOut
    } else {
        StreamFailure::Unreachable
    }
}

/// Returns limits that fit the largest message of the membership protocol and its frame.
fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.message_bytes_max = STREAM_BYTES_MAX as u32 + 1_024;
    limits.calls_max = REQUESTS_WAITING_MAX as u32;
    limits.buffered_bytes_max = 4 * STREAM_BYTES_MAX;
    limits
}

#[cfg(test)]
mod tests {
    use crate::test_support::fixture::Fixture;

    #[test]
    fn the_name_of_the_gossip_method_is_fixed() {
        Fixture("92f950c/gossip.txt").assert_value("request.method", super::METHOD);
    }
}
