//! A request and its steps in the form that an operator gets. Pure.

use uuid::Uuid;

use crate::{
    base::error_text,
    codec::Codec,
    idempotency::{
        CallState, RequestInfo, RequestRow, RequestState, StepInfo, StepRow, StepState, UndoState,
        store::{RecordId, StoredResponse},
    },
};

/// Returns a row of a list. Without `shows_texts`, it lacks the private fields.
pub(super) fn summary(row: RequestRow, shows_texts: bool) -> RequestInfo {
    let RequestRow { position, request, history, run_in, state, stop, cancelled_by, last_step, response } =
        row;
    let private = |text: Option<String>| if shows_texts { text } else { None };
    let runs_again = matches!(state, RequestState::Waiting | RequestState::Refused);

    let undo = match state {
        _ if cancelled_by.is_none() || !request.has_undo => None,
        RequestState::Cancelled => Some(UndoState::Done),
        _ => Some(UndoState::Pending),
    };

    RequestInfo {
        key: key_of(position.record),
        // With the id, an anonymous caller gets the result of another one.
        request_id: shows_texts.then_some(request.request_id),
        caller: private(request.caller().map(str::to_owned)),
        method: request.method,
        state,
        age: history.age,
        next_run_in: if runs_again { run_in } else { None },
        failures: history.failures,
        crashes: history.crashes,
        step: stop.step,
        last_step,
        error: private(stop.error),
        obstacle: stop.obstacle.filter(|_| state != RequestState::Finished),
        cancelled_by: private(cancelled_by),
        undo,
        result: None,
        has_failed: response.as_ref().is_some_and(StoredResponse::is_error),
        trace: private(request.trace.map(|trace| trace.to_string())),
        arguments: None,
        steps: Vec::new(),
    }
}

/// Like [`summary`], with the arguments, the steps and the result. `steps` is `None` for a journal in an unknown format.
pub(super) fn details(mut row: RequestRow, steps: Option<Vec<StepRow>>, shows_texts: bool) -> RequestInfo {
    let shows_values = shows_texts && !error_text::are_hidden();
    let for_reader = |step: StepInfo| StepInfo {
        id: if shows_texts { step.id } else { None },
        value: if shows_values { step.value } else { None },
        ..step
    };

    // An operator must also be able to cancel a request whose steps are unreadable.
    let steps = steps.map_or_else(|| vec![unreadable_step()], |steps| steps.into_iter().map(step).collect());

    let arguments = shows_values.then_some(std::mem::take(&mut row.request.arguments));
    let result = if shows_values { row.response.as_ref().and_then(json_of) } else { None };
    RequestInfo {
        arguments,
        result,
        steps: steps.into_iter().map(for_reader).collect(),
        ..summary(row, shows_texts)
    }
}

pub(super) fn key_of(record: RecordId) -> Uuid {
    Uuid::from_u128(record.to_bits())
}

fn json_of(response: &StoredResponse) -> Option<String> {
    if response.len() > RequestRow::RESPONSE_BYTES_MAX {
        return None;
    }
    String::from_utf8(response.to_response().payload.strip_prefix(Codec::JSON_PREFIX)?.to_vec()).ok()
}

fn step(row: StepRow) -> StepInfo {
    let call = row.call.map(|call| call.state);
    let state = match (&row.value, call) {
        (Some(value), _) if value.is_error => StepState::Failed,
        (Some(_), _) | (None, Some(CallState::Answered)) => StepState::Done,
        (None, _) if row.is_optional => StepState::Optional,
        (None, Some(CallState::Failed)) => StepState::Failed,
        (None, Some(CallState::Sent | CallState::Interrupted)) => StepState::Unanswered,
        (None, None) if row.has_no_effect => StepState::NotExecuted,
        (None, None) => StepState::Started,
    };

    StepInfo {
        name: row.name,
        id: Some(row.id).filter(|id| !id.is_nil()),
        state,
        is_undo: row.is_undo,
        has_keyed_call: call.is_some(),
        needs_new_id: row.value.is_none() && call == Some(CallState::Interrupted),
        value: row.value.map(|value| value.json),
    }
}

fn unreadable_step() -> StepInfo {
    let row = StepRow::new(0, "(this release cannot read the journal)".to_owned(), Uuid::nil());
    StepInfo { state: StepState::Unknown, ..step(row) }
}
