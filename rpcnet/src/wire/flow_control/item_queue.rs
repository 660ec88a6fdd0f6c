//! A queue of stream items, for sending and for receiving.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::pack;
use crate::base::{Attachment, Payload};

/// Items below this size are copied into a shared buffer. Larger items are kept separately to avoid the copy.
const LARGE_ITEM_BYTES_MIN: usize = 16 << 10;

/// Stream items in order.
#[derive(Debug, Default)]
pub(crate) struct ItemQueue {
    /// The small items, each prefixed with its length.
    small: BytesMut,
    runs: VecDeque<ItemRun>,
    /// The total size of the items, including the length prefixes of the small ones.
    byte_len: usize,
}

/// A sequence of items that are stored in the same way.
#[derive(Debug)]
enum ItemRun {
    /// Small items that occupy this number of bytes in `ItemQueue::small`.
    Small(usize),
    /// An item and its [padding](Payload::padding).
    Large(Bytes, u8),
}

impl ItemQueue {
    pub(crate) fn push(&mut self, item: Bytes) {
        if item.len() < LARGE_ITEM_BYTES_MIN {
            self.small.reserve(pack::ITEM_LENGTH_BYTES + item.len());
            self.small.put_u16_le(item.len() as u16);
            self.small.put_slice(&item);
            self.extend_small_run(pack::ITEM_LENGTH_BYTES + item.len());
        } else {
            self.push_large(item, 0);
        }
    }

    fn push_large(&mut self, item: Bytes, padding: u8) {
        self.byte_len += item.len();
        self.runs.push_back(ItemRun::Large(item, padding));
    }

    /// Appends the item that `encode` adds to the end of a buffer. A small item is written in place, as a part of its PACK frame.
    #[inline]
    pub(crate) fn push_with<E>(
        &mut self,
        encode: impl FnOnce(&mut BytesMut, &mut Vec<Attachment>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (prefix_at, item_at) = (self.small.len(), self.small.len() + pack::ITEM_LENGTH_BYTES);
        self.small.extend_from_slice(&[0; pack::ITEM_LENGTH_BYTES]);
        let mut attachments = Vec::new();
        encode(&mut self.small, &mut attachments).inspect_err(|_| self.small.truncate(prefix_at))?;
        let length = self.small.len() - item_at;

        if !attachments.is_empty() {
            attachments.iter_mut().for_each(|attachment| attachment.position -= item_at);
            let item = Payload { copied: &self.split_off_item(prefix_at), attachments: &attachments };
            self.push_large(item.to_contiguous(), item.padding());
        } else if length < LARGE_ITEM_BYTES_MIN {
            self.small[prefix_at..item_at].copy_from_slice(&(length as u16).to_le_bytes());
            self.extend_small_run(pack::ITEM_LENGTH_BYTES + length);
        } else {
            let item = self.split_off_item(prefix_at);
            self.push(item);
        }
        Ok(())
    }

    /// Removes the last item from `small`. It takes the buffer, so that the queue does not keep its memory.
    fn split_off_item(&mut self, prefix_at: usize) -> Bytes {
        let earlier_items = BytesMut::from(&self.small[..prefix_at]);
        let buffer = std::mem::replace(&mut self.small, earlier_items);
        buffer.freeze().slice(prefix_at + pack::ITEM_LENGTH_BYTES..)
    }

    /// Appends the items of `other`. Large ones are shared, not copied.
    pub(crate) fn append(&mut self, other: &Self) {
        self.small.extend_from_slice(&other.small);
        for run in &other.runs {
            match run {
                ItemRun::Small(bytes) => self.extend_small_run(*bytes),
                ItemRun::Large(item, padding) => self.push_large(item.clone(), *padding),
            }
        }
    }

    /// Appends the items of a PACK frame.
    pub(super) fn push_pack(&mut self, pack: &[u8]) {
        self.small.extend_from_slice(pack);
        self.extend_small_run(pack.len());
    }

    #[inline]
    fn extend_small_run(&mut self, bytes: usize) {
        self.byte_len += bytes;
        match self.runs.back_mut() {
            Some(ItemRun::Small(run)) => *run += bytes,
            _ => self.runs.push_back(ItemRun::Small(bytes)),
        }
    }

    /// Removes the first item. A small item is copied, so that it does not keep the others in memory.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        match self.runs.front()? {
            ItemRun::Small(_) => self.pop_with(Bytes::copy_from_slice),
            ItemRun::Large(item, _) => {
                let item = item.clone();
                self.pop_with(|_| item)
            }
        }
    }

    /// Passes the first item to `read` and removes it.
    #[inline]
    pub(crate) fn pop_with<T>(&mut self, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let length = self.first_len()?;
        let (item, is_small) = match self.runs.front()? {
            ItemRun::Small(_) => (&self.small[pack::ITEM_LENGTH_BYTES..][..length], true),
            ItemRun::Large(item, _) => (&item[..], false),
        };
        let value = read(item);
        if is_small {
            self.skip_small_bytes(pack::ITEM_LENGTH_BYTES + length);
        } else {
            self.byte_len -= length;
            self.runs.pop_front();
        }
        Some(value)
    }

    /// Returns the first item and its padding, if it has a buffer of its own.
    #[inline]
    pub(crate) fn first_large(&self) -> Option<(&Bytes, u8)> {
        match self.runs.front()? {
            ItemRun::Small(_) => None,
            ItemRun::Large(item, padding) => Some((item, *padding)),
        }
    }

    /// Returns the length of the first item.
    #[inline]
    pub(crate) fn first_len(&self) -> Option<usize> {
        match self.runs.front()? {
            ItemRun::Small(_) => pack::first_item_len(&self.small),
            ItemRun::Large(item, _) => Some(item.len()),
        }
    }

    /// Returns the small items at the front of the queue in the format of a PACK frame: at most `bytes_max` bytes, and
    /// only items of at most `item_bytes_max` bytes.
    pub(super) fn front_pack(&self, bytes_max: usize, item_bytes_max: usize) -> &[u8] {
        match self.runs.front() {
            Some(ItemRun::Small(run)) => {
                &self.small[..pack::fitting_items_len(&self.small[..*run], bytes_max, item_bytes_max)]
            }
            _ => &[],
        }
    }

    /// Removes bytes that `front_pack` has returned.
    #[inline]
    pub(super) fn skip_small_bytes(&mut self, bytes: usize) {
        self.small.advance(bytes);
        self.byte_len -= bytes;
        if let Some(ItemRun::Small(run)) = self.runs.front_mut() {
            *run -= bytes;
            if *run == 0 {
                self.runs.pop_front();
            }
        }
    }

    /// Frees the buffer of an empty queue if it is large. A stream that has paused after a burst would keep it for long.
    pub(crate) fn release_large_buffer(&mut self) {
        if self.is_empty() && self.small.try_reclaim(2 * LARGE_ITEM_BYTES_MIN) {
            self.small = BytesMut::new();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the total size in bytes, including the length prefixes of small items.
    pub(crate) fn byte_len(&self) -> usize {
        self.byte_len
    }
}

#[cfg(any(test, fuzzing))]
impl Extend<Bytes> for ItemQueue {
    fn extend<I: IntoIterator<Item = Bytes>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

#[cfg(any(test, fuzzing))]
impl FromIterator<Bytes> for ItemQueue {
    fn from_iter<I: IntoIterator<Item = Bytes>>(items: I) -> Self {
        let mut queue = Self::default();
        queue.extend(items);
        queue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_only_a_large_buffer_without_items() {
        for (items, is_kept) in [(1, true), (60, false)] {
            let mut queue: ItemQueue = std::iter::repeat_n(Bytes::from_static(&[7; 1000]), items).collect();
            queue.release_large_buffer();
            assert_eq!(std::iter::from_fn(|| queue.pop()).count(), items);

            queue.release_large_buffer();
            assert_eq!(queue.small.try_reclaim(1000), is_kept);
        }
    }
}
