//! Records a call and its attempts in the state that its client keeps between calls.

use std::time::Instant;

use rpcnet::{
    Executed, ResponseKind,
    workspace::{Failure, text::Printable},
};

use super::{attempt::Attempt, room::RoomSearch, route::Route};
use crate::{
    dispatch::{
        call::Call,
        methods::MethodRecord,
        retry::GiveUpReason,
        verdict::{Cost, Verdict},
    },
    metrics,
};

/// Counts a new call. Returns the longest burst that it can join and whether it waits without a search, or `None` if it is throttled.
pub(super) fn admit(now: Instant, route: &Route<'_>) -> Option<(u32, bool)> {
    let call = route.call;
    let throttles = call.shared.methods.settings.throttle;
    let deposit = |record: &mut MethodRecord| {
        record.budget.deposit(now);
        (record.speed.burst_length(now), !record.pressure.searches.permits_search(now))
    };

    let admitted = call.with_record(now, |record| {
        let admits =
            !throttles || record.pressure.throttle.admits(now, (call.random)(), || call.request.flow());
        admits.then(|| deposit(record))
    });
    admitted.or_else(|| {
        let proceeds = route.can_avoid_overload(now);
        call.with_record(now, |record| {
            if !proceeds {
                record.pressure.throttle.handle_throttled(now);
            }
            proceeds.then(|| deposit(record))
        })
    })
}

pub(super) fn record_failure(
    now: Instant,
    call: &Call<'_>,
    room: &RoomSearch,
    attempt: &Attempt,
    failure: &Failure,
) {
    let status = &failure.status;
    tracing::debug!(call = %Printable(&call.request.name), worker = %attempt.endpoint, status = %Printable(status.error_text()), "attempt failed");
    metrics::record_attempt_failure(status);

    let verdict = Verdict::of_failure(failure);
    let is_early = room.is_early(now, attempt.started_at, call.deadline);

    call.with_record(now, |record| {
        if verdict.was_sent() {
            record.exists = true;
            // The throttle fails calls at once, which uses up the input of a batch job. It therefore counts only early rejections.
            record
                .pressure
                .throttle
                .handle_ended(now, verdict.is_overload && !verdict.lacks_records && is_early);
        }
        if verdict.cost == Cost::UnknownField {
            record.unknown_fields.insert(now, &call.request.name, status, &attempt.endpoint);
        }
        if verdict.is_overload {
            record.pressure.handle_rejected(now, attempt.endpoint.instance(), call.request.flow());
        }
    });
}

pub(super) fn record_response(
    now: Instant,
    call: &Call<'_>,
    room: &RoomSearch,
    attempt: &Attempt,
    kind: ResponseKind,
) {
    let elapsed = now.saturating_duration_since(attempt.started_at);
    call.with_record(now, |record| {
        record.exists = true;
        record.pressure.handle_responded(now, attempt.endpoint.instance());
        record.refusals.remove(&call.request.options);
        room.handle_responded(now, &mut record.pressure.searches);
        // A stream can load its worker long after a fast response, and a fast error does not show a fast method.
        if call.streaming.is_none() && kind == ResponseKind::Ok {
            record.speed.handle_responded(now, elapsed);
        }
        if let Some(hedge) = call.hedge_policy() {
            record.hedging.handle_responded(now, hedge, elapsed);
        }
    });
}

/// Records whether a keyed call may have run after a failed attempt.
pub(super) fn record_keyed_failure(call: &mut Call<'_>, attempt: &Attempt, executed: Executed) {
    let Some(id) = call.request.tracking_id() else { return };
    if executed == Executed::No {
        call.shared.request_ids.record_rejection(id, attempt.prior.is_none());
    }

    let first_sent_at = match attempt.prior {
        None if executed == Executed::No => return,
        None => attempt.started_at,
        Some(prior) => prior.first_sent_at,
    };

    // This binds the call to the workers that can have its record.
    call.request.options = std::mem::take(&mut call.request.options).first_sent_at(first_sent_at);
}

pub(super) fn record_give_up(now: Instant, route: &Route<'_>, reason: GiveUpReason) {
    if reason == GiveUpReason::BudgetExhausted {
        metrics::record_budget_exhausted();
    }
    if route.schedule.was_refused_by_all() {
        route.call.with_record(now, |record| record.refusals.insert(now, &route.call.request.options));
    }
}
