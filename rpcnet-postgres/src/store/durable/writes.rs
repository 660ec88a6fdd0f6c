//! Stores a new request, and the steps of its runs.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use rpcnet::{
    Identity,
    store::{Claim, RecordId, StoreError},
    workspace::{DurableRequest, NextRun, Opened, RunHistory, StepRow, StepWrite, WriteKind, Written},
};
use sqlx::Row;

use super::install;
use crate::{
    error::DatabaseError,
    sql::{
        NOW_MICROS, array, bigint, bytea, bytea_field, interval, interval_field, or_null, random_bigint,
        readable_text, row, text, uuid,
    },
    store::records::Records,
};

pub(super) async fn open(
    records: &Records,
    claim: &Claim,
    request: &DurableRequest,
    adopts: Option<u64>,
    flushes: bool,
) -> Result<Opened, StoreError> {
    let mut may_have_run = false;
    let result = async {
        install(records).await?;
        let first_sent_at = first_sent_at_sql(records, claim).await?;

        let fingerprints = [claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()];
        let call = open_call(records, claim.record, fingerprints, request, adopts, first_sent_at);
        let calls = if flushes { &records.flushed } else { &records.requests.unflushed };
        calls.call(claim.record, &call, &mut may_have_run).await
    };

    match result.await.as_deref() {
        Ok("exists") => Ok(Opened::Exists),
        Ok("forgotten") => Ok(Opened::MaybeForgotten),
        Ok(fence) => fence.parse().map(Opened::Claimed).map_err(|_| StoreError::UnknownFormat),
        Err(error) if error.is_lock_timeout() => Ok(Opened::Exists),
        Err(error) if may_have_run => Err(error.clone().into()),
        Err(error) => Ok(Opened::NotStored(error.clone().into())),
    }
}

/// Returns the time of the first attempt of a retry in Unix microseconds, by the clock of the database.
async fn first_sent_at_sql(records: &Records, claim: &Claim) -> Result<Option<String>, DatabaseError> {
    if claim.first_attempt_age().is_none() {
        return Ok(None);
    }

    let now: i64 = records.database.run(&format!("SELECT {NOW_MICROS}")).await?.try_get(0)?;
    let age = claim.first_attempt_age().unwrap_or_default().as_micros().try_into().unwrap_or(now);
    Ok(Some(format!(
        "CASE WHEN {} THEN 0 ELSE {} END",
        records.has_failed_over_sql(),
        (now - age - 1).max(0)
    )))
}

pub(super) fn open_call(
    records: &Records,
    record: RecordId,
    [fingerprint, value_fingerprint]: [u128; 2],
    request: &DurableRequest,
    adopts: Option<u64>,
    first_sent_at: Option<String>,
) -> String {
    let name = |identity: &Option<Identity>| bytea(identity.as_ref().map(|name| name.as_str().as_bytes()));

    let arguments = [
        uuid(records.secret),
        uuid(record.to_bits()),
        uuid(fingerprint),
        uuid(value_fingerprint),
        random_bigint().to_string(),
        or_null(adopts.map(bigint)),
        or_null(first_sent_at),
        interval(records.settings.lease),
        interval(records.settings.window),
        text(&request.cluster),
        text(&request.method),
        bigint(request.method_id),
        uuid(request.request_id.as_u128()),
        readable_text(request.caller()),
        name(&request.owner),
        name(&request.identity),
        readable_text(request.trace.map(|trace| trace.to_string()).as_deref()),
        text(&request.arguments),
        or_null(request.http_key.map(|id| uuid(id.as_u128()))),
        request.has_undo.to_string(),
    ];
    format!("open_request({})", arguments.join(", "))
}

pub(super) async fn write(records: &Records, write: &StepWrite) -> Result<Written, StoreError> {
    let StepWrite { record, fence, steps, kind } = write;
    let steps = steps_sql(&records.database.schema, steps);
    let claim_and_steps = format!("{}, {fence}, {steps}", uuid(record.to_bits()));

    let call = match kind {
        WriteKind::Progress | WriteKind::Marks => format!("write_steps({claim_and_steps})"),
        WriteKind::Respond(response) => {
            format!("respond({claim_and_steps}, {})", bytea(Some(&response.to_bytes())))
        }
        WriteKind::Release(next) => format!("leave_open({claim_and_steps}, {})", next_run_sql(next)),
        WriteKind::DelayUndo => {
            format!("delay_undo({claim_and_steps}, {})", interval(records.settings.lease))
        }
        WriteKind::ReleaseToUndo => format!("delay_undo({claim_and_steps}, NULL)"),
        WriteKind::Facts(facts) => format!(
            "write_facts({claim_and_steps}, {}, {}, {}, {})",
            or_null(facts.gap_since.map(age_of).map(interval)),
            facts.accepts_dropped_fields,
            facts.holds,
            facts.adds_undo
        ),
    };

    let calls = if matches!(kind, WriteKind::Marks) { &records.requests.unflushed } else { &records.flushed };
    match calls.call(*record, &call, &mut false).await?.as_str() {
        "stored" => Ok(Written::Stored),
        "after_response" => Ok(Written::AfterResponse),
        "locked" => Ok(Written::Locked),
        "fenced" => Err(StoreError::Fenced),
        _ => Err(StoreError::UnknownFormat),
    }
}

/// Returns a literal of the type `step_change[]`.
pub(super) fn steps_sql(schema: &str, steps: &[StepRow]) -> String {
    array(steps.iter().map(step_change), &format!("{schema}.step_change"))
}

fn step_change(step: &StepRow) -> String {
    fn optional(field: Option<impl Display>) -> String {
        field.map(|field| field.to_string()).unwrap_or_default()
    }

    row(&[
        step.number.to_string(),
        bytea_field(step.name.as_bytes()),
        step.id.to_string(),
        optional(step.value.as_ref().map(|value| bytea_field(value.json.as_bytes()))),
        step.value.as_ref().is_some_and(|value| value.is_error).to_string(),
        optional(step.in_doubt_since.map(age_of).map(interval_field)),
        optional(step.call.map(|call| call.method.cast_signed())),
        optional(step.call.map(|call| call.state.as_str())),
        step.is_optional.to_string(),
        optional(step.waits_for),
        optional(step.end_number),
        step.accepts_dropped_fields.to_string(),
        optional(step.earlier_calls.as_ref().map(|calls| bytea_field(calls.as_bytes()))),
        step.has_no_effect.to_string(),
        step.is_undo.to_string(),
    ])
}

fn next_run_sql(next: &NextRun) -> String {
    let RunHistory { failures, crashes, lane, .. } = next.history;

    format!(
        "{}, {failures}, {crashes}, {}, {}, {}, {}",
        or_null(next.run_in.map(interval)),
        lane as u8,
        readable_text(next.stop.step.as_deref()),
        readable_text(next.stop.error.as_deref()),
        or_null(next.stop.obstacle.map(|obstacle| format!("'{}'", obstacle.as_str()))),
    )
}

fn age_of(time: Instant) -> Duration {
    tokio::time::Instant::from(time).elapsed()
}
