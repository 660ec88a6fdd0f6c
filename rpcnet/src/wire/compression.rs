//! Compresses the payloads of frames with LZ4.
//!
//! ```text
//!  0        4              8
//! +--------+--------------+-----------+---------+
//! | length | block length | LZ4 block | padding |
//! +--------+--------------+-----------+---------+
//!   u32      u32
//! ```
//!
//! The unit is the frame, not the message. A receiver restores a frame and then handles it like any other, so each limit, reservation
//! and credit counts the original bytes, and no input makes it decompress more than one frame ahead of these checks. Little is lost:
//! LZ4 refers back at most 64 KiB.
//!
//! Frames share no state. The size of one call therefore reveals nothing about the content of another.

use bytes::{Buf, BufMut, BytesMut};

use super::{
    frame::{Frame, FrameHeader, FrameKind, flags},
    hello::MAGIC,
    limits::FRAME_PAYLOAD_MAX,
    output::CloseReason,
};

/// The size from which payloads are compressed. A smaller frame fits into one packet anyway.
const PAYLOAD_BYTES_MIN: usize = 1 << 10;

/// The maximum ratio of the original to the compressed payload. Part of the protocol: it limits the work and the memory that one
/// read can cause. LZ4 alone reaches 255.
const RATIO_MAX: usize = 32;

/// The size of the two lengths before the block.
const PREFIX_BYTES: usize = 8;

/// Compresses the large payloads in the bytes of a write. It needs no state, so the driver calls it without the connection's lock.
pub(crate) fn compress_frames(write: &mut BytesMut) {
    let is_large = |frame: &Frame<'_>| carries_message(frame) && frame.payload.len() >= PAYLOAD_BYTES_MIN;
    if write.starts_with(&MAGIC) || !frames(write).any(|frame| is_large(&frame)) {
        return;
    }

    let mut out = BytesMut::with_capacity(write.capacity());
    let mut buffer = Vec::new();
    for frame in frames(write) {
        let (flags, payload) = match is_large(&frame) && compress(frame.payload, &mut buffer) {
            true => (frame.header.flags | flags::COMPRESSED, &buffer[..]),
            false => (frame.header.flags, frame.payload),
        };

        out.put_slice(&FrameHeader { flags, payload_len: payload.len(), ..frame.header }.encode());
        out.put_slice(frame.head);
        out.put_slice(payload);
    }
    *write = out;
}

fn frames(mut write: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    std::iter::from_fn(move || Frame::decode(&mut write).expect("this end has encoded the frames"))
}

fn carries_message(frame: &Frame<'_>) -> bool {
    matches!(frame.header.kind, FrameKind::Call | FrameKind::Reply | FrameKind::Data | FrameKind::Pack)
}

/// Writes the compressed form of `payload` to `out`. Returns false if it is not shorter.
fn compress(payload: &[u8], out: &mut Vec<u8>) -> bool {
    out.resize(PREFIX_BYTES + lz4_flex::block::get_maximum_output_size(payload.len()), 0);
    let (mut prefix, block) = out.split_at_mut(PREFIX_BYTES);
    let Ok(block_len) = lz4_flex::block::compress_into(payload, block) else { return false };

    prefix.put_u32_le(payload.len() as u32);
    prefix.put_u32_le(block_len as u32);

    // The padding must be zeros, and not what an earlier frame has left in the buffer.
    out.truncate(PREFIX_BYTES + block_len);
    out.resize(out.len().max(payload.len().div_ceil(RATIO_MAX)), 0);
    out.len() < payload.len()
}

/// Returns the original of a frame. If it is compressed, its payload is restored in `buffer`.
pub(super) fn decompress_frame<'a>(
    frame: Frame<'a>,
    buffer: &'a mut Vec<u8>,
) -> Result<Frame<'a>, CloseReason> {
    if !frame.header.has_flag(flags::COMPRESSED) || !carries_message(&frame) {
        return Ok(frame);
    }

    decompress(frame.payload, buffer).ok_or_else(|| {
        CloseReason::violation(format_args!(
            "invalid compressed payload for call {:?}",
            frame.header.stream_id
        ))
    })?;

    let flags = frame.header.flags & !flags::COMPRESSED;
    let header = FrameHeader { flags, payload_len: buffer.len(), ..frame.header };
    Ok(Frame { header, head: frame.head, payload: buffer })
}

fn decompress(payload: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut rest = payload;
    let length = rest.try_get_u32_le().ok()? as usize;
    let block_len = rest.try_get_u32_le().ok()? as usize;
    let block = rest.get(..block_len)?;
    if length > FRAME_PAYLOAD_MAX || length > payload.len() * RATIO_MAX {
        return None;
    }

    // The buffer is cleared, so that not even a fault of the decoder could show one call the bytes of another.
    out.clear();
    out.resize(length, 0);
    let written = lz4_flex::block::decompress_into(block, out).ok()?;
    (written == length).then_some(())
}
