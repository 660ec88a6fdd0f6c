//! Enforces the limits of the store: window, number of records, response bytes and caller shares.

use std::time::Duration;

use redb::ReadableTable as _;

use super::{
    tables::{LargestCallers, RecordRow, RedbError, STATE_RESPONDED, STATE_RESPONSE_DISCARDED},
    transaction::{RecordTransaction, millis},
};
use crate::idempotency::{
    interface::ClaimResult,
    values::{Eviction, OldestOf, WhenFull},
};

impl RecordTransaction<'_> {
    /// The maximum number of expired records that one claim removes. A claim adds at most one, so the backlog still
    /// shrinks.
    const EXPIRED_PER_CLAIM_MAX: usize = 16;

    /// Discards responses until the limits hold: first the oldest of this caller, then the oldest of the caller with
    /// the most bytes.
    pub(super) fn enforce_response_limits(&mut self, caller: u64) -> Result<(), RedbError> {
        let share = self.limits.caller_bytes_max() as u64;
        while self.caller_usage(caller)?.1 > share {
            self.discard_oldest_response(caller)?;
        }
        while self.header.response_bytes > self.limits.bytes_max as u64 {
            let largest = self.callers_by_bytes.last()?.map(|(key, _)| key.value().1);
            self.discard_oldest_response(largest.unwrap_or(caller))?;
        }
        Ok(())
    }

    fn discard_oldest_response(&mut self, caller: u64) -> Result<(), RedbError> {
        let oldest =
            self.responses.range((caller, 0, 0)..=(caller, u64::MAX, u128::MAX))?.next().transpose()?;
        let record = oldest.map(|(key, _)| key.value().2).ok_or_else(RedbError::inconsistent)?;
        let mut row = self.row(record)?.ok_or_else(RedbError::inconsistent)?;
        self.remove_response(record, &row)?;
        self.header.discarded_until = self.header.discarded_until.max(row.ended_at);
        (row.state, row.response) = (STATE_RESPONSE_DISCARDED, Vec::new());
        self.records.insert(record, row.into_stored())?;
        Ok(())
    }

    fn remove_response(&mut self, record: u128, row: &RecordRow) -> Result<(), RedbError> {
        if row.state == STATE_RESPONDED {
            self.responses.remove((row.caller, row.ended_at, record))?;
            self.header.response_bytes -= row.response.len() as u64;
            self.update_caller_usage(row.caller, 0, -(row.response.len() as i64))?;
        }
        Ok(())
    }

    /// Makes room for one more record, within the share of its caller and within the total. Returns `Some` if this is
    /// not possible.
    pub(super) fn make_room(&mut self, caller: u64) -> Result<Option<ClaimResult>, RedbError> {
        let (held, _) = self.caller_usage(caller)?;
        let (of_largest, _) = self.caller_usage(self.header.with_most_entries)?;
        let eviction =
            self.limits.eviction_for(held as usize, of_largest as usize, self.header.entries as usize);
        let Some(Eviction { oldest_of, caller_limit_reached }) = eviction else { return Ok(None) };

        let oldest = match oldest_of {
            OldestOf::Caller => self.oldest_of(caller)?,
            OldestOf::LargestCaller => self.oldest_of(self.header.with_most_entries)?,
            OldestOf::All => self.ended.first()?.map(|(key, _)| key.value()),
        };
        self.evict_oldest(oldest, caller_limit_reached)
    }

    /// Returns the end time and the id of a caller's oldest record.
    fn oldest_of(&self, caller: u64) -> Result<Option<(u64, u128)>, RedbError> {
        let oldest =
            self.ended_by_caller.range((caller, 0, 0)..=(caller, u64::MAX, u128::MAX))?.next().transpose()?;
        Ok(oldest.map(|(key, _)| key.value()).map(|(_, ended, record)| (ended, record)))
    }

    pub(super) fn largest_callers(&self) -> Result<LargestCallers, RedbError> {
        let (bytes, caller) = self.callers_by_bytes.last()?.map_or((0, 0), |(key, _)| key.value());
        let oldest =
            self.responses.range((caller, 0, 0)..=(caller, u64::MAX, u128::MAX))?.next().transpose()?;

        let (entries, _) = self.caller_usage(self.header.with_most_entries)?;
        Ok(LargestCallers { entries, bytes, oldest_response_at: oldest.map(|(key, _)| key.value().1) })
    }

    /// Removes this record if it has expired or the store is `BestEffort`. Returns `Some` if it must stay.
    fn evict_oldest(
        &mut self,
        oldest: Option<(u64, u128)>,
        caller_limit_reached: bool,
    ) -> Result<Option<ClaimResult>, RedbError> {
        let expires_at = oldest.map_or(self.now, |(ended, _)| self.expires_at(ended));
        match oldest {
            Some((ended, record))
                if self.limits.when_full == WhenFull::BestEffort || expires_at <= self.now =>
            {
                self.forget_record(ended, record)?;
                Ok(None)
            }
            _ => {
                let retry_after = Duration::from_millis(expires_at.saturating_sub(self.now).max(1));
                Ok(Some(ClaimResult::Full { retry_after, caller_limit_reached }))
            }
        }
    }

    pub(super) fn expire_old_records(&mut self) -> Result<(), RedbError> {
        for _ in 0..Self::EXPIRED_PER_CLAIM_MAX {
            let oldest = self.ended.first()?.map(|(key, _)| key.value());
            match oldest {
                Some((ended, record)) if self.expires_at(ended) <= self.now => {
                    self.forget_record(ended, record)?;
                }
                _ => return Ok(()),
            }
        }
        Ok(())
    }

    fn expires_at(&self, ended: u64) -> u64 {
        ended.saturating_add(millis(self.limits.window))
    }

    fn forget_record(&mut self, ended: u64, record: u128) -> Result<(), RedbError> {
        self.ended.remove((ended, record))?;
        if let Some(row) = self.row(record)? {
            self.ended_by_caller.remove((row.caller, ended, record))?;
            self.remove_response(record, &row)?;
            self.remove_record(record)?;
            self.header.entries -= 1;
            self.update_caller_usage(row.caller, -1, 0)?;
        }
        self.header.forgotten_until = self.header.forgotten_until.max(ended);
        Ok(())
    }

    fn caller_usage(&self, caller: u64) -> Result<(u64, u64), RedbError> {
        Ok(self.callers.get(caller)?.map_or((0, 0), |row| row.value()))
    }

    pub(super) fn update_caller_usage(
        &mut self,
        caller: u64,
        entries: i64,
        bytes: i64,
    ) -> Result<(), RedbError> {
        let (entries_before, bytes_before) = self.caller_usage(caller)?;
        let usage =
            (entries_before.saturating_add_signed(entries), bytes_before.saturating_add_signed(bytes));
        if entries > 0 && usage.0 > self.caller_usage(self.header.with_most_entries)?.0 {
            self.header.with_most_entries = caller;
        }

        if usage == (0, 0) {
            self.callers.remove(caller)?;
        } else {
            self.callers.insert(caller, usage)?;
        }
        if bytes_before != usage.1 {
            self.callers_by_bytes.remove((bytes_before, caller))?;
            if usage.1 > 0 {
                self.callers_by_bytes.insert((usage.1, caller), ())?;
            }
        }
        Ok(())
    }
}
