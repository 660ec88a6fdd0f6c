//! A message whose frames are still arriving.

use bytes::{Buf, Bytes};

use super::{
    frame::{BulkHead, Frame, flags},
    stream_memory::AnnouncedBytes,
};
use crate::base::READ_CAPACITY_MIN;

/// The factor by which a buffer of unknown length grows. With `Vec`'s factor of 2, the moves to larger buffers copy up to twice the
/// size of the message.
const GROWTH: usize = 4;

/// The received part of a message or an item that is longer than a frame.
#[derive(Debug, Default)]
pub(super) struct PartialMessage {
    /// The padding, and then `len` bytes. Empty while it is lent.
    buffer: Vec<u8>,
    len: usize,
    announced: Option<AnnouncedBytes>,
}

impl PartialMessage {
    pub(super) fn new(first_payload: &[u8]) -> Self {
        Self { buffer: first_payload.to_vec(), len: first_payload.len(), announced: None }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Allocates the final buffer once, if `reserve` grants the length of the message.
    pub(super) fn allocate(&mut self, head: BulkHead, reserve: impl FnOnce(usize) -> Option<AnnouncedBytes>) {
        let length = self.len.saturating_add(head.remaining);
        if self.announced.is_none()
            && let Some(announced) = reserve(length)
        {
            let mut buffer = Vec::with_capacity(usize::from(head.padding) + length + READ_CAPACITY_MIN);
            buffer.resize(head.padding.into(), 0);
            buffer.extend_from_slice(&self.buffer);
            (self.buffer, self.announced) = (buffer, Some(announced));
        }
    }

    /// Takes the buffer, if it has room for a read of `missing` bytes.
    pub(super) fn lend_buffer(&mut self, missing: usize) -> Option<Vec<u8>> {
        let room = self.buffer.spare_capacity_mut().len().saturating_sub(READ_CAPACITY_MIN);
        (room >= missing).then(|| std::mem::take(&mut self.buffer))
    }

    pub(super) fn return_buffer(&mut self, buffer: Vec<u8>) {
        self.buffer = buffer;
    }

    /// Appends the payload of a frame, or only counts it if it is already in the buffer.
    pub(super) fn push(&mut self, frame: &Frame<'_>) {
        if frame.payload.len() > self.buffer.spare_capacity_mut().len() {
            let spare = if frame.header.has_flag(flags::END) { 0 } else { (GROWTH - 1) * self.len };
            self.buffer.reserve_exact(frame.payload.len().max(spare));
        }
        self.buffer.extend_from_slice(frame.payload);
        self.len += frame.header.payload_len;
    }

    /// Returns the complete message.
    pub(super) fn finish(mut self) -> Bytes {
        // An allocator can copy a buffer to shrink it, so one of the announced length stays as it is.
        if self.buffer.spare_capacity_mut().len() != READ_CAPACITY_MIN {
            self.buffer.shrink_to_fit();
        }

        let mut message = Bytes::from(self.buffer);
        message.advance(message.len() - self.len);
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{
        StreamId,
        frame::{FrameHeader, FrameKind},
    };

    #[test]
    fn a_message_of_16_frames_is_moved_twice() {
        let frame = [7; 1 << 10];
        let mut message = PartialMessage::new(&frame);
        let mut moved = 0;
        for number in 2..=16 {
            let (length, capacity) = (message.len(), message.buffer.capacity());
            let header = FrameHeader {
                flags: if number == 16 { flags::END } else { 0 },
                payload_len: frame.len(),
                ..FrameHeader::without_body(FrameKind::Data, StreamId::from_bits(0))
            };
            message.push(&Frame { header, head: &[], payload: &frame });

            moved += if message.buffer.capacity() == capacity { 0 } else { length };
            assert!(message.buffer.capacity() <= GROWTH * message.len());
        }

        assert_eq!(moved, 5 << 10);
        assert_eq!(message.finish(), [7; 16 << 10][..]);
    }
}
