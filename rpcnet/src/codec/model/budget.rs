//! Limits the memory of a decoded value, and the work of its checks, to a multiple of the length of its message.
//!
//! The decoders count the size of all elements, and of values behind a pointer such as `Box`. Otherwise a list of large enums,
//! each encoded in one byte, could take hundreds of times the memory of the message.

use std::cell::Cell;

use crate::codec::CodecError;

/// The memory of the decoded value per byte of the message. Usual data takes up to 24 bytes: an empty `String`.
const MEMORY_PER_BYTE: usize = 32;

/// The memory that the value of any message may take, so that short lists can contain large elements.
const MEMORY_MIN: usize = 1 << 20;

thread_local! {
    /// The memory of the values that this thread has decoded, in bytes. Wraps around.
    static DECODED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Measures the memory of the lists, maps and boxes that this thread decodes.
#[derive(Clone, Copy)]
pub(crate) struct DecodedBytes {
    at_start: usize,
}

impl DecodedBytes {
    #[inline]
    pub(crate) fn start() -> Self {
        Self { at_start: DECODED_BYTES.get() }
    }

    /// Returns the bytes since the start.
    #[inline]
    pub(crate) fn count(self) -> usize {
        DECODED_BYTES.get().wrapping_sub(self.at_start)
    }

    /// Removes the bytes since the start from all measurements, after their values were dropped.
    pub(in crate::codec) fn discard(self) {
        DECODED_BYTES.set(self.at_start);
    }
}

/// The memory that the value of a message may take, in bytes.
#[derive(Debug)]
pub(in crate::codec) struct MemoryBudget {
    total: usize,
    left: usize,
}

impl MemoryBudget {
    #[inline]
    pub(in crate::codec) fn bytes_for(message_len: usize) -> usize {
        message_len.saturating_mul(MEMORY_PER_BYTE).saturating_add(MEMORY_MIN)
    }

    #[inline]
    pub(in crate::codec) fn for_message_len(message_len: usize) -> Self {
        let total = Self::bytes_for(message_len);
        Self { total, left: total }
    }

    #[inline]
    pub(in crate::codec) fn has(&self, bytes: usize) -> bool {
        bytes <= self.left
    }

    #[inline]
    pub(in crate::codec) fn consume(&mut self, bytes: usize) -> Result<(), CodecError> {
        self.left = self.left.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }
}

impl Drop for MemoryBudget {
    fn drop(&mut self) {
        DECODED_BYTES.set(DECODED_BYTES.get().wrapping_add(self.total - self.left));
    }
}

#[cold]
fn exceeded() -> CodecError {
    CodecError::new(format_args!(
        "the decoded value takes more than {MEMORY_PER_BYTE} times the memory of its message; put large fields that are often \
         empty into a `Box`, or send several messages"
    ))
}

/// The work that the passes over a message may still take, in bytes that are decoded.
pub(in crate::codec) struct WorkBudget(usize);

impl WorkBudget {
    /// The work of a pass besides its bytes.
    pub(in crate::codec) const PER_PASS: usize = 256;

    pub(in crate::codec) fn for_message_len(message_len: usize) -> Self {
        let work = |per_byte: usize, min: usize| message_len.saturating_mul(per_byte).saturating_add(min);

        // The second limit applies from 341 KiB, so that a large request does not hold its thread for long.
        Self(work(64, 1 << 20).min(work(16, 17 << 20)))
    }

    pub(in crate::codec) fn spend(&mut self, work: usize) -> Result<(), CodecError> {
        self.0 = self.0.checked_sub(work).ok_or_else(|| {
            CodecError::new(
                "too many different values inside `tag`, `untagged` or `flatten` need a conversion or a check; send integers as \
                 numbers, use the names that the type writes, or send several smaller requests",
            )
        })?;
        Ok(())
    }
}
