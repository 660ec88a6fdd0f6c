//! Runs the handler of a durable request once. Then it ends the request, or leaves it open for the next run.

use std::{future::poll_fn, pin::Pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{
    arguments::json_message,
    held_request::HeldRequest,
    report::{self, log},
    schedule,
    state::Engine,
    steps::{Failure, Progress, Run, Severity, Urgency},
};
use crate::{
    base::{Code, Executed, Reason, ResponseKind, Status, log_limit::warning_due, scheduling::requeue},
    call::{Context, KeyedExecution, Response},
    codec::Codecs,
    idempotency::{
        DurableRequest, NextRun, Obstacle, RequestFacts, WriteKind, Written,
        store::{StoreError, StoredResponse},
    },
    server::{
        call::execution::Execution,
        routing::{
            handler::{CallPermits, ReceivedRequest},
            route::Route,
        },
    },
    wire::truncate_text,
};

/// The maximum size of a result in JSON. Its write must fit into the timeout of the store.
const RESULT_BYTES_MAX: usize = 8 << 20;

/// The part of the handler's error that its caller gets.
const ERROR_BYTES_MAX: usize = 512;

/// The part of the text for the error of a step that the handler has tolerated. The handler's own error follows, and matters more.
const TOLERATED_ERROR_BYTES_MAX: usize = 128;

/// The party that has started a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    NewRequest,
    /// A call whose request has begun before its method became durable.
    AdoptedRequest,
    /// The `start` of a new request, which has already returned.
    Start,
    Runner,
}

/// The end of a run, for its caller.
#[derive(Debug)]
pub(super) enum RunEnd {
    Responded(StoredResponse),
    Failed(Status),
    /// The request has continued or ended without this run, so only the store knows its state.
    Superseded,
}

/// Runs a request that has its permit.
pub(super) async fn execute(
    engine: &Engine,
    route: &Arc<Route>,
    call: ReceivedRequest,
    held: HeldRequest,
    origin: Origin,
) -> RunEnd {
    let (record, started_at) = (held.claim.record, Instant::now());
    let end = run_passes(engine, route, call, held, origin).await;

    engine.pace(route).handle_run_end(started_at.elapsed());
    engine.watcher.handle_change(record);
    end
}

/// Calls the handler. A further pass follows if its answers of `Context::patched` do not fit the begun steps, or if the undo can start.
async fn run_passes(
    engine: &Engine,
    route: &Arc<Route>,
    mut call: ReceivedRequest,
    mut held: HeldRequest,
    origin: Origin,
) -> RunEnd {
    let is_step = call.context.head().step_of.is_some();
    let mut progress = match held.take_steps().await {
        Ok(rows) => Progress::new(rows, held.facts.gap_since, held.is_cancelled),
        Err(failure) => return leave_open(engine, held, &failure, is_step).await,
    };
    let mut first_misfit = None;

    // A later cancel can come from SQL, or from a worker without this code.
    if has_undo(route) && !held.request.has_undo {
        let facts = RequestFacts { adds_undo: true, ..held.facts };
        if let Err(error) = held.write(Vec::new(), WriteKind::Facts(facts)).await {
            return end_without_store(engine, &held.request, &error);
        }
    }

    // Each run decodes the stored arguments.
    call.payload = Bytes::new();

    let failure = loop {
        if let Some(failure) = obstacle_of_undo(route, &held, &progress) {
            break failure;
        }

        let run = Run::new(
            Arc::clone(&held.request),
            progress,
            held.claim.for_handler(),
            matches!(origin, Origin::NewRequest | Origin::AdoptedRequest).then(|| call.context.clone()),
            matches!(origin, Origin::AdoptedRequest | Origin::Runner),
            engine.records().is_shared(),
            engine.warned_calls.clone(),
        );
        if held.run.replace(Arc::clone(&run)).is_some() {
            run.write_soon();
        }

        let context = handler_context(&call.context, &run);
        let result = run_handler(route, &context, &mut call.permits, &held, &run).await;

        let result = match (run.committed_response(), result) {
            (Some(response), _) => return end_after_commit(held, &run, response).await,
            (None, Err(StoreError::Fenced)) => {
                held.release_to_undo().await;
                return end_without_store(engine, &run.request, &StoreError::Fenced);
            }
            (None, Err(error)) => return end_without_store(engine, &held.request, &error),
            (None, Ok(result)) => result,
        };

        let undo = run.progress.lock().for_undo();
        if let Some(undo) = undo {
            (progress, first_misfit) = (undo, None);
            continue;
        }

        let failure = match judge(route, &context, &run, result) {
            Ok(response) => return respond(engine, held, response, origin).await,
            Err(failure) if failure.is_misfit() => first_misfit.get_or_insert(failure).clone(),
            Err(failure) => break failure,
        };

        let other = run.progress.lock().with_other_patches();
        progress = match other {
            Some(other) => other,
            None => break failure,
        };
    };
    leave_open(engine, held, &failure, is_step).await
}

fn has_undo(route: &Route) -> bool {
    route.method.is_some_and(|method| method.descriptor.undo)
}

/// Returns the reason why this worker cannot undo a cancelled request.
fn obstacle_of_undo(route: &Route, held: &HeldRequest, progress: &Progress) -> Option<Failure> {
    if !progress.phase().is_undo() {
        return None;
    }

    let (severity, problem) = if held.facts.gap_since.is_some() {
        (
            Severity::Held,
            "an earlier release may have run steps without storing them, so its undo could miss one",
        )
    } else if has_undo(route) {
        return None;
    } else {
        (
            Severity::Blocked,
            "it is cancelled, and this code has no undo; deploy code with `#[rpc(durable, undo)]`",
        )
    };

    let advice = Some("to undo it by hand, end it first (`cancel --no-undo`)");
    Some(Failure { obstacle: Some(Obstacle::Handler), advice, ..Failure::new(severity, problem.to_owned()) })
}

/// Gives the first run only what each later one can have, so that a mistake shows in the first test.
fn handler_context(call: &Context, run: &Arc<Run>) -> Context {
    let context = call.fork_without_metadata();
    context.set_running_request(Arc::clone(run));
    context
}

/// Runs the handler beside the writer of its steps. Returns an error, and drops the handler, if the claim is lost or a write fails.
async fn run_handler(
    route: &Arc<Route>,
    context: &Context,
    permits: &mut CallPermits,
    held: &HeldRequest,
    run: &Run,
) -> Result<Result<Response, Status>, StoreError> {
    let request = ReceivedRequest {
        context: context.clone(),
        payload: json_message(&held.request.arguments),
        items: None,
        response_codecs: Codecs::ONLY_JSON,
        permits: std::mem::take(permits),
    };
    let mut execution = Execution::new(route, request);

    // The store has woken this task, and the handler can block the only thread that polls sockets and timers.
    requeue().await;

    let handler = poll_fn(|cx| {
        let poll = Pin::new(&mut execution).poll(cx);
        let mut progress = run.progress.lock();
        progress.handle_pause();

        // The handler of a cancelled request waits at its next step for good.
        if poll.is_pending() && progress.has_run_all_doubts() {
            return Poll::Ready(Err(report::incomplete(report::Outlook::Retried, "it is cancelled")));
        }
        poll
    });
    let result = tokio::select! {
        biased;
        () = held.lost() => Err(StoreError::Fenced),
        result = handler => Ok(result),
        error = write_steps(held, run) => Err(error),
    };

    // Suppose that a call waits for a worker during an outage. Dropped, it would be in doubt, and the refund would wait for the outage.
    if matches!(result, Err(StoreError::Fenced)) && run.end() {
        let steps = poll_fn(|cx| match Pin::new(&mut execution).poll(cx) {
            Poll::Pending if run.progress.lock().has_running_step() => Poll::Pending,
            _ => Poll::Ready(()),
        });
        tokio::select! {
            biased;
            () = held.delay_undo() => {}
            () = steps => {}
        }
    }

    // The permits stay until the last write, so that admission also limits the runs that wait for the store.
    *permits = std::mem::take(&mut execution.request.permits);
    drop(execution);
    if run.end() {
        context.cancel();
    }

    // No error of a stored request may count as not executed.
    context.response_extras().is_not_executed = false;
    result
}

/// Stores the starts and the values of the steps while the handler runs, one write after the other.
async fn write_steps(held: &HeldRequest, run: &Run) -> StoreError {
    loop {
        let waiting = run.next_write().await;
        let steps = run.progress.lock().take_changes();
        if steps.is_empty() && waiting.is_empty() {
            continue;
        }

        let has_only_marks = !waiting.is_empty()
            && waiting.iter().all(|(urgency, _)| *urgency == Urgency::Visible)
            && steps.iter().all(|step| step.value.is_none());
        let kind = if has_only_marks { WriteKind::Marks } else { WriteKind::Progress };
        let written = match held.write(steps, kind).await {
            Ok(written) => written,
            Err(error) => return error,
        };

        if !has_only_marks {
            run.progress.lock().confirm_changes();
        }
        if written == Written::Stored {
            for (_, step) in waiting {
                // Sending fails if the handler has dropped the step.
                let _ = step.send(());
            }
        }
    }
}

/// Returns the response that ends the request, or the reason why it stays open.
fn judge(
    route: &Route,
    context: &Context,
    run: &Arc<Run>,
    result: Result<Response, Status>,
) -> Result<StoredResponse, Failure> {
    // If the commit has succeeded after all, the write that ends this run finds its response.
    if run.has_unresolved_commit() {
        return Err(Failure::new(
            Severity::Transient,
            "it is not known whether its commit has succeeded".to_owned(),
        ));
    }

    if run.progress.lock().phase().is_settling() {
        return Err(run.progress.lock().failure_of_settling(result.err().as_ref()));
    }

    let failure = match result {
        Ok(response) if run.is_undo && response.kind == ResponseKind::Ok => match run.check_may_end() {
            Ok(()) => return Ok(StoredResponse::cancellation()),
            Err(status) => Failure::new(Severity::Transient, status.message().to_owned()),
        },
        Ok(error) if run.is_undo => undo_failed(route, context, run, &error),
        Ok(response)
            if response.kind == ResponseKind::Ok || context.is_marked_as_final(route.method, &response) =>
        {
            match run.check_may_end() {
                Ok(()) if response.payload.len() <= RESULT_BYTES_MAX => {
                    return Ok(StoredResponse::new(&response));
                }
                Ok(()) => result_too_large(response.payload.len()),
                Err(status) => Failure::new(Severity::Transient, status.message().to_owned()),
            }
        }
        Ok(error) => {
            let text = error.error_text(route.method);
            unmarked_error(run.progress.lock().failure(), truncate_text(&text, ERROR_BYTES_MAX))
        }
        Err(status) => return Err(handler_failed(run.progress.lock().failure(), &status)),
    };

    let mut progress = run.progress.lock();
    progress.fail(failure.clone());
    Err(progress.failure().cloned().unwrap_or(failure))
}

/// The request has no result that could carry the final error of an undo, so an operator gets it.
fn undo_failed(route: &Route, context: &Context, run: &Run, error: &Response) -> Failure {
    let text = error.error_text(route.method);
    let text = truncate_text(&text, ERROR_BYTES_MAX);

    if context.is_marked_as_final(route.method, error) {
        let advice = Some("retry it, or undo the rest by hand and end it (`cancel --no-undo`)");
        return Failure {
            advice,
            ..Failure::new(Severity::Held, format!("its undo has returned a final error: {text}"))
        };
    }
    after_step(run.progress.lock().failure(), format!("its undo has returned an error: {text}"))
}

fn result_too_large(bytes: usize) -> Failure {
    let message = format!(
        "its result has {bytes} bytes in JSON, and a durable method stores at most {} MiB; store it elsewhere, and return its key",
        RESULT_BYTES_MAX >> 20
    );
    Failure::new(Severity::Held, message)
}

fn unmarked_error(tolerated: Option<&Failure>, text: &str) -> Failure {
    let message = format!(
        "the method has returned an error (if it is a refusal and no outage, pass exactly that value through `Context::final_error`): {text}"
    );

    // After the error of a step, an operator more likely has an outage than a mistake.
    Failure { message, ..after_step(tolerated, format!("the method has returned an error: {text}")) }
}

/// `tolerated` is the failure of a step that has not kept the handler from ending the request.
fn after_step(tolerated: Option<&Failure>, message: String) -> Failure {
    let step_error = tolerated.and_then(|failure| failure.cause.as_deref());
    let cause = step_error.map(|error| {
        format!(
            "the step has returned \"{}\", and {message}",
            truncate_text(error, TOLERATED_ERROR_BYTES_MAX)
        )
    });

    let mut failure = Failure::new(Severity::Transient, message).caused_by(cause);
    failure.step = tolerated.and_then(|failure| failure.step.clone());
    failure.advice = tolerated.is_some_and(|failure| failure.severity == Severity::Recorded).then_some(
        "the service of the step has recorded that error; if it was an outage, and the data of the service and its providers shows no \
         effect of the call, give the step a new id (`--allow STEP --new-id`)",
    );
    failure
}

/// A panic drops its step, which would otherwise look like the cause.
fn handler_failed(of_step: Option<&Failure>, status: &Status) -> Failure {
    if let Some(lasting) =
        of_step.filter(|failure| failure.severity == Severity::Held || failure.obstacle.is_some())
    {
        return lasting.clone();
    }

    let message = match status.reason() {
        Reason::Panicked => "the method has panicked (see the log of the worker)".to_owned(),
        _ => format!("the run has failed ({})", status.code()),
    };
    let mut failure = Failure::new(Severity::Transient, message).caused_by(Some(status.error_text()));
    failure.step = of_step.and_then(|failure| failure.step.clone());
    failure
}

async fn respond(engine: &Engine, held: HeldRequest, response: StoredResponse, origin: Origin) -> RunEnd {
    let request = Arc::clone(&held.request);

    match held.end(WriteKind::Respond(response.clone())).await {
        Ok(Written::Stored) => {
            if response.is_cancellation() {
                log!(info, request, "the workers have undone a cancelled request");
            } else if origin == Origin::Runner
                && let Some(suppressed) = warning_due("finished request", &request.method)
            {
                log!(info, request, suppressed, "the workers have finished a durable request");
            }
            RunEnd::Responded(response)
        }
        Ok(_) => RunEnd::Superseded,
        // The next run or a cancel could contradict a result that is not stored.
        Err(error) => end_without_store(engine, &request, &error),
    }
}

/// Stores the last value for operators. The request has ended, so the commit did not have to wait for it.
async fn end_after_commit(held: HeldRequest, run: &Run, response: StoredResponse) -> RunEnd {
    let _ = held.end(WriteKind::Respond(response.clone())).await;

    let progress = run.progress.lock();
    let Some(failure) = progress.failure().filter(|failure| failure.severity == Severity::Blocked) else {
        return RunEnd::Responded(response);
    };

    let error = &failure.message;
    log!(error, run.request, error, "a durable request has committed its result before a step");
    let message = format!("the request has committed its result, but {error}");
    RunEnd::Failed(Status::with_code(
        Code::FailedPrecondition,
        Reason::StepIncomplete,
        Executed::Yes,
        message,
    ))
}

/// Sets the next run. `is_step` is true if the caller is a step of another request.
async fn leave_open(engine: &Engine, held: HeldRequest, failure: &Failure, is_step: bool) -> RunEnd {
    let request = Arc::clone(&held.request);
    let after_failure = || schedule::after_failure(held.claim.record, held.history, failure.to_stop());
    let next = match failure.severity {
        Severity::Moved => held.unchanged_run(Duration::ZERO),
        Severity::Held => NextRun { run_in: None, ..after_failure() },
        _ => after_failure(),
    };

    match held.end(WriteKind::Release(next.clone())).await {
        Ok(Written::Stored) if failure.severity != Severity::Moved => {}
        Ok(_) => return RunEnd::Superseded,
        Err(error) => return end_without_store(engine, &request, &error),
    }

    report::log_failure(&request, &next, failure.outlook());
    RunEnd::Failed(match is_step {
        true => report::stopped(failure.outlook(), &next.stop, true),
        false => failure.to_status(),
    })
}

fn end_without_store(engine: &Engine, request: &DurableRequest, error: &StoreError) -> RunEnd {
    if matches!(error, StoreError::Fenced) {
        log!(info, request, "a run has stopped, because its request was cancelled or taken over");
        engine.runner_needed.notify_one();
        return RunEnd::Superseded;
    }

    // The request may not be on the disk yet, so this error does not promise that the workers continue it.
    let message = "the request has no result, because its store is unavailable (the log of the server has the cause); retry with the \
                   same request id";
    RunEnd::Failed(Status::new(Reason::StepIncomplete, Executed::Unknown, message))
}
