//! Utilities of the fuzz targets.
//!
//! Run a target from the root of the repository. This needs `cargo install --locked cargo-fuzz` and works with a stable toolchain:
//!
//! ```text
//! cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none frames
//! ```

use bytes::BytesMut;
use rpcnet::{
    Limits,
    fuzzing::{Event, FuzzConnection},
};

/// Splits fuzzer input into the pieces in which a connection receives it.
///
/// The first byte is the number of lengths, the lengths follow, then the data. The lengths repeat until the data ends.
pub fn split_into_pieces(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (count, rest) = data.split_first().unwrap_or((&0, &[]));
    let (lengths, mut rest) = rest.split_at(usize::from(count % 16).min(rest.len()));
    let mut lengths = lengths.iter().map(|length| usize::from(*length) + 1).cycle();
    std::iter::from_fn(move || {
        let length = lengths.next().unwrap_or(usize::MAX).min(rest.len());
        let (piece, remaining) = rest.split_at(length);
        rest = remaining;
        (!piece.is_empty()).then_some(piece)
    })
}

/// Returns limits that are low enough for a fuzzer to reach.
pub fn small_limits() -> Limits {
    let mut limits = Limits::default();
    limits.message_bytes_max = 100_000;
    limits.calls_max = 8;
    limits.streams_max = 3;
    limits.stream_window = 4 << 10;
    limits.buffered_bytes_max = 150_000;
    limits.unsent_bytes_max = 50_000;
    limits.queued_bytes_max = 200_000;
    limits
}

/// Takes all bytes that `connection` has ready to send.
pub fn take_outgoing(connection: &mut FuzzConnection) -> BytesMut {
    let (mut all, mut out) = (BytesMut::new(), BytesMut::new());
    while connection.poll_transmit(&mut out) {
        all.extend_from_slice(&out.split());
    }
    all
}

/// Takes all pending events of `connection`.
pub fn drain_events(connection: &mut FuzzConnection) -> Vec<Event> {
    std::iter::from_fn(|| connection.poll_output()).collect()
}
