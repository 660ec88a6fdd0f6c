//! The server's part in the [handover](crate::base::Handover) of a request id: replies to queries, and keeps calls from running a request
//! that may have gone to another server.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{
    alias::stored_caller,
    cache::{CacheState, IdempotencyCache, KeyedCall},
    key::{RecordId, RequestKey},
    limits::WhenFull,
    notes::{Move, NoteLimit, Turn},
    statuses,
};
use crate::{
    base::{Handover, HandoverNote, HandoverTerms, Status, time::saturating_add},
    transport::Identity,
};

/// A query of a client that is about to run a request on another server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandoverQuery<'a> {
    pub(crate) key: RequestKey<'a>,
    pub(crate) turn: u64,
    pub(crate) target: u64,
    pub(crate) is_note_optional: bool,
    /// Whether a layer has rejected the query of a caller without an identity. A further layer might have denied it access.
    pub(crate) is_unverified: bool,
    /// The sender of a lookup, if the server cannot verify the caller in `key`. The note then counts against the sender's share.
    pub(crate) worker: Option<&'a Identity>,
    /// The timeout of the call.
    pub(crate) timeout: Duration,
}

/// A request that may have gone to another server. Without a record here, it counts as a retry that is older than the records.
#[derive(Debug)]
pub(super) struct MovedRequest {
    /// The reply if there is no record. `None` if the client cannot follow a note.
    pub(super) note: Option<HandoverNote>,
}

impl CacheState {
    /// Returns `Some` if a note keeps this call from running its request.
    pub(super) fn find_moved(
        &mut self,
        now: Instant,
        record: RecordId,
        call: &KeyedCall<'_>,
    ) -> Option<MovedRequest> {
        let note = self.notes.find_blocking(now, record, call.turn).filter(|_| !self.has_record(record))?;
        Some(MovedRequest { note: call.turn.map(|_| note) })
    }

    fn has_alias(&self, now: Instant, record: RecordId) -> bool {
        !self.aliases.reply(now, record, 0).targets.is_empty()
    }

    /// Returns whether this process has the request in memory.
    fn has_record(&self, record: RecordId) -> bool {
        self.table.contains(record) || self.running_with_store.contains_key(&record)
    }
}

impl IdempotencyCache {
    pub(crate) fn handover_terms(&self, now: Instant, node: Option<Uuid>) -> HandoverTerms {
        let uptime = now.saturating_duration_since(self.started_at);
        HandoverTerms { uptime, window: self.limits.window, node }
    }

    /// Records that a call with this timeout has gone to another server without a note here.
    pub(crate) fn handle_missed(&self, now: Instant, timeout: Option<Duration>) {
        let lifetime = Handover::record_lifetime(self.limits.window, timeout.unwrap_or(Duration::MAX));
        self.state.lock().notes.handle_missed(saturating_add(now, lifetime));
    }

    /// Records that the node was absent `age` ago. Each keyed call reports the last absence, so an old one must not take the lock.
    pub(crate) fn handle_absence(&self, now: Instant, age: Duration) {
        let lifetime = Handover::record_lifetime(self.limits.window, Handover::UNVERIFIED_TIMEOUT_MAX);
        if let Some(time_left) = lifetime.checked_sub(age) {
            let notes = &mut self.state.lock().notes;
            notes.handle_missed(saturating_add(now, time_left));
            notes.handle_absence(now, age);
        }
    }

    /// Notes where a request goes, and returns the future of the reply.
    ///
    /// The note is written before the record is read. A call that starts in between therefore finds the note.
    pub(crate) fn handle_query(
        self: &Arc<Self>,
        now: Instant,
        query: HandoverQuery<'_>,
    ) -> impl Future<Output = Result<HandoverNote, Status>> + Send + use<> {
        let HandoverQuery { key, turn, target, is_note_optional, is_unverified, worker, timeout } = query;
        let record = self.secret().record_id(key);

        // Unverified queries together have one share, so that they cannot use up that of a caller with access.
        let (caller, timeout) = if is_unverified {
            let sender = Identity::new("unverified queries");
            (self.secret().caller_id(Some(&sender)), timeout.min(Handover::UNVERIFIED_TIMEOUT_MAX))
        } else {
            (self.secret().caller_id(worker.or(key.caller)), timeout)
        };
        let expires_at = saturating_add(now, Handover::record_lifetime(self.limits.window, timeout));

        let mut state = self.state.lock();
        let is_in_memory = state.has_record(record) || worker.is_some() && state.has_alias(now, record);
        // A running request can end without a record, and its note must then block the next call.
        let is_optional = is_note_optional && !is_in_memory;
        let noted = if turn == Handover::LOOKUP.turn {
            Ok(())
        } else {
            state.notes.handle_query(now, Move { record, caller, turn, target, expires_at, is_optional })
        };
        let note = state.notes.reply(now, record, turn);
        drop(state);

        let alias = worker.map(|_| stored_caller(key.caller));
        let keys = [Some(key), alias.as_ref().map(|alias| RequestKey { caller: Some(alias), ..key })];
        let stored_keys = keys.into_iter().flatten().filter(|_| self.has_store() && !is_in_memory);
        let claims = Vec::from_iter(stored_keys.map(|key| self.side_claim(key, &[])));

        let may_omit_note = is_note_optional || self.limits.when_full == WhenFull::BestEffort;
        let (cache, id) = (Arc::clone(self), key.request_id);

        async move {
            let mut has_record = is_in_memory;
            for claim in claims {
                has_record = has_record || cache.read_record(claim).await?.is_some();
            }

            match noted {
                Err(limit) if !(has_record || limit == NoteLimit::Notes && may_omit_note) => {
                    Err(statuses::not_noted(id, limit))
                }
                _ => Ok(HandoverNote { has_record, ..note }),
            }
        }
    }

    /// Returns whether this process runs the request, has its record, or has a note that keeps this call from running it.
    pub(crate) fn has_answer_in_memory(&self, now: Instant, key: RequestKey<'_>, turn: Option<Turn>) -> bool {
        let record = self.secret().record_id(key);
        let mut state = self.state.lock();
        state.has_record(record) || state.notes.find_blocking(now, record, turn).is_some()
    }

    /// Returns the note that keeps this turn from running a request that is not in memory.
    #[cfg(feature = "tower")]
    pub(crate) fn blocking_note(
        &self,
        now: Instant,
        key: RequestKey<'_>,
        turn: Turn,
    ) -> Option<HandoverNote> {
        let record = self.secret().record_id(key);
        let mut state = self.state.lock();
        state.notes.find_blocking(now, record, Some(turn)).filter(|_| !state.has_record(record))
    }

    /// Returns how often a waiting call looks for its record.
    pub(crate) fn recheck_interval(&self) -> Duration {
        (self.limits.window / 2).clamp(Duration::from_millis(100), Duration::from_secs(5))
    }

    /// Reads the store without claiming the request. Returns true if that fails, so that the claim reports the error.
    pub(crate) async fn may_be_in_store(&self, key: RequestKey<'_>) -> bool {
        self.has_store() && !matches!(self.read_record(self.side_claim(key, &[])).await, Ok(None))
    }
}
