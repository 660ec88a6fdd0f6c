//! Access to the wire protocol for the fuzz targets in `tests/fuzz`. Compiled only for them.
//!
//! The types of `wire` are private to the crate. The types of this module wrap them without any logic of their own.

use std::{collections::VecDeque, time::Instant};

use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use crate::{
    CloseReason, Executed, Limits, Reason, ResponseKind, Status,
    wire::{
        self, CallHead, Connection, ConnectionOutput, Role, StreamId, WriteStatus,
        flow_control::{ItemQueue, ReadStatus},
    },
};

pub use crate::wire::reencode::{
    HELLO_BYTES_MAX, INCOMPLETE_FRAME_BYTES_MAX, ReencodedFrame, check_hello_round_trip, decode_frame,
};

/// Compresses the large payloads of valid frames.
#[cfg(feature = "lz4")]
pub fn compress_frames(frames: &mut BytesMut) {
    wire::compress_frames(frames);
}

/// One end of a connection.
#[derive(Debug)]
pub struct FuzzConnection(Connection);

/// A call to open.
#[derive(Debug, Clone)]
pub struct NewCall {
    /// The encoded arguments.
    pub payload: Bytes,
    /// The time until the deadline.
    pub timeout: Option<std::time::Duration>,
    /// The request id of a keyed call.
    pub request_id: Option<Uuid>,
    /// Whether the method has a stream as an argument or as the result.
    pub streaming: bool,
    /// Whether the caller sends a stream.
    pub items_follow: bool,
}

/// An event of a connection.
#[derive(Debug)]
#[expect(missing_docs, reason = "see `wire::ConnectionOutput`")]
pub enum Event {
    Ready,
    CallReceived { id: u64, payload: Bytes, request_id: Option<Uuid>, streaming: bool, items_follow: bool },
    CallCancelled(u64),
    ResponseReceived { id: u64, result: Result<Bytes, Status>, items_follow: bool },
    StreamReadable(u64),
    StreamWritable(u64),
    PeerDraining,
    Closed(CloseReason),
}

/// The received items, and the end of the stream if it has ended.
pub type ReadResult = (Vec<Bytes>, Option<Result<(), Status>>);

#[expect(missing_docs, reason = "see `wire::Connection`")]
impl FuzzConnection {
    pub fn new(connects: bool, limits: Limits, now: Instant) -> Self {
        let role = if connects { Role::Connector } else { Role::Acceptor };
        Self(Connection::new(role, limits, now))
    }

    #[cfg(feature = "lz4")]
    pub fn with_compression(self, is_offered: bool) -> Self {
        Self(self.0.with_compression(is_offered))
    }

    pub fn let_windows_grow(&mut self) {
        self.0.let_windows_grow();
    }

    pub fn handle_bytes(&mut self, now: Instant, bytes: &mut BytesMut) {
        self.0.handle_bytes(now, bytes);
    }

    pub fn handle_transport_closed(&mut self, rest: &[u8], has_failed: bool) {
        self.0.handle_transport_closed(rest, has_failed.then(|| "injected by the fuzzer".to_owned()));
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        self.0.handle_timeout(now);
        self.0.release_buffers();
    }

    pub fn handle_write_progress(&mut self, now: Instant) {
        self.0.handle_write_progress(now);
    }

    pub fn open_call(&mut self, now: Instant, call: NewCall) -> Result<u64, Status> {
        let NewCall { payload, timeout, request_id, streaming, items_follow } = call;
        let head = CallHead { timeout, request_id, streaming, items_follow, ..CallHead::plain("Fuzz/call") };
        self.0.open_call(now, &head, &payload).map(StreamId::to_bits)
    }

    pub fn close_call(&mut self, id: u64) {
        self.0.close_call(StreamId::from_bits(id));
    }

    pub fn send_response(&mut self, id: u64, response: Option<Bytes>, items_follow: bool) -> bool {
        let error = || Status::new(Reason::Panicked, Executed::Yes, "injected by the fuzzer");
        let result = response.map(|payload| (ResponseKind::Ok, payload, None)).ok_or_else(error);
        self.0.send_response(StreamId::from_bits(id), result, items_follow)
    }

    pub fn go_away(&mut self) {
        self.0.go_away("requested by the fuzzer");
    }

    /// Returns `Some(true)` if all items were queued, `Some(false)` if the writer has to wait, and `None` if the stream
    /// is closed.
    pub fn write_items(&mut self, id: u64, items: &mut VecDeque<Bytes>) -> Option<bool> {
        let mut rest = items.drain(..).collect::<ItemQueue>();
        let status = self.0.write_items(StreamId::from_bits(id), &mut rest);
        items.extend(std::iter::from_fn(|| rest.pop()));
        match status {
            WriteStatus::Done => Some(true),
            WriteStatus::Blocked => Some(false),
            WriteStatus::Closed => None,
        }
    }

    pub fn finish_stream(&mut self, id: u64, complete: bool) {
        let error = || Status::new(Reason::StreamAborted, Executed::Yes, "injected by the fuzzer");
        self.0.finish_stream(StreamId::from_bits(id), if complete { Ok(()) } else { Err(error()) });
    }

    pub fn read_items(&mut self, id: u64) -> ReadResult {
        let mut batch = ItemQueue::default();
        let end = match self.0.read_items(StreamId::from_bits(id), &mut batch) {
            ReadStatus::Items | ReadStatus::Pending => None,
            ReadStatus::Ended(end) => Some(end),
        };
        (std::iter::from_fn(|| batch.pop()).collect(), end)
    }

    pub fn stop_reading(&mut self, id: u64) {
        self.0.stop_reading(StreamId::from_bits(id));
    }

    pub fn poll_output(&mut self) -> Option<Event> {
        Some(match self.0.poll_output()? {
            ConnectionOutput::Ready => Event::Ready,
            ConnectionOutput::CallReceived(call) => Event::CallReceived {
                id: call.id.to_bits(),
                payload: call.payload,
                request_id: call.head.request_id,
                streaming: call.head.streaming,
                items_follow: call.head.items_follow,
            },
            ConnectionOutput::CallCancelled(id) => Event::CallCancelled(id.to_bits()),
            ConnectionOutput::ResponseReceived { id, result, items_follow, .. } => {
                let result = result.map(|(_, payload, _)| payload);
                Event::ResponseReceived { id: id.to_bits(), result, items_follow }
            }
            ConnectionOutput::StreamReadable(id) => Event::StreamReadable(id.to_bits()),
            ConnectionOutput::StreamWritable(id) => Event::StreamWritable(id.to_bits()),
            ConnectionOutput::PeerDraining => Event::PeerDraining,
            ConnectionOutput::Closed(reason) => Event::Closed(reason),
        })
    }

    pub fn poll_transmit(&mut self, out: &mut BytesMut) -> bool {
        let has_data = self.0.poll_transmit_bytes(out);
        #[cfg(feature = "lz4")]
        if self.0.compresses() {
            compress_frames(out);
        }
        has_data
    }

    pub fn next_timeout(&self) -> Option<Instant> {
        self.0.next_timeout()
    }

    pub fn wants_read(&self) -> bool {
        self.0.wants_read()
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub fn is_idle(&self) -> bool {
        self.0.is_idle()
    }

    pub fn is_call_running(&self, id: u64) -> bool {
        self.0.is_call_running(StreamId::from_bits(id))
    }

    /// Checks the counters and limits of the connection. Returns the number of bytes that wait to be sent.
    pub fn audit(&self) -> usize {
        self.0.audit().unsent_bytes
    }

    /// Returns the number of bytes by which the windows of all streams have grown.
    pub fn window_growth(&self) -> usize {
        self.0.audit().window_growth
    }

    /// Returns whether the connection uses no resources.
    pub fn is_empty(&self) -> bool {
        self.0.audit() == wire::ConnectionUsage::default()
    }
}

/// Converts a message of the named codec to JSON.
pub fn named_to_json(message: &[u8]) -> Option<Bytes> {
    crate::codec::named_to_json(message).ok()
}

/// Decodes the plain JSON of the only argument of a method.
pub fn decode_plain<T: serde::Serialize + serde::de::DeserializeOwned + 'static>(
    json: &[u8],
) -> Result<T, crate::CodecError> {
    use crate::codec::{Parameters, plain};

    let message = [plain::PREFIX, b"[", json, b"]"].concat();
    plain::decode(&message, Parameters { names: &["value"], aliases: &[] }).map(|(value,)| value)
}

/// Decodes a message of the named codec or of JSON, with the checks of a generated server.
pub fn decode_with_names<T: serde::Serialize + serde::de::DeserializeOwned + 'static>(
    message: &[u8],
) -> Result<T, crate::CodecError> {
    crate::codec::decode_with_names(message, None)
}
