//! The journal of an open request in the hands of an operator, who reads its steps or allows a refused one.

use uuid::Uuid;

use super::{
    clock::UnixTime,
    journal::{Call, CallKind, Journal, Step},
    statuses,
};
use crate::{
    base::{ResponseKind, Status},
    codec::Codec,
    idempotency::{
        interface::JournalEntry,
        request::{ExecutionLease, Records},
        values::{RecordId, RequestKey, StepInfo, StepState, StoredResponse},
    },
};

/// Returns the entries of the journal of an open request.
pub(crate) async fn read_entries(records: &Records, record: RecordId) -> Result<Vec<Vec<u8>>, Status> {
    let Some(journals) = records.store.as_ref().and_then(|store| store.journals()) else {
        return Ok(Vec::new());
    };
    journals.read_journal(record).await.map_err(|error| records.handle_side_error(&error))
}

/// Returns the steps that a request has begun, in the order of its handler. An operator must also be able to cancel a request whose
/// journal a later release has written, so that gives one step with an unknown state.
pub(crate) fn describe_steps(request: RequestKey<'_>, entries: &[Vec<u8>]) -> Vec<StepInfo> {
    let Ok(journal) = decode(entries) else {
        let name = "(this release cannot read the journal)".to_owned();
        return vec![StepInfo {
            name,
            id: None,
            state: StepState::Unknown,
            needs_new_id: false,
            value: None,
        }];
    };

    let steps = journal.order().into_iter().map(|index| &journal.steps()[index]);
    steps.filter(|step| !step.calls.is_empty()).map(|step| describe(request, step)).collect()
}

/// Lets the unanswered keyed call of a step run. `lease` keeps the runs of the request away meanwhile. Returns false if the step has no
/// such call.
pub(crate) async fn allow_step(
    records: &Records,
    lease: &ExecutionLease,
    name: &str,
    new_id: Option<Uuid>,
) -> Result<bool, Status> {
    let journals = records.store.as_ref().and_then(|store| store.journals());
    let (Some(journals), Some(claimed)) = (journals, lease.running_request().store_record) else {
        return Ok(false);
    };

    let mut journal = decode(&read_entries(records, claimed.record).await?)?;
    let now = UnixTime::now();
    if !journal.allow_step(now, name, new_id) {
        return Ok(false);
    }
    let entry =
        journal.next_entry(now, None).ok_or_else(|| statuses::request_failed("its journal is full"))?;

    let write = JournalEntry {
        record: claimed.record,
        fence: claimed.fence,
        index: entry.index,
        bytes: entry.encode(),
        rollback_record: None,
        opens: None,
    };
    journals.write_journal(&write).await.map_err(|error| records.handle_side_error(&error))?;
    Ok(true)
}

fn decode(entries: &[Vec<u8>]) -> Result<Journal, Status> {
    Journal::decode(entries).map_err(|_| statuses::unreadable_journal())
}

fn describe(request: RequestKey<'_>, step: &Step) -> StepInfo {
    let first_of = |kind| step.calls.iter().find(|call| call.id.kind == kind);
    let response_of = |call: &Call| Some(StoredResponse::from_bytes(call.response.as_ref()?)?.to_response());

    let (future, keyed) = (first_of(CallKind::Future), first_of(CallKind::Keyed));
    // The deprecated `step` has no future, and only the responses of its calls.
    let response = future.or(keyed).or(step.calls.last()).and_then(response_of);
    let response = response.or_else(|| keyed.and_then(response_of));

    let state = match &response {
        Some(response) if response.kind == ResponseKind::Ok => StepState::Done,
        Some(_) => StepState::Failed,
        None if keyed.is_some_and(Call::is_unanswered_keyed) => StepState::Unanswered,
        None => StepState::Started,
    };
    let json = response.as_ref().and_then(|response| response.payload.strip_prefix(Codec::JSON_PREFIX));

    StepInfo {
        name: step.name.clone(),
        id: Some(step.new_id.unwrap_or_else(|| request.step_id(&step.name))),
        state,
        needs_new_id: step.needs_new_id && state == StepState::Unanswered,
        value: json.map(|json| String::from_utf8_lossy(json).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::MethodId;

    #[test]
    fn an_unreadable_journal_does_not_look_like_one_without_steps() {
        let request =
            RequestKey { caller: None, method: MethodId::from_bits(1), request_id: Uuid::from_u128(7) };
        let steps = describe_steps(request, &[b"a later format".to_vec()]);

        assert_eq!(Vec::from_iter(steps.iter().map(|step| step.state)), [StepState::Unknown]);
    }
}
