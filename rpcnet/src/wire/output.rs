//! The events that a connection reports to its driver.

use std::{fmt, time::Instant};

use bytes::Bytes;

use super::{
    head::{CallHead, WireResponse},
    memory::Reservation,
    stream_id::StreamId,
};
use crate::base::{Sentence, Status, text::Printable};

/// An event of a connection.
#[derive(Debug)]
pub(crate) enum ConnectionOutput {
    /// The handshake is complete: calls can be opened.
    Ready,
    /// The peer sent a call, and its arguments are complete.
    CallReceived(IncomingCall),
    /// The peer cancelled its call, or the deadline passed: stop its handler. The connection has already sent any
    /// response that is due.
    CallCancelled(StreamId),
    /// A call of this end has its response. If `items_follow`, the response stream follows. The call occupies its slot
    /// until `close_call`. `source` is the place where an error began.
    ResponseReceived {
        id: StreamId,
        result: Result<WireResponse, Status>,
        items_follow: bool,
        source: Option<Box<str>>,
    },
    /// The peer's stream of this call has items or has ended: call `read_items`.
    StreamReadable(StreamId),
    /// The stream that this end sends can continue or was closed: call `write_items`.
    StreamWritable(StreamId),
    /// The peer accepts no new calls on this connection.
    PeerDraining,
    /// The connection is closed. This is the last event. All calls of this end have had their result before it.
    Closed(CloseReason),
}

/// A call from the peer.
#[derive(Debug)]
pub(crate) struct IncomingCall {
    pub(crate) id: StreamId,
    pub(crate) head: CallHead,
    pub(crate) deadline: Option<Instant>,
    pub(crate) payload: Bytes,
    /// Counts the call towards the memory limits of the server.
    pub(crate) memory: Reservation,
}

/// The reason why a connection was closed.
///
/// It is the [`cause`](crate::Status::cause) of the status of each call that fails with the connection, and part of
/// [`ConnectError`](crate::ConnectError).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{Channel, CloseReason, ConnectError};
/// use tokio::{io::AsyncWriteExt, net::TcpListener};
///
/// // A mail server listens on the address.
/// let listener = TcpListener::bind("127.0.0.1:0").await?;
/// let address = listener.local_addr()?;
/// tokio::spawn(async move { listener.accept().await?.0.write_all(b"220 mail.example ESMTP\r\n").await });
///
/// match Channel::connect(address).await {
///     Err(ConnectError::Handshake { reason: CloseReason::NotThisProtocol, .. }) => {}
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// The peer closed the connection between two frames. Before its hello, a reset or an abort also counts as a close.
    PeerClosed,
    /// The transport failed, or the peer closed the connection in the middle of a frame.
    TransportFailed(String),
    /// The first bytes from the peer do not belong to the RpcNet protocol.
    NotThisProtocol,
    /// The two ends have no protocol version in common.
    VersionMismatch {
        /// The lowest and the highest version that the peer supports.
        theirs: (u8, u8),
        /// The version that this end supports.
        ours: u8,
    },
    /// The peer did not complete its hello within [`Limits::handshake_timeout`](crate::Limits::handshake_timeout).
    HandshakeTimeout,
    /// The peer stopped responding: it did not reply to a ping within
    /// [`Limits::keepalive_timeout`](crate::Limits::keepalive_timeout).
    KeepaliveTimeout,
    /// The peer violated the protocol.
    ProtocolViolation(String),
    /// This end closed the connection.
    ShutDown,
    /// The tokio runtime in which the connection was opened has shut down.
    ///
    /// This fails only a call or stream that was started in that runtime, and is then awaited in another one.
    RuntimeShutDown,
    /// The connection has used all its stream ids (2⁴⁰ calls). A new connection is needed.
    StreamIdsExhausted,
    /// The worker has opened its port, but does not serve yet. Only cluster clients get this reason: a plain channel waits.
    Starting,
    /// The server belongs to another cluster than the [one of this client](crate::ChannelBuilder::cluster_name). No call was sent.
    OtherCluster {
        /// The name that the server has announced. It can lack the end of a long name.
        theirs: String,
        /// The name that this client has.
        ours: String,
    },
}

impl CloseReason {
    pub(crate) fn violation(violation: fmt::Arguments<'_>) -> Self {
        CloseReason::ProtocolViolation(violation.to_string())
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Starting => {
                write!(f, "the worker {}, and does not serve calls yet", Sentence::Starting)
            }
            CloseReason::OtherCluster { theirs, ours } => write!(
                f,
                "{} `{}`, and not to `{}`; correct the address, or the client's RPCNET_CLUSTER, `--cluster` or `cluster_name`",
                Sentence::OtherCluster,
                Printable(theirs),
                Printable(ours)
            ),
            CloseReason::PeerClosed => f.write_str("the peer closed the connection"),
            CloseReason::TransportFailed(error) => write!(f, "the connection broke: {error}"),
            CloseReason::NotThisProtocol => write!(f, "the peer {}", Sentence::NotThisProtocol),
            CloseReason::VersionMismatch { theirs: (min, max), ours } => {
                write!(
                    f,
                    "the peer supports protocol versions {min} to {max}, but this end supports version {ours}"
                )
            }
            CloseReason::HandshakeTimeout => {
                f.write_str("the peer did not complete the handshake in time (limit: `handshake_timeout`)")
            }
            CloseReason::KeepaliveTimeout => {
                f.write_str("the peer stopped responding (no reply to a ping within `keepalive_timeout`)")
            }
            CloseReason::ProtocolViolation(violation) => {
                write!(f, "the peer violated the protocol: {violation}")
            }
            CloseReason::ShutDown => f.write_str("this end closed the connection"),
            CloseReason::RuntimeShutDown => {
                f.write_str("the runtime that opened the connection has shut down")
            }
            CloseReason::StreamIdsExhausted => f.write_str("the connection has used all its stream ids"),
        }
    }
}

impl std::error::Error for CloseReason {}
