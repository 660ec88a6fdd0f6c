//! The records of each caller, ordered by when they ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Index, IndexMut},
};

use super::slab::{EntryState, RecordEntry, Slab, SlabIndex, Tick};
use crate::idempotency::values::CallerId;

/// The records of one caller.
#[derive(Debug)]
pub(super) struct CallerUsage {
    id: CallerId,
    /// The number of records, including those of running requests.
    pub(super) entries: usize,
    /// The size of the recorded responses in bytes.
    pub(super) response_bytes: usize,
    ended_list: Option<EndedList>,
}

/// A linked list through the records of ended requests. Records before `oldest_response` have no response.
#[derive(Debug, Clone, Copy)]
struct EndedList {
    oldest: SlabIndex,
    oldest_ended_at: Tick,
    newest: SlabIndex,
    oldest_response: Option<SlabIndex>,
}

/// All callers that have records in the table.
#[derive(Debug, Default)]
pub(super) struct CallerTable {
    callers: Vec<Option<CallerUsage>>,
    free_slots: Vec<u32>,
    by_id: BTreeMap<CallerId, u32>,
    by_oldest: BTreeSet<(Tick, u32)>,
    by_bytes: BTreeSet<(usize, u32)>,
    with_most_entries: u32,
    /// The latest end time of all responses that were discarded to make room.
    pub(super) discarded_until: Tick,
}

impl CallerUsage {
    /// Returns the record of the request that ended first.
    pub(super) fn oldest(&self) -> Option<SlabIndex> {
        self.ended_list.map(|list| list.oldest)
    }

    pub(super) fn oldest_response(&self) -> Option<SlabIndex> {
        self.ended_list?.oldest_response
    }
}

impl CallerTable {
    pub(super) fn find(&self, id: CallerId) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    /// Adds a record to the count of its caller, and returns the index of the caller.
    pub(super) fn add_entry(&mut self, id: CallerId) -> u32 {
        let index = self.find(id).unwrap_or_else(|| self.insert_caller(id));
        self[index].entries += 1;
        if self[index].entries > self.most_entries() {
            self.with_most_entries = index;
        }
        index
    }

    fn insert_caller(&mut self, id: CallerId) -> u32 {
        let caller = CallerUsage { id, entries: 0, response_bytes: 0, ended_list: None };
        let index = self.free_slots.pop().unwrap_or_else(|| {
            self.callers.push(None);
            (self.callers.len() - 1) as u32
        });
        self.callers[index as usize] = Some(caller);
        self.by_id.insert(id, index);
        index
    }

    /// Subtracts a record from the count of its caller. The record must not be in the list of ended requests.
    pub(super) fn remove_entry(&mut self, caller: u32) {
        self[caller].entries -= 1;
        if self[caller].entries == 0 {
            let id = self[caller].id;
            self.by_id.remove(&id);
            self.callers[caller as usize] = None;
            self.free_slots.push(caller);
        }
    }

    /// Updates the totals after an unlinked record was removed from the table.
    pub(super) fn handle_forgotten(&mut self, entry: &RecordEntry) {
        self.update_response_bytes(entry.caller, |bytes| bytes - entry.state.response_bytes());
        self.remove_entry(entry.caller);
    }

    /// Appends the record of a request that has just ended to the list of its caller.
    pub(super) fn append_ended(&mut self, entries: &mut Slab, index: SlabIndex, bytes: usize) {
        let (caller, ended) = (entries[index].caller, entries[index].ended_at);
        let oldest_response = (bytes > 0).then_some(index);
        let (older, list) = match self[caller].ended_list {
            None => {
                (index, EndedList { oldest: index, oldest_ended_at: ended, newest: index, oldest_response })
            }
            Some(list) => {
                entries[list.newest].newer = index;
                (
                    list.newest,
                    EndedList {
                        newest: index,
                        oldest_response: list.oldest_response.or(oldest_response),
                        ..list
                    },
                )
            }
        };
        (entries[index].older, entries[index].newer) = (older, index);
        self.set_ended_list(caller, Some(list));
        self.update_response_bytes(caller, |before| before + bytes);
    }

    /// Removes a record from the list of its caller.
    pub(super) fn unlink(&mut self, entries: &mut Slab, index: SlabIndex) {
        let RecordEntry { caller, older, newer, .. } = entries[index];
        let Some(mut list) = self[caller].ended_list else { return };
        let (is_first, is_last) = (older == index, newer == index);
        if is_first && is_last {
            return self.set_ended_list(caller, None);
        }
        if list.oldest_response == Some(index) {
            list.oldest_response = next_response(entries, index);
        }
        match is_first {
            true => (list.oldest, list.oldest_ended_at) = (newer, entries[newer].ended_at),
            false => entries[older].newer = if is_last { older } else { newer },
        }
        match is_last {
            true => list.newest = older,
            false => entries[newer].older = if is_first { newer } else { older },
        }
        self.set_ended_list(caller, Some(list));
    }

    /// Returns the record of the request that ended first, of all callers.
    pub(super) fn oldest(&self) -> Option<SlabIndex> {
        self.by_oldest.first().and_then(|(_, caller)| self[*caller].oldest())
    }

    /// Returns the caller whose responses take the most bytes.
    pub(super) fn largest_caller(&self) -> Option<u32> {
        self.by_bytes.last().map(|(_, caller)| *caller)
    }

    /// Returns the caller with the most records. Another one takes its place only when it adds a record.
    pub(super) fn with_most_entries(&self) -> Option<&CallerUsage> {
        self.callers.get(self.with_most_entries as usize)?.as_ref()
    }

    pub(super) fn most_entries(&self) -> usize {
        self.with_most_entries().map_or(0, |caller| caller.entries)
    }

    /// Discards the oldest response of a caller, but keeps its record. Returns the number of bytes freed.
    pub(super) fn discard_oldest_response(&mut self, entries: &mut Slab, caller: u32) -> usize {
        let Some(list) = &mut self[caller].ended_list else { return 0 };
        let Some(index) = list.oldest_response else { return 0 };
        list.oldest_response = next_response(entries, index);

        let entry = &mut entries[index];
        let bytes = std::mem::replace(&mut entry.state, EntryState::ResponseDiscarded).response_bytes();
        self.discarded_until = self.discarded_until.max(entry.ended_at);
        self.update_response_bytes(caller, |before| before - bytes);
        bytes
    }

    fn set_ended_list(&mut self, caller: u32, list: Option<EndedList>) {
        let old_time = std::mem::replace(&mut self[caller].ended_list, list).map(|list| list.oldest_ended_at);
        let new_time = list.map(|list| list.oldest_ended_at);
        if old_time != new_time {
            old_time.map(|ended| self.by_oldest.remove(&(ended, caller)));
            new_time.map(|ended| self.by_oldest.insert((ended, caller)));
        }
    }

    fn update_response_bytes(&mut self, caller: u32, update: impl FnOnce(usize) -> usize) {
        let old_bytes = self[caller].response_bytes;
        let new_bytes = update(old_bytes);
        self[caller].response_bytes = new_bytes;
        if old_bytes != new_bytes {
            self.by_bytes.remove(&(old_bytes, caller));
            if new_bytes > 0 {
                self.by_bytes.insert((new_bytes, caller));
            }
        }
    }
}

/// Returns the next record of the same caller that has a response.
fn next_response(entries: &Slab, index: SlabIndex) -> Option<SlabIndex> {
    let newer = |index: &SlabIndex| Some(entries[*index].newer).filter(|newer| newer != index);
    std::iter::successors(newer(&index), newer).find(|index| entries[*index].state.response_bytes() > 0)
}

impl Index<u32> for CallerTable {
    type Output = CallerUsage;

    fn index(&self, caller: u32) -> &CallerUsage {
        self.callers[caller as usize].as_ref().expect("a caller exists as long as it has records")
    }
}

impl IndexMut<u32> for CallerTable {
    fn index_mut(&mut self, caller: u32) -> &mut CallerUsage {
        self.callers[caller as usize].as_mut().expect("a caller exists as long as it has records")
    }
}
