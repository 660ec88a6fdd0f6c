//! The payload of a PACK frame: complete items, each prefixed with its length as a `u16`.
//!
//! Small items share a frame because this halves the processor time per item.

/// The size of the length prefix.
pub(super) const ITEM_LENGTH_BYTES: usize = 2;

/// The reason why a pack is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PackError {
    /// The pack is empty or ends within an item.
    Malformed,
    /// An item exceeds the maximum size.
    TooLarge,
}

/// Returns the length of the first item.
pub(super) fn first_item_len(pack: &[u8]) -> Option<usize> {
    pack.first_chunk().map(|length| u16::from_le_bytes(*length).into())
}

/// Returns the total size of the first items that fit into `bytes_max`. Stops before the first item that is larger than
/// `item_bytes_max`.
pub(super) fn fitting_items_len(pack: &[u8], bytes_max: usize, item_bytes_max: usize) -> usize {
    let mut end = 0;
    while let Some(length) = pack.get(end..).and_then(first_item_len) {
        let next = end + ITEM_LENGTH_BYTES + length;
        if next > bytes_max.min(pack.len()) || length > item_bytes_max {
            break;
        }
        end = next;
    }
    end
}

/// Checks a received pack.
pub(super) fn validate_pack(pack: &[u8], item_bytes_max: usize) -> Result<(), PackError> {
    let valid_len = fitting_items_len(pack, pack.len(), item_bytes_max);
    match first_item_len(&pack[valid_len..]) {
        None if valid_len == pack.len() && valid_len > 0 => Ok(()),
        Some(length) if length > item_bytes_max && valid_len + ITEM_LENGTH_BYTES + length <= pack.len() => {
            Err(PackError::TooLarge)
        }
        _ => Err(PackError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACK: [u8; 9] = [1, 0, b'a', 0, 0, 2, 0, b'b', b'c'];

    #[test]
    fn accepts_only_complete_items() {
        assert_eq!(validate_pack(&PACK, 2), Ok(()));
        assert_eq!(validate_pack(&PACK[..5], 2), Ok(()), "the second item is empty");
        for cut in [0, 1, 2, 4, 6, 7, 8] {
            assert_eq!(validate_pack(&PACK[..cut], 2), Err(PackError::Malformed), "first {cut} bytes");
        }
    }

    #[test]
    fn distinguishes_too_large_items_from_truncated_ones() {
        assert_eq!(validate_pack(&PACK, 1), Err(PackError::TooLarge));
        assert_eq!(validate_pack(&PACK[..8], 1), Err(PackError::Malformed));
    }

    #[test]
    fn selects_only_complete_items_that_fit() {
        let lengths: Vec<_> =
            (0..=PACK.len()).map(|bytes_max| fitting_items_len(&PACK, bytes_max, 2)).collect();
        assert_eq!(lengths, [0, 0, 0, 3, 3, 5, 5, 5, 5, 9]);
        assert_eq!(fitting_items_len(&PACK, PACK.len(), 1), 5);
    }
}
