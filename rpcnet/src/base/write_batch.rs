//! The bytes of one write to a transport.

use std::iter;

use bytes::{Bytes, BytesMut};

/// The size from which a payload is not copied. Below it, the copy costs less than another buffer in the system call.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// A sequence of bytes that refers to its large payloads instead of copying them, for a vectored write.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// All bytes except the shared payloads.
    copied: BytesMut,
    /// Each payload with the position in `copied` at which it belongs.
    shared: Vec<(usize, Bytes)>,
    shared_len: usize,
}

impl WriteBatch {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.copied.len() + self.shared_len
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the buffer to which bytes are appended.
    #[inline]
    pub(crate) fn tail(&mut self) -> &mut BytesMut {
        &mut self.copied
    }

    /// Appends `part`, which is a slice of `payload`. A large part keeps all of `payload` in memory until the batch is cleared.
    #[inline]
    pub(crate) fn push_slice_of(&mut self, payload: &Bytes, part: &[u8]) {
        if part.len() < SHARED_BYTES_MIN {
            self.copied.extend_from_slice(part);
        } else {
            self.shared.push((self.copied.len(), payload.slice_ref(part)));
            self.shared_len += part.len();
        }
    }

    /// Returns all bytes, unless the batch consists of several buffers.
    #[inline]
    pub(crate) fn as_contiguous(&self) -> Option<&[u8]> {
        self.shared.is_empty().then_some(&self.copied)
    }

    /// Copies the shared payloads, and returns all bytes.
    pub(crate) fn make_contiguous(&mut self) -> &mut BytesMut {
        if !self.shared.is_empty() {
            let mut copied = BytesMut::with_capacity(self.len());
            self.slices_from(0).for_each(|slice| copied.extend_from_slice(slice));
            *self = Self { copied, ..Self::default() };
        }
        &mut self.copied
    }

    /// Returns the bytes after the first `skipped` ones, in slices that are not empty.
    pub(crate) fn slices_from(&self, mut skipped: usize) -> impl Iterator<Item = &[u8]> {
        let shared = self.shared.iter().map(|(position, payload)| (*position, &payload[..]));
        let mut start = 0;
        let slices =
            shared.chain(iter::once((self.copied.len(), &[][..]))).flat_map(move |(position, payload)| {
                [&self.copied[std::mem::replace(&mut start, position)..position], payload]
            });

        slices.filter_map(move |slice| {
            let skipped_here = skipped.min(slice.len());
            skipped -= skipped_here;
            Some(&slice[skipped_here..]).filter(|rest| !rest.is_empty())
        })
    }

    /// Removes all bytes. Keeps the memory for the next ones if it is at most `capacity_max`.
    #[inline]
    pub(crate) fn clear(&mut self, capacity_max: usize) {
        if self.copied.capacity() > capacity_max {
            self.copied = BytesMut::new();
        }
        self.copied.clear();
        self.shared.clear();
        self.shared_len = 0;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn large_payloads_are_not_copied() {
        let payload = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        let mut batch = WriteBatch::default();
        batch.tail().extend_from_slice(b"header");
        batch.push_slice_of(&payload, &payload);

        let slices: Vec<_> = batch.slices_from(0).collect();
        assert_eq!(slices[0], b"header");
        assert_eq!(slices[1].as_ptr(), payload.as_ptr());
    }

    proptest! {
        #[test]
        fn bytes_keep_their_order_from_each_offset(
            lengths in prop::collection::vec(prop_oneof![0..3usize, SHARED_BYTES_MIN..SHARED_BYTES_MIN + 3], 0..6),
            skipped in any::<prop::sample::Index>(),
        ) {
            let mut batch = WriteBatch::default();
            let mut expected = Vec::new();
            for (number, length) in lengths.into_iter().enumerate() {
                let payload = Bytes::from(vec![number as u8; length]);
                batch.push_slice_of(&payload, &payload);
                expected.extend_from_slice(&payload);
            }

            let skipped = skipped.index(expected.len() + 1);
            assert_eq!(batch.len(), expected.len());
            assert_eq!(batch.slices_from(skipped).collect::<Vec<_>>().concat(), expected[skipped..]);
            assert_eq!(batch.make_contiguous()[..], expected);
        }
    }
}
