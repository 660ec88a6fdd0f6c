//! Gossip requests over streams. Each request is an untyped `rpcnet` call to one method.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::transport::Transport;
use rpcnet::workspace::Sentence;
use rpcnet::{
    AppError, CallError, CallOptions, Channel, CloseReason, ConnectError, Context, Limits, Reason, Server,
    ServerBuilder,
};
use tokio::sync::{mpsc, oneshot};

use super::gossip_transport::GossipTransport;
use super::rejection_log::RejectionLog;
use crate::membership::{DecodeError, MessageError, STREAM_BYTES_MAX, StreamFailure};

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
    let log = Arc::clone(&transport.rejection_log);
    let server = Server::builder()
        .transport(transport)
        .limits(limits())
        .register(METHOD, move |bytes| forward_request(requests.clone(), Arc::clone(&log), bytes));
    (server, received)
}

async fn forward_request(
    requests: mpsc::Sender<StreamRequest>,
    log: Arc<RejectionLog>,
    bytes: Bytes,
) -> Result<Bytes, AppError> {
    let (response, response_receiver) = oneshot::channel();
    let stopped = || AppError::msg("this node is leaving");
    requests.send(StreamRequest { bytes, response }).await.map_err(|_| stopped())?;
    let response = response_receiver.await.map_err(|_| stopped())?;

    if let Err(error) = response {
        log.record_inbound(Context::current().and_then(|context| context.peer()), error.into());
    }
    Ok(response?.into())
}

/// Sends one request over a new connection and waits for the response.
///
/// Connections are not reused, because a probe must find out whether the port still accepts connections. A refused connection
/// proves that the process has ended, while a broken one can have other causes.
///
/// For a join request, a second connection may be opened to find the cause of a failure.
pub(super) async fn send_request(
    transport: GossipTransport,
    to: SocketAddr,
    bytes: Vec<u8>,
    timeout: Duration,
    is_join: bool,
) -> Result<Vec<u8>, StreamFailure> {
    let unencrypted = transport.without_encryption().filter(|_| is_join);
    let decode_error = Arc::new(Mutex::new(None));
    let last_error = Arc::clone(&decode_error);
    let transport = transport.with_decode_error_callback(move |error| *last_error.lock() = Some(error));

    let exchange = async {
        let error = match connect(transport, to, timeout).await {
            Ok(channel) => {
                let response = channel.with(CallOptions::new().timeout(timeout)).call(METHOD, bytes).await;
                return response.map(|bytes| bytes.to_vec()).map_err(|error| call_failure(&error));
            }
            Err(error) => error,
        };

        let failure = connect_failure(&error);
        let is_unexplained = failure == StreamFailure::Unreachable && decode_error.lock().is_none();
        Err(match (error, unencrypted) {
            (ConnectError::Handshake { .. }, Some(transport)) if is_unexplained => {
                diagnose_without_encryption(transport, to, timeout).await
            }
            _ => failure,
        })
    };
    let result = tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(StreamFailure::TimedOut));

    let decode_error = decode_error.lock().take();
    result.map_err(|failure| {
        let failure = decode_error.map_or(failure, decode_failure);
        tracing::debug!(%to, %failure, "gossip request failed");
        failure
    })
}

async fn connect(
    transport: impl Transport,
    to: SocketAddr,
    timeout: Duration,
) -> Result<Channel, ConnectError> {
    Channel::builder(to).transport(transport).limits(limits()).connect_timeout(timeout).connect().await
}

/// Finds out why a peer has closed an encrypted connection without a response.
///
/// Both an overloaded node and a node without a keyring do this, but only the latter responds to an unencrypted hello with its
/// own. The hello contains only versions and limits, and no request follows it.
async fn diagnose_without_encryption(
    transport: Arc<dyn Transport>,
    to: SocketAddr,
    timeout: Duration,
) -> StreamFailure {
    match connect(transport, to, timeout).await.map_err(|error| connect_failure(&error)) {
        Ok(_) => StreamFailure::Undecodable(DecodeError::Plaintext),
        Err(failure @ StreamFailure::VersionMismatch { .. }) => failure,
        Err(_) => StreamFailure::Unreachable,
    }
}

fn connect_failure(error: &ConnectError) -> StreamFailure {
    match *error {
        ConnectError::TimedOut { .. } => StreamFailure::TimedOut,
        ConnectError::Handshake { reason: CloseReason::NotThisProtocol, .. } => StreamFailure::NotGossip,
        ConnectError::Handshake { reason: CloseReason::VersionMismatch { theirs, ours }, .. } => {
            StreamFailure::VersionMismatch { theirs, ours }
        }
        _ if error.is_refused() => StreamFailure::Refused,
        _ => StreamFailure::Unreachable,
    }
}

fn call_failure(error: &CallError) -> StreamFailure {
    if let CallError::App(error) = error {
        // The response contains only the text of the error, which is therefore a part of the protocol.
        let cause = if Sentence::GossipOfOtherCluster.is_all_of(error.message()) {
            MessageError::OtherCluster
        } else if Sentence::GossipOfOtherVersion.is_all_of(error.message()) {
            MessageError::UnsupportedVersion
        } else {
            return StreamFailure::Unreachable;
        };
        return StreamFailure::Undecodable(cause.into());
    }

    match error.reason() {
        Some(Reason::DeadlineExceeded) => StreamFailure::TimedOut,
        Some(Reason::UnknownMethod) => StreamFailure::NotGossip,
        _ => StreamFailure::Unreachable,
    }
}

fn decode_failure(error: DecodeError) -> StreamFailure {
    match error {
        // A gossip port never responds to an encrypted stream with unencrypted bytes.
        DecodeError::Plaintext | DecodeError::Malformed => StreamFailure::NotGossip,
        _ => StreamFailure::Undecodable(error),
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
    use super::{MessageError, Sentence};
    use crate::test_support::fixture::Fixture;

    #[test]
    fn the_errors_that_other_nodes_recognize_are_their_sentences() {
        assert!(Sentence::GossipOfOtherCluster.is_all_of(&MessageError::OtherCluster.to_string()));
        assert!(Sentence::GossipOfOtherVersion.is_all_of(&MessageError::UnsupportedVersion.to_string()));
    }

    #[test]
    fn the_name_of_the_gossip_method_is_fixed() {
        Fixture("92f950c/gossip.txt").assert_value("request.method", super::METHOD);
    }
}
