//! A message whose frames are still arriving.

use bytes::Bytes;

/// The factor by which the buffer grows. With `Vec`'s factor of 2, the moves to larger buffers copy up to twice the size of the
/// message. A peer cannot announce the size instead, because it could reserve memory without sending data.
const GROWTH: usize = 4;

/// The received part of a message or an item that is longer than a frame.
#[derive(Debug, Default)]
pub(super) struct PartialMessage(Vec<u8>);

impl PartialMessage {
    pub(super) fn new(first_payload: &[u8]) -> Self {
        Self(first_payload.to_vec())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the payload of a frame. `is_last` is true for the frame that completes the message.
    pub(super) fn push(&mut self, payload: &[u8], is_last: bool) {
        let length = self.0.len();
        if length + payload.len() > self.0.capacity() {
            let spare = if is_last { 0 } else { (GROWTH - 1) * length };
            self.0.reserve_exact(payload.len().max(spare));
        }
        self.0.extend_from_slice(payload);
    }

    /// Returns the complete message, without the spare capacity.
    pub(super) fn finish(self) -> Bytes {
        self.0.into_boxed_slice().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_16_frames_is_moved_twice() {
        let frame = [7; 1 << 10];
        let mut message = PartialMessage::new(&frame);
        let mut moved = 0;
        for number in 2..=16 {
            let (length, capacity) = (message.len(), message.0.capacity());
            message.push(&frame, number == 16);

            moved += if message.0.capacity() == capacity { 0 } else { length };
            assert!(message.0.capacity() <= GROWTH * message.len());
        }

        assert_eq!(moved, 5 << 10);
        assert_eq!(message.finish(), [7; 16 << 10][..]);
    }
}
