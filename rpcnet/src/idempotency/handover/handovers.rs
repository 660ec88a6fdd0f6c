//! The server's part in the [handover](crate::base::Handover) of a request id: replies to queries, and keeps calls from running a request
//! that may have gone to another server.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::notes::{Move, NoteLimit, NoteTable};
use crate::{
    base::{
        Executed, Handover, HandoverNote, HandoverTerms, Reason, Sentence::RecordsFull, Status,
        time::saturating_add,
    },
    idempotency::{
        interface::RecordState,
        request::{
            KeyedCall, KeyedCallAction, MovedRequest, Records, Turn, begin_in_memory, begin_with_store,
        },
        values::{RecordId, RequestKey, WhenFull},
    },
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

/// The notes of a server, in front of its records.
#[derive(Debug)]
pub(crate) struct Handovers {
    pub(super) records: Arc<Records>,
    /// Held while a call or a query looks up its record, so that the later of the two finds the earlier one.
    pub(super) state: Mutex<HandoverState>,
}

#[derive(Debug)]
pub(super) struct HandoverState {
    pub(super) notes: NoteTable,
    /// The requests that have a record under another caller than their HTTP client, by the id that a lookup uses.
    pub(super) aliases: NoteTable,
}

impl HandoverState {
    /// Returns `Some` if a note keeps this call from running its request.
    fn find_moved(&mut self, now: Instant, record: RecordId, call: &KeyedCall<'_>) -> Option<MovedRequest> {
        let note = self.notes.find_blocking(now, record, call.turn)?;
        Some(MovedRequest { note: call.turn.map(|_| note) })
    }

    fn has_alias(&self, now: Instant, record: RecordId) -> bool {
        !self.aliases.reply(now, record, 0).targets.is_empty()
    }
}

impl Handovers {
    pub(crate) fn new(records: Arc<Records>) -> Arc<Self> {
        let [notes, aliases] = [records.limits; 2].map(NoteTable::new);
        Arc::new(Self { records, state: Mutex::new(HandoverState { notes, aliases }) })
    }

    /// Looks up a request, and records it as running if it is new and has not gone to another server.
    pub(crate) fn begin(&self, now: Instant, call: &KeyedCall<'_>) -> KeyedCallAction {
        // The arguments can be large, so they are hashed before the lock is taken.
        if self.records.has_store() {
            let claim = self.records.store_claim(now, call);
            let mut state = self.state.lock();
            let moved = state.find_moved(now, claim.record, call);
            begin_with_store(&self.records, call, claim, moved)
        } else {
            let lookup = self.records.keyed_lookup(call);
            let mut state = self.state.lock();
            let moved = state.find_moved(now, lookup.record, call);
            begin_in_memory(&self.records, now, call, lookup, moved)
        }
    }

    pub(crate) fn handover_terms(&self, now: Instant, node: Option<Uuid>) -> HandoverTerms {
        let uptime = now.saturating_duration_since(self.records.started_at);
        HandoverTerms { uptime, window: self.records.limits.window, node }
    }

    /// Records that a call with this timeout has gone to another server without a note here.
    pub(crate) fn handle_missed(&self, now: Instant, timeout: Option<Duration>) {
        let lifetime =
            Handover::record_lifetime(self.records.limits.window, timeout.unwrap_or(Duration::MAX));
        self.state.lock().notes.handle_missed(saturating_add(now, lifetime));
    }

    /// Records that the node was absent `age` ago. Each keyed call reports the last absence, so an old one must not take the lock.
    pub(crate) fn handle_absence(&self, now: Instant, age: Duration) {
        let lifetime =
            Handover::record_lifetime(self.records.limits.window, Handover::UNVERIFIED_TIMEOUT_MAX);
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
        &self,
        now: Instant,
        query: HandoverQuery<'_>,
    ) -> impl Future<Output = Result<HandoverNote, Status>> + Send + use<> {
        let HandoverQuery { key, turn, target, is_note_optional, is_unverified, worker, timeout } = query;
        let record = self.records.secret().record_id(key);

        // Unverified queries together have one share, so that they cannot use up that of a caller with access.
        let (caller, timeout) = if is_unverified {
            let sender = Identity::new("unverified queries");
            (self.records.secret().caller_id(Some(&sender)), timeout.min(Handover::UNVERIFIED_TIMEOUT_MAX))
        } else {
            (self.records.secret().caller_id(worker.or(key.caller)), timeout)
        };
        let expires_at = saturating_add(now, Handover::record_lifetime(self.records.limits.window, timeout));

        let mut state = self.state.lock();
        let is_in_memory =
            self.records.has_record(record) || worker.is_some() && state.has_alias(now, record);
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
        let stored_keys = keys.into_iter().flatten().filter(|_| self.records.has_store() && !is_in_memory);
        let claims = Vec::from_iter(stored_keys.map(|key| self.records.side_claim(key, &[])));

        let may_omit_note = is_note_optional || self.records.limits.when_full == WhenFull::BestEffort;
        let (records, id) = (Arc::clone(&self.records), key.request_id);

        async move {
            let mut has_record = is_in_memory;
            for claim in claims {
                has_record = has_record || records.read_record(&claim).await? != RecordState::Missing;
            }

            match noted {
                Err(limit) if !(has_record || limit == NoteLimit::Notes && may_omit_note) => {
                    Err(not_noted(id, limit))
                }
                _ => Ok(HandoverNote { has_record, ..note }),
            }
        }
    }

    /// Returns whether this process runs the request, has its record, or has a note that keeps this call from running it.
    pub(crate) fn has_answer_in_memory(&self, now: Instant, key: RequestKey<'_>, turn: Option<Turn>) -> bool {
        let record = self.records.secret().record_id(key);
        let mut state = self.state.lock();
        self.records.has_record(record) || state.notes.find_blocking(now, record, turn).is_some()
    }

    /// Returns the note that keeps this turn from running a request that is not in memory.
    pub(crate) fn blocking_note(
        &self,
        now: Instant,
        key: RequestKey<'_>,
        turn: Turn,
    ) -> Option<HandoverNote> {
        let record = self.records.secret().record_id(key);
        let mut state = self.state.lock();
        state.notes.find_blocking(now, record, Some(turn)).filter(|_| !self.records.has_record(record))
    }
}

/// Rejects a query whose note has no room.
fn not_noted(id: Uuid, limit: NoteLimit) -> Status {
    let problem = match limit {
        NoteLimit::Targets => format!("was already offered to {} workers", HandoverNote::TARGETS_MAX),
        NoteLimit::Notes => format!(
            "cannot leave this worker, which has no room for more notes beside its {RecordsFull} (limits: `CacheLimits::entries_max`, \
             `caller_percent`)"
        ),
    };
    let message = format!(
        "call rejected: request {id} {problem}; retry with the same request id when `CacheLimits::window` has passed"
    );
    Status::new(Reason::Overloaded, Executed::No, message)
}

/// Returns the caller of an alias in a store. It must stay the same in all releases. Names in certificates contain no space.
pub(super) fn stored_caller(client: Option<&Identity>) -> Identity {
    Identity::new(format!("alias of {}", client.map_or("", Identity::as_str)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_absence_needs_no_lock() {
        let handovers = Handovers::new(Records::new(crate::CacheLimits::default(), None, Instant::now()));
        let (now, state) = (Instant::now(), handovers.state.lock());

        handovers.handle_absence(now, Duration::from_secs(24 * 3600));
        assert!(!state.notes.reply(now, RecordId([1, 1]), 0).was_missed);
    }
}
