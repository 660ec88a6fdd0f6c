//! The first step of a keyed call: decides whether it runs its request, waits for it, or gets its recorded result.

use std::{collections::hash_map::Entry, sync::Arc, time::Instant};

use super::{
    call::{KeyedCall, MovedRequest, SharedResult},
    lease::ExecutionLease,
    local_entry::LocalEntry,
    pending_claim::PendingClaim,
    records::{Records, RecordsState},
    running_request::AttachedCall,
    statuses,
};
use crate::idempotency::{
    backends::table::KeyedLookup,
    interface::{Claim, ClaimResult, IfMissing},
    values::RecordId,
};

/// How the server handles a keyed call.
#[derive(Debug)]
pub(crate) enum KeyedCallAction {
    /// Run the request, and finish the lease with its result.
    Run(ExecutionLease),
    /// The same request is running: wait for its result.
    Wait(AttachedCall),
    /// The request does not run: return its recorded response, or this error.
    Return(SharedResult),
    /// Look the request up in the store.
    ClaimFromStore(Box<PendingClaim>),
}

/// Looks up the request, and records it as running if it is new. `moved` counts only if this process has no record.
pub(crate) fn begin_in_memory(
    records: &Arc<Records>,
    now: Instant,
    call: &KeyedCall<'_>,
    mut lookup: KeyedLookup,
    moved: Option<MovedRequest>,
) -> KeyedCallAction {
    let id = call.key.request_id;
    let mut state = records.state.lock();

    match moved.filter(|_| !state.has_record(lookup.record)) {
        Some(MovedRequest { note: Some(note) }) => return KeyedCallAction::Return(Err(note.into())),
        Some(_) => lookup.first_attempt_at = Some(records.started_at),
        None => {}
    }

    let mut found = state.table.begin(now, &lookup);
    if matches!(found, ClaimResult::OutcomeUnknown) && call.rerun_on_unknown {
        found = state.table.begin(now, &KeyedLookup { rerun_on_unknown: true, ..lookup });
    }

    match found {
        ClaimResult::Run { is_rerun, .. } => KeyedCallAction::Run(ExecutionLease::in_memory(
            LocalEntry::new(records, lookup.record, id),
            is_rerun,
        )),
        ClaimResult::InFlight { .. } => attach(records, &mut state, lookup.record),
        found => {
            drop(state);
            KeyedCallAction::Return(statuses::without_running(found, id, Some(&records.limits)))
        }
    }
}

/// Looks up the request among those that are running in this process. If it is not there, the caller must claim it from the store.
pub(crate) fn begin_with_store(
    records: &Arc<Records>,
    call: &KeyedCall<'_>,
    mut claim: Claim,
    moved: Option<MovedRequest>,
) -> KeyedCallAction {
    let id = call.key.request_id;
    if let Some(moved) = &moved {
        (claim.if_missing, claim.may_have_run_elsewhere) = (IfMissing::Refuse, true);
        // A client that can follow the note looks for the record instead.
        claim.rerun_on_unknown &= moved.note.is_none();
    }

    let mut state = records.state.lock();
    match state.running_with_store.entry(claim.record) {
        Entry::Occupied(running) if !running.get().matches(claim.fingerprints()) => {
            KeyedCallAction::Return(Err(statuses::request_id_reused(id)))
        }
        Entry::Occupied(_) => attach(records, &mut state, claim.record),
        Entry::Vacant(vacant) => {
            vacant.insert(claim.fingerprints());
            let entry = LocalEntry::new(records, claim.record, id);
            let pending = PendingClaim::new(entry, claim, moved, call.rerun_on_unknown, call.retry.is_some());
            KeyedCallAction::ClaimFromStore(Box::new(pending))
        }
    }
}

/// Makes a repeated call wait for the result of the running request.
fn attach(records: &Records, state: &mut RecordsState, record: RecordId) -> KeyedCallAction {
    let ended = Arc::clone(&records.attached_call_ended);
    KeyedCallAction::Wait(AttachedCall { result: state.add_waiter(record), ended })
}
