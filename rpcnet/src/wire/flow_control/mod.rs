//! Flow control for the streams of a call.
//!
//! A receiver grants *credit* to its sender, in bytes. Credit limits the items that are in transit or unread. It is
//! granted again in portions of at least an eighth of the window while the items are read. The [window] grows for a reader
//! that keeps up.
//!
//! A frame with items costs its payload plus its header. Small items can share a frame, in which each item is prefixed
//! with its length. Even empty items therefore use credit.
//!
//! The design follows the flow control of HTTP/2 (<https://www.rfc-editor.org/rfc/rfc9113#section-5.2>), but has no
//! window for the entire connection. With such a window, one unread stream can block all others. The number of streams
//! is limited instead.

mod item_queue;
mod pack;
mod receiving_stream;
mod round_trip;
mod sending_stream;
mod window;

pub(crate) use item_queue::ItemQueue;
pub(crate) use receiving_stream::{ReadStatus, ReceivingStream};
pub(super) use round_trip::RoundTrip;
pub(crate) use sending_stream::SendingStream;
pub(super) use window::LearnedWindow;

use super::frame::{FrameKind, HEADER_BYTES};

/// The two streams of a call.
#[derive(Debug, Default)]
pub(crate) struct CallStreams {
    /// The stream that this end sends.
    pub(crate) sending: SendingStream,
    /// The stream that the peer sends.
    pub(crate) receiving: ReceivingStream,
    /// The incomplete response has announced a stream.
    pub(super) response_stream_announced: bool,
}

impl CallStreams {
    /// Creates the streams of a call that this end opens. `window` is present if this end sends a stream.
    pub(super) fn for_outbound_call(window: Option<u32>) -> Self {
        Self { sending: window.map(SendingStream::with_window).unwrap_or_default(), ..Self::default() }
    }
}

/// Returns the credit that a frame with this payload size uses. The header of BULK is free, because its bytes count as they arrive.
fn credit_cost(kind: FrameKind, payload: usize) -> usize {
    if kind == FrameKind::Bulk { payload } else { payload + HEADER_BYTES }
}
