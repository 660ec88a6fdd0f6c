//! The second name of a request whose HTTP client a layer has replaced.
//!
//! The lookup of another worker passes no layer, so it has only the name that the HTTP port has given the client. The alias is in memory.
//! With a store, it is also an empty record there, which survives a restart. Its window starts before the handler runs, so only the
//! alias in memory lasts as long as the record.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{
    handovers::{HandoverState, Handovers, stored_caller},
    notes::Move,
};
use crate::{
    base::{
        Executed, Handover, MethodId, Reason, ResponseKind, Sentence::RecordsFull, Status,
        time::saturating_add,
    },
    call::Response,
    idempotency::{
        interface::ClaimResult,
        request::statuses,
        values::{CallerId, RecordId, RequestKey, RequestOutcome, StoredResponse, WhenFull},
    },
    transport::Identity,
};

/// An alias that its request adds before it runs.
#[derive(Debug)]
pub(crate) struct Alias {
    handovers: Arc<Handovers>,
    /// The name of the client at its HTTP port.
    client: Option<Identity>,
    method: MethodId,
    request_id: uuid::Uuid,
    /// The owner of the record. The alias counts against its share.
    owner: CallerId,
    timeout: Duration,
}

impl Alias {
    pub(crate) fn new(
        handovers: &Arc<Handovers>,
        key: RequestKey<'_>,
        client: Option<Identity>,
        timeout: Duration,
    ) -> Self {
        let owner = handovers.records.secret().caller_id(key.caller);
        Self {
            handovers: Arc::clone(handovers),
            client,
            method: key.method,
            request_id: key.request_id,
            owner,
            timeout,
        }
    }

    /// Makes lookups find the request. Returns false if one has already released it to another worker.
    pub(crate) async fn try_add(self: Box<Self>, now: Instant) -> Result<bool, Status> {
        let handovers = &self.handovers;
        let record = handovers.records.secret().record_id(self.key());
        let is_free = |state: &mut HandoverState| state.notes.find_blocking(now, record, None).is_none();

        if !handovers.records.has_store() {
            let mut state = handovers.state.lock();
            return if is_free(&mut state) { self.add_in_memory(now, record, &mut state) } else { Ok(false) };
        }
        if !is_free(&mut handovers.state.lock()) {
            return Ok(false);
        }

        // A lookup writes its note before it reads the store, so at least one of the two finds the other.
        self.add_to_store().await?;

        let mut state = handovers.state.lock();
        let is_added = is_free(&mut state);
        if is_added {
            // Without room, the store still has it.
            let _ = state.aliases.handle_query(now, self.as_note(now, record));
        }
        Ok(is_added)
    }

    fn add_in_memory(
        &self,
        now: Instant,
        record: RecordId,
        state: &mut HandoverState,
    ) -> Result<bool, Status> {
        let note = self.as_note(now, record);

        let mut added = state.aliases.handle_query(now, note);
        let is_best_effort = self.handovers.records.limits.when_full == WhenFull::BestEffort;
        // The share of the caller can have shrunk by more than one.
        while added.is_err() && is_best_effort && state.aliases.make_room(&note) {
            added = state.aliases.handle_query(now, note);
        }
        added.map(|()| true).map_err(|_| no_room_for_alias(self.request_id))
    }

    fn as_note(&self, now: Instant, record: RecordId) -> Move {
        let expires_at = saturating_add(
            now,
            Handover::record_lifetime(self.handovers.records.limits.window, self.timeout),
        );
        Move { record, caller: self.owner, turn: 0, target: 0, expires_at, is_optional: false }
    }

    async fn add_to_store(&self) -> Result<(), Status> {
        let caller = stored_caller(self.client.as_ref());
        let mut claim =
            self.handovers.records.side_claim(RequestKey { caller: Some(&caller), ..self.key() }, &[]);
        claim.caller = self.owner;

        let empty = StoredResponse::new(&Response::new(ResponseKind::Ok, Bytes::new()));
        match self.handovers.records.write_record(&claim, &RequestOutcome::Responded(empty)).await? {
            Some(full @ ClaimResult::Full { .. }) => {
                statuses::without_running(full, self.request_id, None).map(drop)
            }
            // It can exist from an earlier attempt, or from another owner with the same name at the port.
            _ => Ok(()),
        }
    }

    fn key(&self) -> RequestKey<'_> {
        RequestKey { caller: self.client.as_ref(), method: self.method, request_id: self.request_id }
    }
}

fn no_room_for_alias(id: uuid::Uuid) -> Status {
    let message = format!(
        "call rejected: this worker has no room among its {RecordsFull} to show request {id} to the other workers (limits: \
         `CacheLimits::entries_max`, `caller_percent`); retry later with the same request id"
    );
    Status::new(Reason::Overloaded, Executed::No, message)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::idempotency::{CacheLimits, request::Records};

    /// Adds the aliases of four requests to a table for three. Returns for each whether it was added, and whether it still exists.
    async fn add_aliases(when_full: WhenFull) -> Vec<(bool, bool)> {
        let (start, client) = (Instant::now(), Identity::new("port"));
        let limits = CacheLimits { entries_max: 3, caller_percent: 100, when_full, ..CacheLimits::default() };
        let handovers = Handovers::new(Records::new(limits, None, start));

        let mut added = Vec::new();
        for number in 1..=4 {
            let key = RequestKey {
                caller: None,
                method: MethodId::from_name("Shop/pay"),
                request_id: Uuid::from_u128(number),
            };
            let alias = Box::new(Alias::new(&handovers, key, Some(client.clone()), Duration::from_secs(10)));

            let record = handovers.records.secret().record_id(alias.key());
            added.push((alias.try_add(start + Duration::from_secs(number as u64)).await.is_ok(), record));
        }

        let exists = |record| !handovers.state.lock().aliases.reply(start, record, 0).targets.is_empty();
        added.into_iter().map(|(is_added, record)| (is_added, exists(record))).collect()
    }

    #[tokio::test]
    async fn no_request_runs_without_its_alias() {
        assert_eq!(
            add_aliases(WhenFull::BestEffort).await,
            [(true, false), (true, true), (true, true), (true, true)]
        );
        assert_eq!(
            add_aliases(WhenFull::Strict).await,
            [(true, true), (true, true), (true, true), (false, false)]
        );
    }
}
