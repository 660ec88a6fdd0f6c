//! The records of keyed calls, in memory. Pure: the time is an argument, and waiting callers are handled by `request`.
//!
//! ```text
//! (absent)       ─ begin ─▶ InFlight
//! InFlight       ─ finish, with a response ─▶ Responded, or ResponseDiscarded if the response is too large
//! InFlight       ─ finish, panicked or aborted ─▶ OutcomeUnknown
//! InFlight       ─ finish, did not run ─▶ (absent)
//! Responded      ─ responses exceed a limit ─▶ ResponseDiscarded
//! OutcomeUnknown ─ begin, with `on_unknown = "rerun"` ─▶ InFlight
//! ```
//!
//! A record is removed `window` after its request ended, or earlier to make room if the table is `BestEffort`. The
//! record of a running request is never removed.

mod callers;
mod slab;

use std::time::{Duration, Instant};

use hashbrown::HashTable;

use self::{
    callers::{CallerTable, CallerUsage},
    slab::{EntryState, RecordEntry, Slab, SlabIndex, TICK_DURATION, Tick},
};
use crate::idempotency::{
    interface::ClaimResult,
    values::{
        CacheLimits, CallerId, Eviction, Fingerprints, KeyedCallStats, OldestOf, RecordId, RequestOutcome,
        Room, StoredResponse, Usage, WhenFull,
    },
};

#[cfg(test)]
mod tests;

/// A received request, to be looked up in the table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyedLookup {
    pub(crate) record: RecordId,
    pub(crate) caller: CallerId,
    pub(crate) fingerprints: Fingerprints,
    /// For a retry: when the first attempt was sent, by this process's clock. Can be earlier than the actual time, but
    /// not later.
    pub(crate) first_attempt_at: Option<Instant>,
    /// Whether the request may run again if the outcome of an earlier run is not known.
    pub(crate) rerun_on_unknown: bool,
}

/// The results for a request that is now recorded as running. A table in memory needs no fence: only one server uses it.
const NEW: ClaimResult = ClaimResult::Run { fence: 0, is_rerun: false };
const RERUN: ClaimResult = ClaimResult::Run { fence: 0, is_rerun: true };

/// The result for a running request. The caller waits for its end instead of asking again.
const IN_FLIGHT: ClaimResult = ClaimResult::InFlight { retry_after: Duration::ZERO };

/// The records and their limits.
#[derive(Debug)]
pub(crate) struct RecordTable {
    limits: CacheLimits,
    index: HashTable<SlabIndex>,
    entries: Slab,
    callers: CallerTable,
    /// The size of all recorded responses in bytes.
    response_bytes: usize,
    /// The number and the size of all results that were ever recorded.
    added_entries: u64,
    added_bytes: u64,
    created_at: Instant,
    /// The latest end time of all removed records. A request that started after it still has its record, if it ran.
    forgotten_until: Tick,
}

impl RecordTable {
    /// The maximum number of expired records that one call removes. A call adds at most one, so the table still
    /// shrinks, and no call takes long.
    const EXPIRED_PER_CALL_MAX: usize = 16;

    pub(crate) fn new(limits: CacheLimits, now: Instant) -> Self {
        let (index, entries, callers) = (HashTable::new(), Slab::default(), CallerTable::default());
        Self {
            limits,
            index,
            entries,
            callers,
            response_bytes: 0,
            added_entries: 0,
            added_bytes: 0,
            created_at: now,
            forgotten_until: 0,
        }
    }

    /// Looks up a request, and records it as running if it is new. Both happen in one step, because two duplicates
    /// could otherwise both run between the check and the insertion.
    pub(crate) fn begin(&mut self, now: Instant, lookup: &KeyedLookup) -> ClaimResult {
        self.expire_old_entries(now);
        if let Some(index) = self.find(lookup.record) {
            return self.look_up_existing(index, lookup);
        }
        let may_have_run = lookup.first_attempt_at.is_some_and(|time| self.may_have_forgotten(time));
        if may_have_run && !lookup.rerun_on_unknown {
            return ClaimResult::MaybeForgotten;
        }
        if let Some(full) = self.make_room(now, lookup) {
            return full;
        }
        let caller = self.callers.add_entry(lookup.caller);
        let entry = RecordEntry::new_running(lookup.record, lookup.fingerprints, caller);
        let index = self.entries.insert(entry);
        let entries = &self.entries;
        self.index
            .insert_unique(index_hash(lookup.record), index, |index| index_hash(entries[*index].record));
        if may_have_run { RERUN } else { NEW }
    }

    pub(crate) fn contains(&self, record: RecordId) -> bool {
        self.find(record).is_some()
    }

    /// Records how a request ended. Does nothing if the request is not recorded as running.
    pub(crate) fn finish(&mut self, now: Instant, record: RecordId, outcome: RequestOutcome) {
        let Some(index) = self.find(record).filter(|index| self.entries[*index].is_running()) else { return };
        let state = match outcome {
            RequestOutcome::NotExecuted => {
                let entry = self.remove(index);
                self.callers.remove_entry(entry.caller);
                return;
            }
            RequestOutcome::Unknown => EntryState::OutcomeUnknown,
            RequestOutcome::Responded(response) => self.state_for_response(response),
        };
        let bytes = state.response_bytes();
        let tick = self.tick_rounded_up(now);
        let entry = &mut self.entries[index];
        (entry.state, entry.ended_at) = (state, tick);
        self.response_bytes += bytes;
        self.added_entries += 1;
        self.added_bytes += bytes as u64;
        self.callers.append_ended(&mut self.entries, index, bytes);
        self.enforce_response_limits(index);
    }

    pub(crate) fn stats(&self, now: Instant) -> KeyedCallStats {
        let age = |tick| now.saturating_duration_since(self.created_at + TICK_DURATION * tick);
        let largest = self.callers.largest_caller().map(|index| &self.callers[index]);

        let entries = Usage {
            total: self.len() as u64,
            of_largest_caller: self.callers.most_entries() as u64,
            added: self.added_entries,
        };
        let bytes = Usage {
            total: self.response_bytes as u64,
            of_largest_caller: largest.map_or(0, |caller| caller.response_bytes as u64),
            added: self.added_bytes,
        };

        let complete_for = age(self.forgotten_until.max(self.callers.discarded_until));
        let oldest_response = largest.and_then(CallerUsage::oldest_response);
        let room = Room { limits: self.limits, entries, bytes };
        KeyedCallStats::with_room(
            room,
            complete_for,
            oldest_response.map(|index| age(self.entries[index].ended_at)),
        )
    }

    /// Returns whether a limit is near enough to measure the rate of the calls.
    pub(crate) fn needs_forecast(&self) -> bool {
        self.len() > self.limits.caller_entries_max(0) / 2
            || self.response_bytes > self.limits.caller_bytes_max() / 2
    }

    fn len(&self) -> usize {
        self.index.len()
    }

    fn find(&self, record: RecordId) -> Option<SlabIndex> {
        self.index.find(index_hash(record), |index| self.entries[*index].record == record).copied()
    }

    fn look_up_existing(&mut self, index: SlabIndex, lookup: &KeyedLookup) -> ClaimResult {
        let entry = &self.entries[index];
        if !entry.fingerprints.matches(lookup.fingerprints) {
            return ClaimResult::ArgumentsMismatch;
        }
        match &entry.state {
            EntryState::InFlight => IN_FLIGHT,
            EntryState::Responded(response) => ClaimResult::Responded(response.clone()),
            EntryState::ResponseDiscarded => ClaimResult::ResponseDiscarded,
            EntryState::OutcomeUnknown if lookup.rerun_on_unknown => {
                self.callers.unlink(&mut self.entries, index);
                self.entries[index].state = EntryState::InFlight;
                RERUN
            }
            EntryState::OutcomeUnknown => ClaimResult::OutcomeUnknown,
        }
    }

    /// Returns whether a request whose first attempt was sent at this time may have run without a remaining record.
    fn may_have_forgotten(&self, first_attempt_at: Instant) -> bool {
        first_attempt_at <= self.created_at + TICK_DURATION * self.forgotten_until
    }

    /// Returns the state for a response, which is discarded if it is too large.
    fn state_for_response(&self, response: StoredResponse) -> EntryState {
        if response.len() > self.limits.stored_response_bytes_max() {
            EntryState::ResponseDiscarded
        } else {
            EntryState::Responded(response)
        }
    }

    /// Discards responses until the limits hold: first the oldest of this record's caller, until the caller is within
    /// its share; then the oldest of the caller with the most bytes, until the total is within the limit.
    fn enforce_response_limits(&mut self, index: SlabIndex) {
        let caller = self.entries[index].caller;
        let share = self.limits.caller_bytes_max();
        while self.callers[caller].response_bytes > share {
            self.response_bytes -= self.callers.discard_oldest_response(&mut self.entries, caller);
        }
        while self.response_bytes > self.limits.bytes_max {
            let largest = self.callers.largest_caller().expect("a total above zero belongs to some caller");
            self.response_bytes -= self.callers.discard_oldest_response(&mut self.entries, largest);
        }
    }

    /// Makes room for one more record. Returns `Some` if this is not possible.
    fn make_room(&mut self, now: Instant, lookup: &KeyedLookup) -> Option<ClaimResult> {
        let own = self.callers.find(lookup.caller).map(|index| &self.callers[index]);
        let held = own.map_or(0, |own| own.entries);
        let Eviction { oldest_of, caller_limit_reached } =
            self.limits.eviction_for(held, self.callers.most_entries(), self.len())?;

        let oldest = match oldest_of {
            OldestOf::Caller => own.and_then(CallerUsage::oldest),
            OldestOf::LargestCaller => self.callers.with_most_entries().and_then(CallerUsage::oldest),
            OldestOf::All => self.callers.oldest(),
        };
        let expires_at = oldest.map(|index| self.expires_at(index));
        match oldest {
            Some(index)
                if self.limits.when_full == WhenFull::BestEffort
                    || expires_at.is_some_and(|at| at <= now) =>
            {
                self.forget_entry(index);
                None
            }
            _ => {
                // If all requests are still running, it is not known when there will be room.
                let wait = expires_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
                let retry_after = wait.max(Duration::from_millis(1));
                Some(ClaimResult::Full { retry_after, caller_limit_reached })
            }
        }
    }

    fn expire_old_entries(&mut self, now: Instant) {
        for _ in 0..Self::EXPIRED_PER_CALL_MAX {
            match self.callers.oldest().filter(|index| self.expires_at(*index) <= now) {
                Some(index) => self.forget_entry(index),
                None => return,
            }
        }
    }

    /// Returns until when the record of an ended request is kept.
    fn expires_at(&self, index: SlabIndex) -> Instant {
        crate::base::time::saturating_add(
            self.created_at + TICK_DURATION * self.entries[index].ended_at,
            self.limits.window,
        )
    }

    /// Removes the record of an ended request.
    fn forget_entry(&mut self, index: SlabIndex) {
        self.callers.unlink(&mut self.entries, index);
        let entry = self.remove(index);
        self.response_bytes -= entry.state.response_bytes();
        self.callers.handle_forgotten(&entry);
        self.forgotten_until = self.forgotten_until.max(entry.ended_at);
    }

    fn remove(&mut self, index: SlabIndex) -> RecordEntry {
        let hash = index_hash(self.entries[index].record);
        if let Ok(found) = self.index.find_entry(hash, |other| *other == index) {
            found.remove();
        }
        self.entries.remove(index)
    }

    /// Converts a time to ticks. Rounds up, so that no record is removed early.
    fn tick_rounded_up(&self, now: Instant) -> Tick {
        let ticks =
            now.saturating_duration_since(self.created_at).as_nanos().div_ceil(TICK_DURATION.as_nanos());
        Tick::try_from(ticks).unwrap_or(Tick::MAX)
    }
}

fn index_hash(record: RecordId) -> u64 {
    record.0[0]
}
