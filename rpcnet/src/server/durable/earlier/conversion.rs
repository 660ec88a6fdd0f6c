//! Turns the journal and the log of a request into rows of steps.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, SystemTime},
};

use super::{
    calls::{EarlierCall, EarlierCalls},
    journal::{Call, CallKind, Journal, Step, UnixTime},
    log,
};
use crate::{
    base::Status,
    codec::Codec,
    idempotency::{
        CallState, EarlierJournal, Records, RequestKey, StepCallMark, StepRow, StepValue, now,
        store::StoredResponse,
    },
};

/// The steps of a request of an earlier release.
#[derive(Debug)]
pub(crate) struct Conversion {
    pub(crate) rows: Vec<StepRow>,
    /// The time from which further steps may have run.
    pub(crate) gap_since: Option<Instant>,
    /// The reason why an operator must check the request before its next run.
    pub(crate) doubt: Option<String>,
}

/// Returns `None` if the journal has an unknown format.
pub(crate) async fn convert(
    records: &Records,
    request: RequestKey<'_>,
    stored: &EarlierJournal,
) -> Result<Option<Conversion>, Status> {
    let Ok(journal) = Journal::decode(&stored.entries) else { return Ok(None) };
    let log = log::read(records, request).await?;

    let is_only_logged = log.as_ref().is_some_and(|log| log.has_mark || journal.first_run_at.is_none());
    let has_gap = journal.has_gap || stored.may_lack_entries || is_only_logged;
    let first_run_at = journal.first_run_at.into_iter().chain(log.map(|log| log.first_run_at)).min();

    let gap_since = has_gap.then(|| to_instant(first_run_at.unwrap_or_default()));
    let doubt = has_gap.then(|| {
        "an earlier release may have run steps that it has not stored; check the data of their services, and then retry or cancel it".to_owned()
    });
    let mut conversion = Conversion { rows: Vec::new(), gap_since, doubt };

    let mut steps = journal.steps;
    for step in &mut steps {
        step.calls.retain(|call| call.sent_at.is_some() || call.response.is_some());
    }

    // Without a row, a step that has ended without a call would be a new one before the begun steps that follow it.
    steps.truncate(steps.iter().rposition(has_begun).map_or(0, |last| last + 1));
    for step in steps {
        conversion.add(request, step);
    }
    Ok(Some(conversion))
}

impl Conversion {
    fn add(&mut self, request: RequestKey<'_>, step: Step) {
        let id = step.new_id.unwrap_or_else(|| request.step_id(&step.name));
        let mut row = StepRow::new(self.rows.len() as u32, step.name.clone(), id);
        (row.is_optional, row.waits_for) = (!has_begun(&step), None);

        let first_of = |kind| step.calls.iter().find(|call| call.id.kind == kind);

        row.value = first_of(CallKind::Future).and_then(value_of);
        if row.value.is_none() {
            let keyed = first_of(CallKind::Keyed);
            row.call = keyed.map(|call| mark_of(call, step.needs_new_id));

            // The runs in a gap have not known an id that an operator has given.
            let gap_since = if step.new_id.is_some() { None } else { self.gap_since };
            let sent_at = keyed.and_then(|call| call.sent_at.max(call.rejected_at)).map(to_instant);
            row.in_doubt_since = sent_at.into_iter().chain(gap_since).min();

            row.earlier_calls = self.calls_by_method(step).encode();
        }
        self.rows.push(row);
    }

    /// Leaves out a method with several responses, because nothing shows which call gets which.
    fn calls_by_method(&mut self, step: Step) -> EarlierCalls {
        let mut by_method = BTreeMap::<_, Vec<_>>::new();
        for Call { id, is_unique, response, message, .. } in step.calls {
            if id.kind != CallKind::Future && (response.is_some() || message.is_some()) {
                let has_any_arguments = is_unique || id.kind == CallKind::Keyed;
                let arguments = (!has_any_arguments).then_some(id.arguments);

                let call =
                    EarlierCall { method: id.method, arguments, response, message, is_used: false.into() };
                by_method.entry(id.method).or_default().push(call);
            }
        }

        if by_method.values().any(|calls| calls.len() > 1) {
            self.doubt.get_or_insert_with(|| {
                format!(
                    "step {:?} has recorded several calls of one method, and would send them again; check the data, and then retry or \
                     cancel the request",
                    step.name
                )
            });
        }
        EarlierCalls(by_method.into_values().filter(|calls| calls.len() == 1).flatten().collect())
    }
}

fn has_begun(step: &Step) -> bool {
    !step.calls.is_empty() || step.new_id.is_some()
}

fn value_of(function: &Call) -> Option<StepValue> {
    let response = StoredResponse::from_bytes(function.response.as_ref()?)?.to_response();
    let json = str::from_utf8(response.payload.strip_prefix(Codec::JSON_PREFIX)?).ok()?;

    Some(StepValue { json: json.to_owned(), is_error: false })
}

fn mark_of(keyed: &Call, needs_new_id: bool) -> StepCallMark {
    let state = match keyed.response.as_deref().and_then(StoredResponse::from_bytes) {
        Some(response) if response.is_error() => CallState::Failed,
        Some(_) => CallState::Answered,
        None if needs_new_id => CallState::Interrupted,
        None => CallState::Sent,
    };
    StepCallMark { method: keyed.id.method, state }
}

fn to_instant(time: UnixTime) -> Instant {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    crate::base::time::saturating_sub(now(), since_epoch.saturating_sub(Duration::from_micros(time)))
}
