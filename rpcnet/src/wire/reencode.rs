//! Decodes and re-encodes single frames and hellos. Used by the fuzz targets.

use bytes::{Buf, Bytes, BytesMut};

use super::{
    frame::{Frame, FrameKind, HEADER_BYTES},
    head::{CallHead, ReplyHead},
    hello::{EXTENSION_MAX, Hello},
    limits::{FRAME_HEAD_MAX, FRAME_PAYLOAD_MAX},
    output::CloseReason,
};

/// The maximum number of buffered bytes of an incomplete frame.
pub const INCOMPLETE_FRAME_BYTES_MAX: usize = HEADER_BYTES + FRAME_HEAD_MAX + FRAME_PAYLOAD_MAX;

/// The maximum size of a hello.
pub const HELLO_BYTES_MAX: usize = 26 + EXTENSION_MAX;

/// The bytes of a frame that was decoded and encoded again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReencodedFrame {
    /// Whether this version knows the kind of the frame. The number of an unknown kind is not kept.
    is_known_kind: bool,
    bytes: Bytes,
}

impl ReencodedFrame {
    /// Returns whether the bytes equal the original. Ignores the number of an unknown kind.
    pub fn matches_original(&self, bytes: &[u8]) -> bool {
        let kind = 4;
        self.bytes.len() == bytes.len()
            && self
                .bytes
                .iter()
                .zip(bytes)
                .enumerate()
                .all(|(at, (a, b))| a == b || at == kind && !self.is_known_kind)
    }

    /// Returns the length of the frame, including its header.
    pub fn byte_len(&self) -> usize {
        self.bytes.len()
    }
}

/// Removes a frame from the front of `bytes`, and checks that re-encoding preserves the head of a call or response.
pub fn decode_frame(bytes: &mut BytesMut) -> Result<Option<ReencodedFrame>, CloseReason> {
    let Some(frame) = Frame::decode(&mut &bytes[..])? else { return Ok(None) };
    match frame.header.kind {
        FrameKind::Call => check_call_head_round_trip(frame.head, frame.header.flags),
        FrameKind::Reply | FrameKind::Reset => check_reply_head_round_trip(frame.head),
        _ => {}
    }
    let is_known_kind = frame.header.kind != FrameKind::Unknown;
    let reencoded = [&frame.header.encode()[..], frame.head, frame.payload].concat();
    bytes.advance(reencoded.len());
    Ok(Some(ReencodedFrame { is_known_kind, bytes: reencoded.into() }))
}

fn check_call_head_round_trip(bytes: &[u8], flags: u8) {
    let Some(head) = CallHead::decode(bytes, flags) else { return };
    let mut reencoded = BytesMut::new();
    head.encode(&mut reencoded);
    assert_eq!(reencoded.len(), head.encoded_len(), "`encoded_len` matches the encoding");
    assert!(reencoded.len() <= bytes.len(), "the encoding is not longer than the original");
    assert_eq!(CallHead::decode(&reencoded, head.flags()), Some(head));
}

fn check_reply_head_round_trip(bytes: &[u8]) {
    let Some(head) = ReplyHead::decode(bytes) else { return };
    let mut reencoded = BytesMut::new();
    head.encode(&mut reencoded);
    assert_eq!(reencoded.len(), head.encoded_len(), "`encoded_len` matches the encoding");
    assert_eq!(ReplyHead::decode(&reencoded), Some(head));
}

/// Checks that a hello is equal after re-encoding. Returns false if `bytes` does not start with a valid hello.
pub fn check_hello_round_trip(bytes: &[u8]) -> bool {
    let Ok(Some((hello, methods))) = Hello::decode(&mut bytes.into()) else { return false };
    let mut reencoded = BytesMut::new();
    hello.encode(&methods, &mut reencoded);
    assert_eq!(Hello::decode(&mut reencoded), Ok(Some((hello, methods))));
    assert!(reencoded.is_empty(), "`decode` removes the entire hello");
    true
}
