//! An encoded message that refers to the large `Bytes` of its value instead of containing them.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

/// The initial space for a read: enough for a few calls, and small enough for thousands of idle connections. A read into the buffer
/// of a message also takes this many of the following bytes, so that the next header needs no read of its own.
pub(crate) const READ_CAPACITY_MIN: usize = 1 << 10;

/// A part of an encoded message that the encoder has not copied.
///
/// Stores and the code of users see only whole messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attachment {
    /// The number of copied bytes in front of it.
    pub(crate) position: usize,
    pub(crate) bytes: Bytes,
}

impl Attachment {
    /// The minimum length. It exceeds two frames, so that a cancelled call leaves only a copy of its first frame in the outbox.
    pub(crate) const LEN_MIN: usize = 192 << 10;
}

/// An encoded message with its attachments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Payload<'m> {
    pub(crate) copied: &'m Bytes,
    pub(crate) attachments: &'m [Attachment],
}

impl<'m> From<&'m Bytes> for Payload<'m> {
    #[inline]
    fn from(copied: &'m Bytes) -> Self {
        Self { copied, attachments: &[] }
    }
}

impl Payload<'_> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        self.copied.len() + self.attachments.iter().map(|attachment| attachment.bytes.len()).sum::<usize>()
    }

    /// Returns the number of bytes in front of the message that align its longest attachment. The decoder copies unaligned `Bytes`.
    pub(crate) fn padding(self) -> u8 {
        let longest = self.attachments.iter().enumerate().max_by_key(|(_, part)| part.bytes.len());
        let Some((index, longest)) = longest else { return 0 };

        let earlier: usize = self.attachments[..index].iter().map(|part| part.bytes.len()).sum();
        ((longest.position + earlier).wrapping_neg() % align_of::<u128>()) as u8
    }

    /// Returns the parts of the message in their order.
    pub(crate) fn to_parts(self) -> PayloadParts {
        let mut parts = VecDeque::with_capacity(2 * self.attachments.len() + 1);
        let mut start = 0;
        for Attachment { position, bytes } in self.attachments {
            parts.extend([self.copied.slice(start..*position), bytes.clone()]);
            start = *position;
        }

        parts.push_back(self.copied.slice(start..));
        PayloadParts { parts, len: self.len() }
    }

    /// Returns the message in one piece.
    pub(crate) fn to_contiguous(self) -> Bytes {
        let mut message = Vec::with_capacity(self.len());
        self.to_parts().take(self.len(), |_, part| message.extend_from_slice(part));
        message.into()
    }
}

/// Copies a message whose [padding](Payload::padding) has moved its start, for untyped code that can read it as numbers.
pub(crate) fn align_start(message: Bytes) -> Bytes {
    if message.as_ptr().cast::<u128>().is_aligned() { message } else { Bytes::copy_from_slice(&message) }
}

/// The unsent parts of a message.
#[derive(Debug)]
pub(crate) struct PayloadParts {
    parts: VecDeque<Bytes>,
    len: usize,
}

impl PayloadParts {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Removes up to `count` bytes, and calls `write` for each piece, with the buffer that contains the piece and the piece itself.
    pub(crate) fn take(&mut self, mut count: usize, mut write: impl FnMut(&Bytes, &[u8])) {
        while count > 0
            && let Some(part) = self.parts.front_mut()
        {
            let taken = count.min(part.len());
            write(part, &part[..taken]);
            part.advance(taken);
            (count, self.len) = (count - taken, self.len - taken);

            if part.is_empty() {
                self.parts.pop_front();
            }
        }
    }
}
