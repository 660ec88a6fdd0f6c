//! A step while its function runs. It gives its keyed call the id, the shared owner and the age of the step.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{self, Poll},
    time::Instant,
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    failure::{Failure, Severity, may_have_run_before},
    other_work::OtherWork,
    progress::Started,
    run::{Run, Urgency},
};
use crate::{
    base::{Executed, MethodId, OnBehalfOf, Reason, ResponseKind, Status},
    call::{
        Context, Request, Response, Verb,
        nested_outcome::Attempts,
        step_call::{CallFuture, STEP, SendCall, StepCall, StepInvoker, current_step},
        step_index,
    },
    idempotency::{CallState, Obstacle, StepCallMark, StepRow, StepValue, now},
    server::durable::earlier::EarlierCalls,
};

/// A step that has started. If it is dropped before its end, the run fails.
pub(super) struct OpenStep(Arc<Step>);

/// The part of a step that its calls share.
struct Step {
    run: Arc<Run>,
    /// The row at the start.
    row: StepRow,
    was_in_doubt: bool,
    may_have_had_effect: bool,
    earlier_calls: EarlierCalls,
    calls: Mutex<Calls>,
    /// `None` for [`StepKind::Function`].
    other_work: Option<OtherWork>,
}

/// The work that a handler declares for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepKind {
    /// Any effects. No worker can see those of a blocking call or a spawned task, so only a value ends the doubt.
    Function,
    /// One call, whose outcome is that of the step.
    Call,
}

/// The calls that the function of a step has made.
#[derive(Debug, Default)]
struct Calls {
    keyed: Option<KeyedCall>,
    /// The rule that a call has broken.
    refusal: Option<&'static str>,
    /// Whether the last call that is not keyed has returned a typed error, without the mark `not_executed`.
    has_typed_error: bool,
    is_closed: bool,
}

#[derive(Debug)]
struct KeyedCall {
    method: MethodId,
    /// The id of the method in its records, which a new name does not change.
    recorded_method: u64,
    /// `None` if the client has generated the id, so that a further call does not count as a retry.
    arguments: Option<Bytes>,
    /// The number of its attempts in this run that may have taken effect.
    possible_runs: usize,
    end: CallEnd,
}

#[derive(Debug)]
enum CallEnd {
    Running,
    /// Its method has marked its error as not executed.
    Rejected,
    Failed(Status),
    Succeeded,
    RecordedError,
    /// The function has awaited something else after that error, such as a fallback, whose outcome is not known. In a spawned task,
    /// nothing would show that.
    HandledError,
}

/// The result of the function of a step.
pub(super) enum StepEnd {
    Value(StepValue),
    /// The text of its error.
    Error(String),
    /// It has no result for this reason.
    Stopped(Failure),
}

impl OpenStep {
    pub(super) fn new(
        run: &Arc<Run>,
        kind: StepKind,
        Started { mut row, was_in_doubt, may_have_had_effect }: Started,
    ) -> Self {
        let earlier_calls = EarlierCalls::decode(row.earlier_calls.take().as_deref());
        let step = Arc::new(Step {
            run: Arc::clone(run),
            row,
            was_in_doubt,
            may_have_had_effect,
            earlier_calls,
            calls: Mutex::default(),
            other_work: (kind == StepKind::Call).then(OtherWork::default),
        });

        step_index::insert(step.row.id, step.clone());
        Self(step)
    }

    pub(super) fn id(&self) -> uuid::Uuid {
        self.0.row.id
    }

    pub(super) fn run(&self) -> &Run {
        &self.0.run
    }

    /// Polls the function of the step. With a wrapper of its future, the compiler cannot prove `Send` for some closures of handlers.
    pub(super) fn enter<T>(
        &self,
        context: &Context,
        cx: &mut task::Context<'_>,
        poll: impl FnOnce(&mut task::Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let poll = STEP.sync_scope(Some(self.0.clone()), || {
            context.enter(|| match &self.0.other_work {
                Some(other_work) => other_work.watch(cx, poll),
                None => poll(cx),
            })
        });

        if poll.is_pending()
            && let Some(KeyedCall { end: end @ CallEnd::RecordedError, .. }) = &mut self.0.calls.lock().keyed
        {
            *end = CallEnd::HandledError;
        }
        poll
    }

    /// Returns whether the error of a method is one that it has decided: the recorded one of the keyed call, or else a typed one.
    pub(super) fn has_decided_error(&self) -> bool {
        let calls = self.0.calls.lock();
        calls.keyed.as_ref().map_or(calls.has_typed_error, |call| matches!(call.end, CallEnd::RecordedError))
    }

    /// Stores the value, or fails the run. Returns an error unless the handler may get the result of the function.
    pub(super) fn end(&self, end: StepEnd) -> Result<(), Status> {
        let Step { run, row, .. } = &*self.0;
        let calls =
            std::mem::replace(&mut *self.0.calls.lock(), Calls { is_closed: true, ..Calls::default() });
        let index = row.number as usize;

        let is_error = matches!(end, StepEnd::Error(_)) && calls.refusal.is_none();
        let judged = self.0.judge(&calls, end);
        if judged.is_err() {
            step_index::refuse_late_calls(row.id, calls.keyed.as_ref().map(|call| call.method));
        }
        step_index::remove(row.id, &*self.0);

        run.update(|progress| {
            let row = progress.row_mut(index);
            self.0.note_call(&calls, judged.is_ok(), row);
            row.has_no_effect = is_error && self.0.proves_no_effect(&calls);

            match judged {
                Ok(value) => progress.end_with_value(index, value).inspect(|()| run.write_soon()),
                Err(failure) => {
                    let status = progress.end_without_value(index, failure);
                    if is_error { Ok(()) } else { Err(status) }
                }
            }
        })
    }
}

impl Drop for OpenStep {
    fn drop(&mut self) {
        if !self.0.calls.lock().is_closed {
            let failure = self.0.run.progress.lock().failure_of_drop(&self.0.row.name);
            let _ = self.end(StepEnd::Stopped(failure));
        }
    }
}

impl Step {
    /// Returns the value to store, unless the calls of the step forbid that.
    fn judge(&self, calls: &Calls, end: StepEnd) -> Result<StepValue, Failure> {
        let name = &self.row.name;
        if let Some(problem) = calls.refusal {
            return Err(Failure::blocked(Obstacle::Handler, name, problem));
        }

        let hidden = "its function has hidden the failure of its keyed call";
        let lacks_response = |cause| Failure::of_function(Severity::Transient, name, cause);

        match (end, calls.keyed.as_ref().map(|call| &call.end)) {
            (StepEnd::Stopped(failure), _) => Err(failure),

            (StepEnd::Error(text), Some(CallEnd::Failed(status))) => {
                Err(Failure::of_call(name, status).caused_by(Some(text)))
            }
            (StepEnd::Error(text), Some(CallEnd::RecordedError)) => {
                Err(Failure::of_function(Severity::Recorded, name, text))
            }
            (StepEnd::Error(text), Some(CallEnd::HandledError)) => {
                let advice = "the step has awaited something after the recorded error of its call, or made the call in a spawned task; if \
                              that error is a refusal, let the function of the step return it inside `Ok`";
                Err(Failure { advice: Some(advice), ..lacks_response(text) })
            }
            (StepEnd::Error(text), _) => Err(lacks_response(text)),

            (StepEnd::Value(_), Some(CallEnd::Failed(status))) => {
                Err(Failure::of_call(name, status)
                    .caused_by(Some(format!("{hidden}: {}", status.error_text()))))
            }
            (StepEnd::Value(_), Some(CallEnd::Running | CallEnd::Rejected)) => {
                Err(lacks_response(hidden.to_owned()))
            }
            (StepEnd::Value(_), None) if self.has_unanswered_call() => Err(Failure::blocked(
                Obstacle::OmittedCall,
                name,
                "has run without a keyed call, but its earlier one has no response, so both may have taken effect; let the step make that \
                 call, or check the data and allow the step (`--allow`)",
            )),
            (StepEnd::Value(value), _) => Ok(value),
        }
    }

    /// Returns whether an earlier run has left a keyed call that may have succeeded, and whose response is not stored.
    fn has_unanswered_call(&self) -> bool {
        self.row.call.is_some_and(|call| {
            call.state != CallState::Failed && !self.earlier_calls.has_response(call.method)
        })
    }

    /// Puts the outcome of the keyed call into the row. A run that has provably sent nothing ends its own doubt.
    fn note_call(&self, calls: &Calls, has_value: bool, row: &mut StepRow) {
        let may_have_run = calls.keyed.as_ref().is_some_and(|call| call.possible_runs > 0);
        if !may_have_run && !self.was_in_doubt && !has_value {
            (row.in_doubt_since, row.call) = (None, None);
        }

        let (Some(mark), Some(call)) = (&mut row.call, &calls.keyed) else { return };
        mark.state = match (&call.end, mark.state) {
            (CallEnd::Succeeded, _) | (_, CallState::Answered) => CallState::Answered,
            (CallEnd::RecordedError | CallEnd::HandledError, _) => CallState::Failed,
            (CallEnd::Failed(status), state) => match status.reason() {
                Reason::RequestCancelled => CallState::Interrupted,
                Reason::DedupWindowExceeded if state != CallState::Failed => CallState::Sent,
                _ if may_have_run_before(status) && state != CallState::Failed => CallState::Interrupted,
                _ => state,
            },
            (CallEnd::Running | CallEnd::Rejected, state) => state,
        };
    }

    /// Returns whether the error of the function shows that no run of the step has taken effect. Only a step that is one keyed call
    /// can prove that, and not with a recorded error, which can be the timeout of a provider.
    fn proves_no_effect(&self, calls: &Calls) -> bool {
        let is_unexecuted = |call: &KeyedCall| {
            matches!(call.end, CallEnd::Rejected | CallEnd::Failed(_)) && call.possible_runs == 0
        };
        calls.keyed.as_ref().is_some_and(is_unexecuted)
            && self.other_work.as_ref().is_some_and(|other_work| !other_work.is_seen())
            && !(self.was_in_doubt || self.may_have_had_effect)
    }

    async fn call(
        &self,
        mut request: Request,
        is_id_generated: bool,
        send: SendCall<'_>,
    ) -> Result<Response, Status> {
        if request.verb() == Some(Verb::Status) {
            request.options.set_step(self.step_call(now()));
            return STEP.scope(None, async { send(request).await }).await;
        }

        // As in the records of its server, a renamed method keeps its first name.
        let first_name = request.layout.and_then(|layout| layout.descriptor.aliases.first());
        let method =
            first_name.map_or(request.method_of_request(), |name| MethodId::from_name(name)).to_bits();

        let earlier_response = self.earlier_calls.response(self.run.request.request_id, method, &request);
        if request.request_id.is_none() {
            return self.call_without_id(request, earlier_response, send).await;
        }

        self.start_keyed_call(&request, method, is_id_generated)?;
        let (result, was_rejected) = match earlier_response {
            Some(response) => (Ok(response), false),
            None => {
                self.earlier_calls.restore_arguments(method, &mut request);

                let call = pin!(self.send_keyed_call(request, method, send));
                match &self.other_work {
                    Some(other_work) => other_work.exempt(call).await,
                    None => call.await,
                }
            }
        };

        if let Some(KeyedCall {
            end: end @ (CallEnd::Running | CallEnd::Rejected | CallEnd::Failed(_)),
            ..
        }) = &mut self.calls.lock().keyed
        {
            *end = match &result {
                Ok(response) if response.kind == ResponseKind::Ok => CallEnd::Succeeded,
                Ok(_) if was_rejected => CallEnd::Rejected,
                Ok(_) if current_step().is_none() => CallEnd::HandledError,
                Ok(_) => CallEnd::RecordedError,
                Err(status) => CallEnd::Failed(status.clone()),
            };
        }
        result
    }

    async fn call_without_id(
        &self,
        request: Request,
        earlier_response: Option<Response>,
        send: SendCall<'_>,
    ) -> Result<Response, Status> {
        let mut attempts = Attempts::default();
        let result = match earlier_response {
            Some(response) => Ok(response),
            None => {
                // The calls of a layer, such as that for a token, are not part of the step.
                let mut call = pin!(STEP.scope(None, async { send(request).await }));
                poll_fn(|cx| attempts.collect(|| call.as_mut().poll(cx))).await
            }
        };

        let is_typed = result.as_ref().is_ok_and(|response| response.kind == ResponseKind::TypedError);
        self.calls.lock().has_typed_error = is_typed && !attempts.was_rejected;
        result
    }

    /// Returns an error unless the call is the first keyed one of the step, or a retry of that.
    fn start_keyed_call(&self, request: &Request, method: u64, is_id_generated: bool) -> Result<(), Status> {
        // The conversion runs code of the user, which must not hold the lock.
        let earlier_arguments = self.calls.lock().keyed.as_ref().and_then(|call| call.arguments.clone());
        let is_retry =
            !is_id_generated && earlier_arguments.is_some_and(|earlier| has_arguments(request, &earlier));

        let mut calls = self.calls.lock();
        let problem = match &calls.keyed {
            _ if calls.is_closed => return Err(step_index::step_has_ended()),
            // The author of such a call expects its own id to count, and the step would replace it.
            _ if !is_id_generated && request.request_id != Some(self.row.id) => {
                "makes a keyed call with another request id than its own; pass the id that its function gets"
            }
            Some(first) if is_retry && first.recorded_method == method => return Ok(()),
            Some(_) => "makes a second keyed call; give each one its own step",
            None if self.row.call.is_some_and(|earlier| earlier.method != method) => {
                "has called another keyed method in an earlier run; call that one, and use `Context::patched` for the new one"
            }
            None => {
                calls.keyed = Some(KeyedCall {
                    method: request.method_of_request(),
                    recorded_method: method,
                    arguments: (!is_id_generated).then(|| request.payload.clone()),
                    possible_runs: 0,
                    end: CallEnd::Running,
                });
                return Ok(());
            }
        };

        calls.refusal = Some(problem);
        let message = format!("call rejected: its step {problem}");
        Err(Status::new(Reason::Unencodable, Executed::No, message).with_context(&request.name))
    }

    /// Returns the result, and whether a method has marked its error as not executed.
    async fn send_keyed_call(
        &self,
        mut request: Request,
        method: u64,
        send: SendCall<'_>,
    ) -> (Result<Response, Status>, bool) {
        self.run.warned_calls.check(&self.run.request, &request);
        if !self.mark_call(method).await || !self.count_possible_run(|runs| runs + 1) {
            return (Err(step_index::step_has_ended()), false);
        }

        let in_doubt_since = self.row.in_doubt_since.unwrap_or_else(now);
        let earlier_times = self.was_in_doubt.then_some(in_doubt_since).into_iter();
        let first_sent_at = earlier_times.chain(request.options.get_first_sent_at()).min();
        if let Some(time) = first_sent_at {
            request.options = std::mem::take(&mut request.options).first_sent_at(time);
        }

        let call = self.step_call(first_sent_at.unwrap_or(in_doubt_since));
        request.request_id = Some(self.row.id);
        request.options.set_step(Arc::clone(&call));

        let result = STEP.scope(None, async { send(request).await }).await;

        let Attempts { was_rejected, may_have_run, .. } = *call.attempts.lock();
        let is_proven_unsent = match &result {
            Ok(response) => response.kind != ResponseKind::Ok && was_rejected,
            Err(status) => status.executed() == Executed::No,
        };
        if is_proven_unsent && !may_have_run {
            self.count_possible_run(|runs| runs - 1);
        }
        (result, was_rejected)
    }

    fn step_call(&self, in_doubt_since: Instant) -> Arc<StepCall> {
        let caller = self.run.request.caller().unwrap_or_default();
        let caller = OnBehalfOf::new(&caller[..caller.floor_char_boundary(OnBehalfOf::BYTES_MAX)]);

        Arc::new(StepCall { caller, in_doubt_since, attempts: Mutex::default() })
    }

    /// Stores that the step makes a keyed call, so that a rerun cannot give it a value without that call.
    ///
    /// The write needs no flush: the doubt is on the disk since the start of the step.
    async fn mark_call(&self, method: u64) -> bool {
        if self.row.call.is_some() {
            return true;
        }

        let mark = StepCallMark { method, state: CallState::Sent };
        self.run.update(|progress| _ = progress.row_mut(self.row.number as usize).call.get_or_insert(mark));
        self.run.wait_for_write(Urgency::Visible).await
    }

    /// Returns false if the step has ended.
    fn count_possible_run(&self, change: fn(usize) -> usize) -> bool {
        let mut calls = self.calls.lock();
        let Some(call) = &mut calls.keyed else { return false };

        call.possible_runs = change(call.possible_runs);
        true
    }
}

/// Returns whether a call has the same values as an earlier message, also if a map has another order.
fn has_arguments(request: &Request, earlier: &[u8]) -> bool {
    let canonical = |message: &[u8]| request.layout?.arguments.canonical_message(message);
    let value_of = |message: &[u8]| canonical(message).unwrap_or_else(|| message.to_vec());

    request.payload == earlier || value_of(&request.payload) == value_of(earlier)
}

impl StepInvoker for Step {
    fn invoke(
        self: Arc<Self>,
        request: Request,
        is_id_generated: bool,
        send: SendCall<'_>,
    ) -> CallFuture<'_> {
        Box::pin(async move { self.call(request, is_id_generated, send).await })
    }

    /// While the keyed call runs, its handler can be in this process, and can pass its request id on from a task of its own.
    fn owns_call(&self, method: MethodId) -> bool {
        let calls = self.calls.lock();
        calls.keyed.as_ref().is_none_or(|call| call.method == method || !matches!(call.end, CallEnd::Running))
    }
}
