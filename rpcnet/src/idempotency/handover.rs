//! The server's part in the [handover](crate::base::Handover) of a request id: replies to queries, and keeps calls from running a request
//! that may have gone to another server.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    cache::{CacheState, IdempotencyCache, KeyedCall},
    key::{RecordId, RequestKey},
    outcome::RequestOutcome,
    statuses,
    store::ClaimResult,
};
use crate::{
    base::{Executed, Handover, HandoverNote, HandoverTerms, Status, time::saturating_add},
    call::RetryHistory,
};

/// A query of a client that is about to run a request on another server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandoverQuery<'a> {
    pub(crate) key: RequestKey<'a>,
    pub(crate) turn: u64,
    pub(crate) target: u64,
    /// The timeout of the call.
    pub(crate) timeout: Duration,
}

/// A request that may have gone to another server. Without a record here, it counts as a retry that is older than the records.
#[derive(Debug)]
pub(super) struct MovedRequest {
    /// The reply if there is no record. `None` if the client cannot follow a note.
    pub(super) note: Option<HandoverNote>,
    /// The setting of the method.
    pub(super) rerun_on_unknown: bool,
}

impl MovedRequest {
    /// Returns whether the request runs without a record here: its method permits this, and its client cannot look for the record.
    pub(super) fn reruns_without_record(&self) -> bool {
        self.rerun_on_unknown && self.note.is_none()
    }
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
        Some(MovedRequest { note: call.turn.map(|_| note), rerun_on_unknown: call.rerun_on_unknown })
    }

    /// Returns whether this process has the request in memory.
    fn has_record(&self, record: RecordId) -> bool {
        self.table.contains(record) || self.running_with_store.contains_key(&record)
    }
}

impl IdempotencyCache {
    pub(crate) fn handover_terms(&self, now: Instant) -> HandoverTerms {
        let uptime = now.saturating_duration_since(self.started_at);
        HandoverTerms { uptime, window: self.limits.window }
    }

    /// Notes where a request goes, and returns the future of the reply.
    ///
    /// The note is written before the record is read. A call that starts in between therefore finds the note.
    pub(crate) fn handle_query(
        self: &Arc<Self>,
        now: Instant,
        query: HandoverQuery<'_>,
    ) -> impl Future<Output = Result<HandoverNote, Status>> + Send + use<> {
        let record = self.secret().record_id(query.key);
        let expires_at = saturating_add(now, Handover::record_lifetime(self.limits.window, query.timeout));

        let mut state = self.state.lock();
        let note = state.notes.handle_query(now, record, query.turn, (query.target, expires_at));
        let is_in_memory = state.has_record(record);
        drop(state);

        let claim = self.store.as_ref().map(|_| self.store_claim(now, &probe(query.key, now)));
        let (cache, id) = (Arc::clone(self), query.key.request_id);

        async move {
            let note = note.ok_or_else(|| statuses::moved_too_often(id))?;
            let (Some(store), Some(claim), false) = (&cache.store, claim, is_in_memory) else {
                return Ok(HandoverNote { has_record: is_in_memory, ..note });
            };

            let has_record = match store.claim(&claim).await {
                Ok(ClaimResult::MaybeForgotten) => Ok(false),
                // A store that keeps its records forever has no reason to reject an old retry.
                Ok(ClaimResult::Run { fence, .. }) => {
                    store.finish(record, fence, &RequestOutcome::NotExecuted).await.map(|()| false)
                }
                found => found.map(|_| true),
            };

            let unavailable = |error| statuses::records_unavailable(&error, Executed::No, cache.is_shared());
            Ok(HandoverNote { has_record: has_record.map_err(unavailable)?, ..note })
        }
    }
}

/// Returns a call that reads a store without claiming the request: a retry that is older than all records.
fn probe(key: RequestKey<'_>, now: Instant) -> KeyedCall<'_> {
    let retry =
        RetryHistory { first_attempt_at: now, may_have_run_elsewhere: true, is_older_than_clock: true };
    KeyedCall {
        key,
        arguments: &[],
        canonical_arguments: None,
        retry: Some(retry),
        rerun_on_unknown: false,
        turn: None,
    }
}
