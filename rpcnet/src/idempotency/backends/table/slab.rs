//! Storage for the records, in chunks of fixed size: growing copies nothing, and allocates at most one chunk more than
//! needed.

use std::{
    ops::{Index, IndexMut},
    time::Duration,
};

use crate::idempotency::values::{Fingerprints, RecordId, StoredResponse};

/// Tenths of a second since the table was created. 32 bits are enough for 13 years.
pub(super) type Tick = u32;
pub(super) const TICK_DURATION: Duration = Duration::from_millis(100);

/// The position of an entry in a [`Slab`].
pub(super) type SlabIndex = u32;

/// The record of one request. With its share of the index it takes less than 100 bytes, plus the response.
#[derive(Debug)]
pub(super) struct RecordEntry {
    pub(super) record: RecordId,
    pub(super) fingerprints: Fingerprints,
    pub(super) state: EntryState,
    pub(super) ended_at: Tick,
    /// The index of the caller in the `CallerTable`.
    pub(super) caller: u32,
    /// The previous and next record in the caller's list, ordered by end time. The first and last record refer to
    /// themselves.
    pub(super) older: SlabIndex,
    pub(super) newer: SlabIndex,
}

#[derive(Debug)]
pub(super) enum EntryState {
    InFlight,
    Responded(StoredResponse),
    ResponseDiscarded,
    OutcomeUnknown,
}

impl EntryState {
    /// Returns the size of the recorded response in bytes.
    pub(super) fn response_bytes(&self) -> usize {
        match self {
            EntryState::Responded(response) => response.len(),
            EntryState::InFlight | EntryState::ResponseDiscarded | EntryState::OutcomeUnknown => 0,
        }
    }
}

impl RecordEntry {
    pub(super) fn new_running(record: RecordId, fingerprints: Fingerprints, caller: u32) -> Self {
        Self { record, fingerprints, state: EntryState::InFlight, ended_at: 0, caller, older: 0, newer: 0 }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, EntryState::InFlight)
    }
}

/// The records, addressed by [`SlabIndex`].
#[derive(Debug, Default)]
pub(super) struct Slab {
    chunks: Vec<Vec<Option<RecordEntry>>>,
    free_slots: Vec<SlabIndex>,
}

impl Slab {
    /// The number of entries per chunk. A chunk takes 88 KiB.
    const CHUNK_LEN: usize = 1024;

    pub(super) fn insert(&mut self, entry: RecordEntry) -> SlabIndex {
        if let Some(index) = self.free_slots.pop() {
            *self.slot(index) = Some(entry);
            return index;
        }
        if self.chunks.last().is_none_or(|chunk| chunk.len() == Self::CHUNK_LEN) {
            self.chunks.push(Vec::with_capacity(Self::CHUNK_LEN));
        }
        let full_len = (self.chunks.len() - 1) * Self::CHUNK_LEN;
        let last = self.chunks.last_mut().expect("a chunk was added if there was none");
        last.push(Some(entry));
        (full_len + last.len() - 1) as SlabIndex
    }

    pub(super) fn remove(&mut self, index: SlabIndex) -> RecordEntry {
        let entry = self.slot(index).take().expect("an index refers to an existing entry");
        self.free_slots.push(index);
        entry
    }

    fn slot(&mut self, index: SlabIndex) -> &mut Option<RecordEntry> {
        &mut self.chunks[index as usize / Self::CHUNK_LEN][index as usize % Self::CHUNK_LEN]
    }
}

impl Index<SlabIndex> for Slab {
    type Output = RecordEntry;

    fn index(&self, index: SlabIndex) -> &RecordEntry {
        let slot = &self.chunks[index as usize / Self::CHUNK_LEN][index as usize % Self::CHUNK_LEN];
        slot.as_ref().expect("an index refers to an existing entry")
    }
}

impl IndexMut<SlabIndex> for Slab {
    fn index_mut(&mut self, index: SlabIndex) -> &mut RecordEntry {
        self.slot(index).as_mut().expect("an index refers to an existing entry")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::idempotency::values::Fingerprint;

    #[test]
    fn optional_entry_takes_88_bytes() {
        assert_eq!(size_of::<Option<RecordEntry>>(), 88);
    }

    #[test]
    fn free_slots_are_reused_first() {
        let mut slab = Slab::default();
        let fingerprints = Fingerprints { message: Fingerprint([1, 1]), value: Fingerprint([1, 1]) };
        let entry = |n| RecordEntry::new_running(RecordId([n, n]), fingerprints, 0);
        let indexes: Vec<_> = (0..3000).map(|n| slab.insert(entry(n))).collect();
        assert_eq!(slab[indexes[1500]].record, RecordId([1500, 1500]));
        slab.remove(indexes[1500]);
        assert_eq!(slab.insert(entry(7)), indexes[1500]);
        assert_eq!(slab.chunks.len(), 3);
    }
}
