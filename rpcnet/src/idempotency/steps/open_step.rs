//! A step while its function runs. It replays the calls of generated clients, or records and sends them.

use std::{future::poll_fn, pin::pin, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tracing::Instrument;
use uuid::Uuid;

use super::{
    clock::UnixTime,
    encoding,
    journal::{CallId, CallIndex, CallKind},
    made_calls::{Handling, MadeCalls, StepKind},
    run::{CallEnd, Run},
    state::RequestWithSteps,
    statuses,
};
use crate::{
    base::{Executed, OnBehalfOf, ResponseKind, Status, task},
    call::{
        Context, Request, Response,
        nested_outcome::Attempts,
        step_call::{CallFuture, STEP, SendCall, StepCall, StepInvoker},
    },
    descriptor::MethodLayout,
    idempotency::{request::now, values::share_owner},
    transport::BoxFuture,
};

/// The longest wait of a further keyed call for the first one of its future, which may no longer be polled.
const FIRST_CALL_WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) struct OpenStep {
    context: Context,
    pub(super) kind: StepKind,
    pub(super) index: usize,
    pub(super) id: Uuid,
    calls: Mutex<MadeCalls>,
    /// Locked for writing while that call runs. Further ones wait as readers, so one that is not polled blocks no other.
    first_keyed_call: tokio::sync::RwLock<()>,
}

impl OpenStep {
    pub(super) fn start(context: &Context, name: &str, kind: StepKind) -> Result<Arc<Self>, Status> {
        let Some(request) = RequestWithSteps::of_handler(context) else {
            return Err(statuses::step_failed(
                name,
                "needs a keyed method with `#[rpc(durable)]` or `#[rpc(on_unknown = \"rerun\")]`",
            ));
        };

        let mut run = request.steps.run.lock();
        let index = run.start_step(name, request.has_committed())?;
        let id = run.journal.steps()[index].new_id.unwrap_or_else(|| request.steps.key().step_id(name));
        drop(run);

        Ok(Arc::new(Self {
            context: context.clone(),
            kind,
            index,
            id,
            calls: Mutex::default(),
            first_keyed_call: tokio::sync::RwLock::default(),
        }))
    }

    fn request(&self) -> &RequestWithSteps {
        request_of(&self.context)
    }

    pub(super) fn run(&self) -> MutexGuard<'_, Run> {
        self.request().steps.run.lock()
    }

    /// Polls the function of the step. With a wrapper of its future, the compiler cannot prove `Send` for some closures of handlers.
    pub(super) fn enter<T>(self: &Arc<Self>, poll: impl FnOnce() -> T) -> T {
        self.run().handle_poll();
        STEP.sync_scope(Some(self.clone()), || self.context.enter(poll))
    }

    pub(super) fn warn(&self, message: &'static str) {
        let name = self.run().name_of(self.index).to_owned();
        self.request().steps.warn(&name, message);
    }

    /// Returns an error if the function has made no call, although an earlier attempt has left one without a response.
    pub(super) fn check_may_be_empty(&self) -> Result<(), Status> {
        let run = self.run();
        if !run.has_unanswered_effect(self.index) && !run.logged_only.contains(&self.id) {
            return Ok(());
        }

        drop(run);
        Err(self.fail("has made no call, but its earlier call has no response and may have taken effect"))
    }

    pub(super) fn fail_as_reordered(&self) -> Status {
        self.fail(
            "may have begun with another keyed call in an earlier run; give each keyed call its own step",
        )
    }

    /// Ends the run for a problem that a retry alone does not repair.
    pub(super) fn fail(&self, problem: &str) -> Status {
        let mut run = self.run();
        let status = statuses::step_failed(run.name_of(self.index), problem);
        run.fail(self.index, status, None)
    }

    pub(super) fn is_durable(&self) -> bool {
        self.request().steps.durable.is_some()
    }

    /// Stores a durable request as open, also before a step that only reads.
    pub(super) async fn open_request(&self) -> Result<(), Status> {
        if !self.is_durable() {
            return Ok(());
        }

        // A rerun sends such a call without a change of the journal. Only a write shows whether it still has its claim.
        if self.run().has_unanswered_effect(self.index) {
            self.run().journal.rewrite_step(self.index);
        }
        self.save().await
    }

    pub(super) fn take_calls(&self) -> MadeCalls {
        std::mem::take(&mut *self.calls.lock())
    }

    /// Stores the journal. The write has its own task, because a handler can stop polling this step while it awaits another one.
    pub(super) async fn save(&self) -> Result<(), Status> {
        let (context, step) = (self.context.clone(), self.index);
        let write = task::spawn(async move { request_of(&context).save(step).await }.in_current_span());

        write.await.map_err(|_| statuses::request_incomplete("the write of the journal was aborted"))?
    }

    /// Returns the place of a call in the journal, and its recorded response.
    pub(super) fn look_up(
        &self,
        id: CallId,
        given_id: Option<Uuid>,
        method: Option<&MethodLayout>,
    ) -> Result<(CallIndex, Option<Response>), Status> {
        let is_keyed = id.kind == CallKind::Keyed;
        let (steps, mut calls, mut run) = (&self.request().steps, self.calls.lock(), self.run());

        // A retry within a future needs the age and the response of its first attempt.
        let index = match calls.keyed_index() {
            Some(index) if is_keyed => index,
            _ => run.find_call(self.index, id, given_id)?,
        };
        if is_keyed {
            calls.handle_keyed_index(&mut run.journal, index, self.id);
        }

        let (name, call) = (run.name_of(self.index), run.journal.call(index));

        if call.id != id && call.response.is_some() {
            steps.warn(
                name,
                "a step has other arguments than in an earlier run, or another version of their types, and gets the recorded result",
            );
        }
        Ok((index, call.response.as_ref().and_then(|recorded| encoding::decode_response(method, recorded))))
    }

    pub(super) fn record_response(
        &self,
        index: CallIndex,
        method: Option<&MethodLayout>,
        response: &Response,
    ) {
        let recorded = encoding::encode_response(method, response);
        let recorded = self.run().reserve_room(recorded);

        // The value of a future covers its calls, and a stream is never recorded.
        let is_covered = self.kind != StepKind::Calls && method.is_some();
        if recorded.is_none() && !is_covered && response.items.is_none() {
            self.warn(
                "the journal cannot hold the result of a step, so a rerun runs the step again; keep the results of a request below \
                 1 MiB, and equal in JSON",
            );
        }
        self.run().end_call(index, CallEnd::Responded(response.kind, recorded));
    }

    async fn call(
        self: &Arc<Self>,
        request: Request,
        is_id_generated: bool,
        send: SendCall<'_>,
    ) -> Result<Response, Status> {
        let id = encoding::call_id(self.request().steps.key().request_id, &request);
        let given_id = if is_id_generated { None } else { request.request_id };

        let is_further_keyed_call = request.request_id.is_some() && self.calls.lock().has_keyed_call();

        // It may start only if the journal has the first one for good, so that a rerun can recognize that one.
        if is_further_keyed_call && self.kind == StepKind::Future {
            let _ = tokio::time::timeout(FIRST_CALL_WAIT_MAX, self.first_keyed_call.read()).await;
        }

        // The author of such a call expects its own id to count, and the step would replace it.
        let has_other_id = given_id.is_some_and(|given| given != self.id);
        let handling = if has_other_id && self.kind == StepKind::Value {
            Handling::Refuse(
                "makes a keyed call with another request id than its own; pass the id that its function gets",
            )
        } else {
            self.calls.lock().add(self.kind, id, given_id)
        };
        let id = match handling {
            Handling::Record(id) => id,
            Handling::PassThrough => {
                if is_further_keyed_call {
                    self.save().await?;
                }
                return self.pass_through(request, send).await;
            }
            Handling::Refuse(message) => {
                self.calls.lock().refusal = Some(message);
                return Err(statuses::refused_call(message).with_context(&request.name));
            }
            Handling::Reordered => return Err(self.fail_as_reordered()),
        };

        let _running = (id.kind == CallKind::Keyed).then(|| self.first_keyed_call.try_write());

        if id.kind == CallKind::Keyed && has_other_id {
            self.warn(
                "a step calls with another request id than its own, which is replaced; pass the id that its function gets",
            );
        }

        let method = request.layout;
        let result = self.replay_or_send(id, given_id, request, send).await;

        let mut calls = self.calls.lock();
        match result {
            Ok((_, false)) => calls.handle_response(id),
            _ => calls.handle_failure(id),
        }
        if id.kind == CallKind::Keyed {
            calls.keyed_failure = result.as_ref().err().cloned();
        }

        let (response, was_rejected) = result?;
        calls.was_rejected |= was_rejected;
        if id.kind == CallKind::Keyed {
            calls.has_keyed_error = response.kind != ResponseKind::Ok && !was_rejected;
        }
        if response.kind != ResponseKind::Ok {
            calls.error = Some(response.error_text(method));
        }
        Ok(response)
    }

    /// Sends a call that the journal does not record, and notes whether it has got a final response.
    async fn pass_through(&self, request: Request, send: SendCall<'_>) -> Result<Response, Status> {
        let mut attempts = Attempts::default();
        let mut call = pin!(STEP.scope(None, async { send(request).await }));
        let result = poll_fn(|cx| attempts.collect(|| call.as_mut().poll(cx))).await;

        let is_final =
            result.as_ref().is_ok_and(|response| response.kind == ResponseKind::Ok || !attempts.was_rejected);
        self.calls.lock().lacks_other_response |= !is_final;
        result
    }

    /// Returns the same as `send`.
    async fn replay_or_send(
        self: &Arc<Self>,
        id: CallId,
        given_id: Option<Uuid>,
        mut request: Request,
        send: SendCall<'_>,
    ) -> Result<(Response, bool), Status> {
        let (index, recorded) = self.look_up(id, given_id, request.layout)?;
        if let Some(recorded) = recorded {
            return Ok((recorded, false));
        }

        if id.kind != CallKind::Read {
            self.start_effect(index, id, &mut request).await?;
        }
        self.send(index, request, send).await
    }

    async fn start_effect(&self, index: CallIndex, id: CallId, request: &mut Request) -> Result<(), Status> {
        // The conversion can run code of the user, which must not hold the lock.
        let message = encoding::message_of(request);
        let first_sent_at = self.run().start_effect(UnixTime::now(), self.index, index, message);
        let is_first = !std::mem::replace(&mut self.calls.lock().has_effect, true);

        if id.kind == CallKind::Keyed {
            self.request().steps.check_called_method(request);
            self.continue_keyed_call(index, id, first_sent_at, request);
        }
        // An entry has the whole step, so a write for each idempotent call of a loop would take quadratic time.
        if id.kind == CallKind::Keyed || is_first {
            self.save().await?;
        }
        Ok(())
    }

    /// Gives a keyed call the request id, the arguments and the age of its earlier attempts.
    fn continue_keyed_call(
        &self,
        index: CallIndex,
        id: CallId,
        first_sent_at: Option<UnixTime>,
        request: &mut Request,
    ) {
        request.request_id = Some(self.id);

        let call = self.run().journal.call(index).clone();
        if call.id != id
            && let Some(payload) = call.message.and_then(|message| encoding::payload_for(request, &message))
        {
            request.payload = payload;
        }

        let times =
            first_sent_at.map(UnixTime::to_instant).into_iter().chain(request.options.get_first_sent_at());
        if let Some(time) = times.min() {
            request.options = std::mem::take(&mut request.options).first_sent_at(time);
        }
    }

    /// Returns the response, and whether it is an error that its method has marked as not executed.
    async fn send(
        self: &Arc<Self>,
        index: CallIndex,
        mut request: Request,
        send: SendCall<'_>,
    ) -> Result<(Response, bool), Status> {
        let (may_have_run_before, is_keyed) = (self.run().send(index), request.request_id.is_some());
        if is_keyed {
            self.calls.lock().sent_keyed_call = Some(index);
        }

        let caller = share_owner(self.request().steps.key().caller).unwrap_or_default();
        let call = Arc::new(StepCall {
            caller: OnBehalfOf::new(&caller[..caller.floor_char_boundary(OnBehalfOf::BYTES_MAX)]),
            rejected_at: self.run().journal.call(index).rejected_at.map(UnixTime::to_instant),
            attempts: Mutex::default(),
            step: (is_keyed && !may_have_run_before).then(|| Arc::downgrade(self) as _),
        });
        request.options.set_step(Arc::clone(&call));

        let (method, sent_at) = (request.layout, UnixTime::now());
        // The calls of a layer, such as that for a token, are not part of the step.
        let result = STEP.scope(None, async { send(request).await }).await;

        let Attempts { was_rejected, may_have_run, .. } = *call.attempts.lock();
        match result {
            Ok(response) if response.kind == ResponseKind::Ok || !was_rejected => {
                self.record_response(index, method, &response);
                Ok((response, false))
            }
            failure => {
                let may_have_run = may_have_run_before
                    || may_have_run
                    || failure.as_ref().is_err_and(|status| status.executed() != Executed::No);
                self.run().end_call(
                    index,
                    CallEnd::Failed { may_have_run, rejected_at: was_rejected.then_some(sent_at) },
                );
                Ok((failure?, true))
            }
        }
    }
}

fn request_of(context: &Context) -> &RequestWithSteps {
    RequestWithSteps::of_handler(context).expect("`OpenStep::start` has found the request")
}

impl StepInvoker for OpenStep {
    fn invoke(
        self: Arc<Self>,
        request: Request,
        is_id_generated: bool,
        send: SendCall<'_>,
    ) -> CallFuture<'_> {
        Box::pin(async move { self.call(request, is_id_generated, send).await })
    }

    fn set_waiting(&self, is_waiting: bool) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let Some(index) = self.calls.lock().sent_keyed_call else { return Ok(()) };
            if is_waiting {
                self.run().withdraw_waiting(index);
            } else {
                let message = self.run().journal.call(index).message.clone();
                self.run().start_effect(UnixTime::now(), self.index, index, message);
            }

            self.save().await.map_err(|status| status.with_executed(Executed::No))?;
            if !is_waiting {
                self.run().send(index);
            }
            Ok(())
        })
    }
}

impl Drop for OpenStep {
    /// Keeps further steps from starting if the handler drops this one.
    fn drop(&mut self) {
        let mut run = self.run();
        if run.is_open(self.index) {
            run.drop_step(now(), self.index);
        }
    }
}
