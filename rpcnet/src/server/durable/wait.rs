//! Lets a call wait for the next run of its open request. Only a runner starts that run.
//!
//! A caller could otherwise defeat the backoff: an outbox with 10 000 open orders would run them all with each of its rounds.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    report::{self, Outlook},
    state::Engine,
    watch::Pace,
};
use crate::{
    base::{Executed, Status, time::saturating_add},
    call::{CallOptions, Context},
    idempotency::{FoundRequest, FoundState, RequestKey, Stop, now, statuses, store::StoredResponse},
};

/// The time before its deadline at which a call stops waiting. Its error must reach the client in time.
const DEADLINE_MARGIN: Duration = Duration::from_millis(250);

/// The cause of the status with which a call learns that it must wait for the runs of its request.
#[derive(Debug, thiserror::Error)]
#[error("the request is open")]
pub(super) struct StillOpen;

impl StillOpen {
    pub(super) fn status() -> Status {
        report::incomplete(Outlook::Retried, "it has no result yet").caused_by(Self)
    }

    pub(super) fn is_cause_of(status: &Status) -> bool {
        status.cause().is_some_and(|cause| cause.is::<Self>())
    }
}

/// Returns the response of a request. Fails if a run ends without one, or if none can end before the deadline or the end of a drain.
pub(super) async fn wait_for_result(
    engine: &Engine,
    key: RequestKey<'_>,
    context: &Context,
) -> Result<StoredResponse, Status> {
    let record = engine.records().secret().record_id(key);
    let look = async |pace| {
        engine.watcher.look(record, pace).await.map_err(|error| error.with_executed(Executed::Unknown))
    };

    let deadline = give_up_time(context, CallOptions::TIMEOUT_DEFAULT);
    let (mut first_failures, mut found) = (None, look(Pace::Now).await?);

    loop {
        let (is_running, run_in, failures, stop) = match found.map(|found| (found.is_running, found.state)) {
            Some((is_running, FoundState::Open { run_in, failures, stop, .. })) => {
                (is_running, run_in, failures, stop)
            }
            Some((_, FoundState::Responded(Some(response)))) => return Ok(response),
            Some((_, FoundState::Responded(None))) => {
                return Err(statuses::already_completed(key.request_id));
            }
            // A crash of the database has lost the request before its first step.
            _ => return Err(statuses::commit_unresolved(key.request_id)),
        };

        let has_failed_again = failures > *first_failures.get_or_insert(failures);
        let wait = match run_in {
            _ if is_running => Some(Duration::ZERO),
            Some(run_in) if !has_failed_again => Some(run_in),
            _ => None,
        };

        let drain_end = context.drain_notice().and_then(|notice| *notice.grace.borrow());
        let give_up_at = drain_end.map_or(deadline, |grace| deadline.min(grace.returns_at));
        let gave_up = || still_open(run_in.is_none(), &stop, context);

        match wait.map(|wait| Instant::from(saturating_add(now(), wait))) {
            Some(next_run) if next_run < give_up_at => sleep_until(next_run).await,
            _ => return Err(gave_up()),
        }
        found = timeout_at(give_up_at, look(Pace::AfterPause)).await.map_err(|_| gave_up())??;
    }
}

/// Returns the time at which a call stops waiting. One without a deadline waits for `default`.
pub(super) fn give_up_time(context: &Context, default: Duration) -> Instant {
    let wait = context.time_remaining().map_or(default, |left| left.saturating_sub(DEADLINE_MARGIN));
    Instant::from(saturating_add(now(), wait))
}

pub(super) async fn find(
    engine: &Engine,
    key: RequestKey<'_>,
    with_arguments: bool,
) -> Result<Option<FoundRequest>, Status> {
    let record = engine.records().secret().record_id(key);
    let found = engine.store().find(record, with_arguments).await;
    found.map_err(|error| engine.records().handle_side_error(&error).with_executed(Executed::Unknown))
}

fn still_open(is_held: bool, stop: &Stop, context: &Context) -> Status {
    let outlook = match stop.obstacle {
        _ if is_held => Outlook::Held,
        Some(_) => Outlook::Stuck,
        None => Outlook::Retried,
    };
    report::stopped(outlook, stop, context.head().step_of.is_some())
}
