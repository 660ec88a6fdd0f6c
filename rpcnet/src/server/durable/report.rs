//! The texts about a request without a result: the errors of its callers, and its lines in the log.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;

use crate::{
    base::{Code, Executed, MethodId, Reason, Status, lasting::Due, log_limit::error_due},
    call::Request,
    idempotency::{DurableRequest, NextRun, Obstacle, Stop},
};

/// The target of the events. Applications name it in their filters, so it must not change.
pub(super) const LOG_TARGET: &str = "rpcnet::steps";

/// Logs an event with the fields that identify the request.
macro_rules! log {
    ($level:ident, $request:expr, $($fields:tt)*) => {
        tracing::$level!(
            target: $crate::server::durable::report::LOG_TARGET,
            method = $request.method,
            caller = $request.caller(),
            request_id = %$request.request_id,
            $($fields)*
        )
    };
}
pub(super) use log;

/// The outlook of a request after a run without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// A further run can finish it.
    Retried,
    /// The runs continue, but need other code, other settings or an operator.
    Stuck,
    /// No worker runs it.
    Held,
}

/// Returns the error for a caller of an open request.
pub(super) fn incomplete(outlook: Outlook, problem: &str) -> Status {
    const NO_NEW_ID: &str = "the request may have run in part: do not send a new request id";

    let (code, message) = match outlook {
        Outlook::Retried => (
            Code::Unavailable,
            format!(
                "the workers continue this request: {problem}; retry with the same request id to get its result"
            ),
        ),
        Outlook::Stuck => {
            (Code::FailedPrecondition, format!("the workers continue this request: {problem}; {NO_NEW_ID}"))
        }
        Outlook::Held => {
            (Code::FailedPrecondition, format!("this request waits for an operator: {problem}; {NO_NEW_ID}"))
        }
    };
    Status::with_code(code, Reason::StepIncomplete, Executed::Unknown, message)
}

/// Returns the error for a caller of a request whose last run has ended with `stop`.
///
/// A step gets no advice: its own request calls again, and stores the text for operators.
pub(super) fn stopped(outlook: Outlook, stop: &Stop, is_step: bool) -> Status {
    let problem = describe_stop(stop, is_step);
    let status = incomplete(outlook, &problem);

    match outlook {
        _ if !is_step => status,
        Outlook::Held => status.with_message(format!("this request waits for an operator: {problem}")),
        _ => status.with_message(format!("the workers continue this request: {problem}")),
    }
}

/// Describes the last failed run for a caller.
///
/// Its error can name hosts and quote providers. An ordinary caller gets it only if it comes from the rules for steps. A step gets each
/// one, so that the outer request shows the root cause.
fn describe_stop(stop: &Stop, is_step: bool) -> String {
    let is_public = stop.obstacle.is_some_and(|obstacle| obstacle != Obstacle::Refused);

    match (&stop.step, &stop.error) {
        (Some(step), Some(error)) if is_step && !is_public => format!("step {step:?}: {error}"),
        (_, Some(error)) if is_step || is_public => error.clone(),
        (Some(step), _) => format!("its last run has stopped at step {step:?} (see the log of the worker)"),
        (None, Some(_)) => {
            "it has no result yet, because its last run has failed outside of a step (see the log of the worker; a refusal needs \
             `Context::final_error`)"
                .to_owned()
        }
        (None, None) => "it has no result yet".to_owned(),
    }
}

/// Logs a run that has left its request open. The store lists all requests, so these lines back off.
pub(super) fn log_failure(request: &DurableRequest, next: &NextRun, outlook: Outlook) {
    let (step, error) = (next.stop.step.as_deref(), next.stop.error.as_deref());
    if outlook == Outlook::Held {
        return log!(error, request, step, error, "a durable request waits for an operator");
    }

    let subject = format!("{} {step:?} {outlook:?}", request.method);
    let Some(Due { suppressed, surge, note }) =
        error_due("open request", &subject, error.unwrap_or_default())
    else {
        return;
    };

    if outlook == Outlook::Stuck {
        log!(
            error,
            request,
            step,
            error,
            suppressed,
            surge,
            "a step has failed, and a retry alone does not help{note}"
        );
    } else {
        log!(
            warn,
            request,
            step,
            error,
            suppressed,
            surge,
            "a durable request has failed, and the workers run it again{note}"
        );
    }
}

/// Logs a request that does not run now, although it is due.
pub(super) fn log_postponed(request: &DurableRequest, next: &NextRun) {
    let error = next.stop.error.as_deref();

    if next.run_in.is_none() {
        log_failure(request, next, Outlook::Held);
    } else if let Some(due) = error_due("postponed request", &request.method, error.unwrap_or_default()) {
        log!(warn, request, error, suppressed = due.suppressed, "a durable request runs again later");
    }
}

/// The keyed methods without `rerun` that the durable methods of a server have called.
#[derive(Debug, Clone, Default)]
pub(crate) struct WarnedCalls(Arc<Mutex<BTreeSet<MethodId>>>);

impl WarnedCalls {
    /// Warns once per method if a step calls a keyed one that cannot run again after a crash.
    pub(super) fn check(&self, request: &DurableRequest, call: &Request) {
        let is_known_to_stop = call.layout.is_some() && !call.permits_rerun();

        if is_known_to_stop && self.0.lock().insert(call.method) {
            log!(
                warn,
                request,
                called = &*call.name,
                "a durable method calls a keyed one that does not run again, so a crash of its worker leaves the request to an \
                 operator; give the called method `durable` or `on_unknown = \"rerun\"`"
            );
        }
    }
}
