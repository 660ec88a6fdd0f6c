//! Runs a keyed request that holds its lease, and records its response.

use std::sync::Arc;

use tokio::time::Instant;

use super::error_end::end_with_error;
use crate::{
    base::{Executed, FULL, Reason, ResponseKind, Status, scheduling::requeue},
    call::{Context, KeyedExecution, Response},
    idempotency::{Alias, ExecutionLease, RunEnd, statuses::commit_unresolved, store::RequestOutcome},
    server::{
        admission::Admission,
        call::{execution::Execution, gateways::hidden_record_error},
        routing::{handler::ReceivedRequest, route::Route},
    },
};

/// Fixes the order in which an aborted call drops its parts. A retry must not run before the destructors of the handler have.
struct ClaimedExecution {
    execution: Execution,
    lease: ExecutionLease,
}

/// Runs a request, and records its response before returning it.
///
/// A request that did not run, because it was not admitted or its callers gave up while it was queued, leaves no record.
///
/// It is not an `async fn`, whose future would have room for each argument twice.
#[inline]
pub(super) fn execute(
    route: Arc<Route>,
    request: ReceivedRequest,
    admission: Arc<Admission>,
    lease: ExecutionLease,
    alias: Option<Box<Alias>>,
) -> impl Future<Output = Result<Response, Status>> {
    let execution = Execution::new(&route, request);
    execution.request.context.set_running_request(lease.running_request());

    let mut claimed = ClaimedExecution { execution, lease };
    async move {
        let ClaimedExecution { execution, lease } = &mut claimed;
        lease.start_renewal();

        let admitted = match confirm_admission(&route, &mut execution.request, &admission).await {
            // Only now, so that a request which this server has refused can run at another port.
            Ok(()) => confirm_alias(alias).await,
            Err(refusal) => Err(refusal),
        };

        let end = match admitted {
            Ok(true) if lease.is_in_store() => {
                // The store has woken this task, and the handler can block the only thread that polls sockets and timers.
                requeue().await;

                let result = (&mut *execution).await;
                Box::pin(end_in_store(&route, &execution.request.context, lease, result)).await
            }
            Ok(true) => {
                let result = (&mut *execution).await;
                end_without_commit(&route, &execution.request.context, result)
            }
            Ok(false) if lease.is_rerun => RunEnd::Unknown(hidden_record_error()),
            // It leaves no record here, but may have run at another port.
            Ok(false) => RunEnd::Rejected(hidden_record_error()),
            Err(refusal) => RunEnd::of_status(refusal, lease.is_rerun),
        };
        mark_response(&execution.request.context, &end, lease.is_rerun);
        drop(claimed.execution);

        if claimed.lease.is_in_store() {
            // Boxed, so that a record in memory needs no room for the operations of a store.
            Box::pin(claimed.lease.finish(&end)).await;
        } else {
            claimed.lease.complete(Instant::now().into_std(), &end);
        }
        end.into_result()
    }
}

/// Returns the end of a run whose handler can have completed its record in a transaction. That overrides its result.
async fn end_in_store(
    route: &Route,
    context: &Context,
    lease: &ExecutionLease,
    result: Result<Response, Status>,
) -> RunEnd {
    let has_succeeded = matches!(&result, Ok(response) if response.kind == ResponseKind::Ok);

    match lease.read_commit(context, has_succeeded).await {
        Some(RequestOutcome::Responded(response)) => RunEnd::Committed(response.to_response()),
        Some(RequestOutcome::Unknown) => RunEnd::Unknown(commit_unresolved(lease.request_id())),
        Some(RequestOutcome::NotExecuted) => {
            context.response_extras().is_not_executed = true;
            end_without_commit(route, context, result)
        }
        None => end_without_commit(route, context, result),
    }
}

#[inline]
fn end_without_commit(route: &Route, context: &Context, result: Result<Response, Status>) -> RunEnd {
    if let Some(Err(status)) = context.running_request().map(KeyedExecution::check_may_end) {
        return RunEnd::Unknown(status);
    }

    match result {
        Ok(response) if response.kind == ResponseKind::Ok => RunEnd::Responded(response),
        Ok(error) => end_with_error(route, context, error),
        Err(status) => RunEnd::of_status(status, context.is_rerun()),
    }
}

/// Sets the mark of the response. A commit or `final_error` overrides that of `not_executed` or of a rollback.
#[inline]
fn mark_response(context: &Context, end: &RunEnd, is_rerun: bool) {
    let mut extras = context.response_extras();
    extras.is_not_executed = matches!(end, RunEnd::NotExecuted(_));
    extras.follows_unknown_run |= is_rerun;
}

/// Checks that a request which holds its lease may run. It waits here only if it was expected to have a result.
pub(crate) async fn confirm_admission(
    route: &Route,
    request: &mut ReceivedRequest,
    admission: &Arc<Admission>,
) -> Result<(), Status> {
    let ReceivedRequest { context, permits, .. } = request;
    if context.is_replay_only() {
        return Err(draining_error());
    }
    if let Some(refusal) = permits.refusal.take().filter(|refusal| refusal.reason() != FULL) {
        return Err(refusal);
    }

    let Some(&method) = route.admission_index.get().filter(|_| permits.server.is_none()) else {
        return Ok(());
    };
    let wait = async {
        tokio::select! {
            biased;
            permit = admission.admit(method, context, None) => permit,
            () = context.cancelled() => {
                let message = "call rejected: it was cancelled or its deadline passed while it was queued on the server";
                Err(Status::new(Reason::DeadlineExceeded, Executed::No, message))
            }
        }
    };
    // Boxed, because few calls need it.
    permits.server = Some(Box::pin(wait).await?);
    Ok(())
}

/// Adds the name under which lookups find a request. Returns false if the request may have run at another port.
#[inline]
pub(crate) async fn confirm_alias(alias: Option<Box<Alias>>) -> Result<bool, Status> {
    match alias {
        Some(alias) => Box::pin(alias.try_add(Instant::now().into_std())).await,
        None => Ok(true),
    }
}

pub(crate) fn draining_error() -> Status {
    let message = "the server is draining and accepts no new calls: it has no result for this request id";
    Status::new(Reason::Draining, Executed::No, message)
}
