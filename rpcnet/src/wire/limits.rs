//! The limits of a connection, each with the reason for its value.

use std::time::Duration;

use crate::base::{Executed, Reason, Status};

/// The limits of one end of a connection.
///
/// The hello announces to the peer the limits that it has to respect.
///
/// | field | default | limits |
/// |---|---|---|
/// | [`message_bytes_max`](Self::message_bytes_max) | 16 MiB | the size of a message, which is held in memory as a whole |
/// | [`calls_max`](Self::calls_max) | 4096 | concurrent calls per connection; each has a handler on the server |
/// | [`streams_max`](Self::streams_max) | 256 | concurrent calls with streams; each can have a window of unread items |
/// | [`stream_window`](Self::stream_window) | 256 KiB | sent but unread items per stream: the amount that a 2 Gbit/s network transfers in 1 ms. Only the default grows |
/// | [`buffered_bytes_max`](Self::buffered_bytes_max) | 64 MiB | the arguments of large calls of a connection, until their handlers end |
/// | [`unsent_bytes_max`](Self::unsent_bytes_max) | 4 MiB | unsent responses; above it, calls start only while the client reads |
/// | [`queued_bytes_max`](Self::queued_bytes_max) | 64 MiB | data queued for the peer; above it, calls wait |
/// | [`handshake_timeout`](Self::handshake_timeout) | 5 s | the time until the peer's hello is complete |
/// | [`keepalive_interval`](Self::keepalive_interval) | 10 s | silence of the peer during a call, before a ping is sent |
/// | [`keepalive_timeout`](Self::keepalive_timeout) | 5 s | silence after a ping, before the connection is closed |
///
/// The struct is `#[non_exhaustive]`: start from the default and set single fields.
///
/// ```
/// let mut limits = rpcnet::Limits::default();
/// limits.calls_max = 256;
/// limits.message_bytes_max = 1 << 20;
/// # assert_eq!(limits.streams_max, 256);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum size of a received message or stream item, in bytes. The call of a larger message fails, and the
    /// stream of a larger item is aborted.
    pub message_bytes_max: u32,
    /// The maximum number of concurrent calls that a server accepts from a client on one connection. At most 2²³.
    ///
    /// A cancelled call counts until its handler has stopped. Writes, and handlers with `blocking`, can run to
    /// their end after a cancellation. At the limit, further calls wait in the client until their deadline, and the server
    /// rejects calls while cancelled ones still run. A closed connection with running
    /// handlers also still counts towards the server's [`connections_max`](crate::ServerBuilder::connections_max).
    ///
    /// A [channel](crate::Channel) with several callers can use a quarter more on a further connection, unless the limit is below
    /// its default.
    pub calls_max: u32,
    /// The maximum number of concurrent calls with streams that a server accepts on one connection. At most
    /// `calls_max`.
    ///
    /// A channel opens up to 15 further connections for more streams, unless the limit is below its default.
    pub streams_max: u32,
    /// The flow-control window of each stream, in bytes: the maximum amount of items that are in transit or unread. At
    /// least 4 KiB.
    ///
    /// **With the default value, this is the initial window.** For a reader that keeps up, it grows to four times the bytes that are
    /// read per round trip, or to what earlier streams have needed, and at most to 16 MiB.
    /// The windows of a connection together grow by at most twice `buffered_bytes_max`,
    /// and each takes at most a quarter of what the others leave.
    /// With any other value, the window is fixed.
    ///
    /// A writer that has filled the window waits until the reader has read some items. Each frame adds 16 bytes, and
    /// each item that shares a frame with others adds 2 bytes. An item larger than the window is sent in parts.
    pub stream_window: u32,
    /// The maximum total size of the large calls that a server holds for one connection, in bytes. Further large calls wait in
    /// the client until their deadline. A single call can exceed the limit.
    ///
    /// A call counts with its encoded arguments and metadata plus 1 KiB, from its first frame until its handler and its response
    /// stream have ended. It is large if this is more than 4 KiB. The same amount is available for items that exceed the window
    /// of their stream. [`request_bytes_max`](crate::ServerBuilder::request_bytes_max) limits all connections together.
    ///
    /// A [channel](crate::Channel) with several callers can use a quarter more on a further connection, unless this limit or
    /// `calls_max` is below its default.
    pub buffered_bytes_max: usize,
    /// The size of unsent responses above which a server reads and starts calls of the connection only while the client reads,
    /// in bytes. Above it, a client that reads nothing for `keepalive_interval` plus `keepalive_timeout` is disconnected.
    pub unsent_bytes_max: usize,
    /// The size of the data that is queued for the peer above which new calls wait, in bytes.
    ///
    /// In a client, the unsent remainder of large arguments does not count. In a server, calls that already run can still add
    /// their responses, within its [`request_bytes_max`](crate::ServerBuilder::request_bytes_max).
    pub queued_bytes_max: usize,
    /// The time limit for the peer's hello. Zero turns it off.
    pub handshake_timeout: Duration,
    /// The time without any data from a peer that has to reply, before a ping is sent to it. A server also pings a
    /// client without calls, after six times this interval. Zero turns the pings off.
    pub keepalive_interval: Duration,
    /// The time without any data after a ping, before the connection is closed. Zero turns this off.
    ///
    /// A client also sends a ping when a call times out. While other calls run, this time then starts only after a silence of
    /// `keepalive_interval`, or of 10 s if that is shorter.
    pub keepalive_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            message_bytes_max: 16 << 20,
            calls_max: 4096,
            streams_max: 256,
            stream_window: 256 << 10,
            buffered_bytes_max: 64 << 20,
            unsent_bytes_max: 4 << 20,
            queued_bytes_max: 64 << 20,
            handshake_timeout: Duration::from_secs(5),
            keepalive_interval: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// Returns whether the window has its default. A program that sets another value relies on it as a limit.
    pub(super) fn has_growing_windows(&self) -> bool {
        self.stream_window == Self::default().stream_window
    }

    /// Returns the number of bytes by which all windows of a connection can grow.
    pub(super) fn window_growth_max(&self) -> usize {
        self.buffered_bytes_max.saturating_mul(2)
    }
}

/// The maximum payload of a frame. Part of the protocol: a longer payload is a violation.
///
/// A chunk of 64 KiB fits together with its length and a few other arguments. At 1 Gbit/s, such a frame delays a small call by less
/// than 1 ms.
pub(crate) const FRAME_PAYLOAD_MAX: usize = 65 << 10;

/// The minimum number of bytes after a BULK frame. Part of the protocol: a peer has to send them for each buffer that it lets the
/// receiver allocate. Fewer bytes are also cheaper to copy than to read separately.
pub(crate) const BULK_BYTES_MIN: usize = 16 << 10;

/// The minimum window of a stream. Part of the protocol: a smaller window would cause many small CREDIT frames.
pub(crate) const STREAM_WINDOW_MIN: u32 = 4 << 10;

/// The maximum head of a frame. Part of the protocol: sufficient for the fixed fields, 8 KiB of metadata, and additions
/// of later versions.
pub(crate) const FRAME_HEAD_MAX: usize = 16 << 10;

/// The maximum length of a status message, in bytes. Longer messages are truncated.
pub(crate) const STATUS_MESSAGE_MAX: usize = 4 << 10;

/// The number of bytes that a client keeps of the reason in a GOAWAY. The status of each rejected call has a copy.
pub(crate) const GO_AWAY_REASON_MAX: usize = 256;

/// The size of a write up to which parts of large messages are added to it. Large enough to amortize the system call,
/// and small enough that a new small call waits only for one short write.
pub(crate) const WRITE_BYTES_TARGET: usize = 256 << 10;

/// Returns the error for a call that would exceed [`Limits::streams_max`].
pub(super) fn too_many_streams(running: u32) -> Status {
    let message = format!(
        "call rejected: {running} calls with streams are already running on this connection (limit: the server's \
         `Limits::streams_max`)"
    );
    Status::new(Reason::TooManyCalls, Executed::No, message)
}
