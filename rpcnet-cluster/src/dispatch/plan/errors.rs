//! The errors of a call that gets no further attempt.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use rpcnet::{
    Code, Executed, Reason, Status,
    workspace::{service_of, text::Printable},
};

use super::route::Route;
use crate::{
    dispatch::{call::Call, retry::GiveUpReason},
    metrics,
    reason::NO_WORKERS,
    registry::{Snapshot, Worker},
};

pub(super) fn give_up_error(
    now: Instant,
    route: &Route<'_>,
    reason: GiveUpReason,
    snapshot: &Snapshot,
) -> Status {
    let (call, executed) = (&route.call.request.name, route.schedule.executed());
    let failed = route.log.failed_attempts();
    if reason == GiveUpReason::DeadlineExceeded && now >= route.call.deadline {
        return failed.into_deadline_status(call, executed);
    }
    if reason == GiveUpReason::MissingMethod && failed.count() == 0 {
        let message = format!(
            "{call}: no worker has the method: each has rejected an earlier call; check its name and the selector, or \
             update the workers"
        );
        return Status::new(Reason::UnknownMethod, Executed::No, message);
    }
    match route.last_failure.cloned() {
        Some(last) => failed.into_status(last.with_executed(executed), reason),
        None => no_workers_error(route.call, now - route.call.started_at, snapshot),
    }
}

/// Returns the error of a call that is not sent, or not retried, because all workers have reached `load_max`.
pub(super) fn shed_error(route: &Route<'_>, worker_count: usize, ejected_count: usize) -> Status {
    metrics::record_load_shed();
    let call = route.call;
    let failed = route.log.failed_attempts();
    let load_max = call.policy.load_max.unwrap_or_default();
    let each_has = if ejected_count > 0 { "is ejected or has" } else { "has" };
    let tried = if failed.count() > 0 { format!("; tried before: {failed}") } else { String::new() };
    let message = format!(
        "{}: shed, because each of the {worker_count} workers {each_has} as many calls in flight as `load_max` \
             ({load_max} of its capacity) allows{tried}",
        call.request.name
    );
    Status::new(Reason::Overloaded, route.schedule.executed(), message).caused_by(failed)
}

/// Returns the error of a call that has waited for a worker in vain.
fn no_workers_error(call: &Call<'_>, waited: Duration, snapshot: &Snapshot) -> Status {
    Status::with_code(Code::Unavailable, NO_WORKERS, Executed::No, no_workers_message(call, waited, snapshot))
}

fn no_workers_message(call: &Call<'_>, waited: Duration, snapshot: &Snapshot) -> String {
    let selector = call.shared.selection.selector();
    let mismatch =
        selector.map(|selector| selector.explain_mismatch(snapshot.worker_tags())).unwrap_or_default();
    let problem = match selector {
        _ if let Some(problem) = describe_missing_service(call, snapshot) => problem,
        Some(selector) => format!("no worker matches `{}`", Printable(selector)),
        None => "no worker is available".to_owned(),
    };
    let starting = snapshot.workers.iter().filter(|worker| worker.is_starting()).count();
    let draining = snapshot.workers.iter().filter(|worker| worker.is_draining()).count() - starting;
    let note = |count, state| if count > 0 { format!(" ({count} {state})") } else { String::new() };
    let states = note(starting, "starting") + &note(draining, "draining");
    let cause = snapshot.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
    format!(
        "{}: {problem}, after waiting for {}; nodes known to the registry: {}, workers: {}{states}{mismatch}{cause}",
        call.request.name,
        describe_wait(call, waited),
        snapshot.nodes.len(),
        snapshot.workers.len()
    )
}

/// Describes the problem if there are matching workers, but all of them have announced other services.
fn describe_missing_service(call: &Call<'_>, snapshot: &Snapshot) -> Option<String> {
    /// The list is meant for finding a misspelled name.
    const LISTED_NAMES_MAX: usize = 16;

    let service = service_of(&call.request.name)?;
    let matching = || snapshot.workers.iter().filter(|worker| call.shared.selection.matches(worker));
    if matching().next().is_none() || matching().any(|worker| worker.may_serve(&call.request.name)) {
        return None;
    }

    let workers = match call.shared.selection.selector() {
        Some(selector) => format!("worker that matches `{}`", Printable(selector)),
        None => "worker".to_owned(),
    };
    let others: BTreeSet<_> = matching().flat_map(Worker::services).collect();
    let others: Vec<_> = others.into_iter().take(LISTED_NAMES_MAX).collect();
    Some(format!("no {workers} serves `{service}` (they serve {others:?})"))
}

/// Describes how long the call waited, and which limit ended the wait.
fn describe_wait(call: &Call<'_>, waited: Duration) -> String {
    if waited >= call.policy.ready_timeout {
        return format!("{:?} (`ready_timeout`)", call.policy.ready_timeout);
    }
    // Rounded to milliseconds.
    let waited = Duration::from_millis(waited.as_millis().try_into().unwrap_or(u64::MAX));
    format!("{waited:?} (the call's deadline; `ready_timeout` is {:?})", call.policy.ready_timeout)
}
