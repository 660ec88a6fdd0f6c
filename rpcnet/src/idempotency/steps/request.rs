//! The start and the end of a run that can have steps.

use std::{any::Any, collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use uuid::Uuid;

use super::{
    durable_run::DurableRun,
    encoding,
    journal::Step,
    local::LocalJournals,
    run::Run,
    schedule, statuses,
    storage::{Storage, Writes},
};
use crate::{
    base::{Code, Executed, MethodId, Reason, ResponseKind, Status, log_limit::warning_due},
    call::{Context, KeyedExecution, MethodName, Request, Response},
    descriptor::MethodLayout,
    idempotency::{
        interface::ClaimedRecord,
        request::{RunningRequest, Unfinished, now},
        values::{RequestKey, RequestOutcome, share_owner},
    },
    transport::Identity,
    wire::truncate_text,
};

/// The maximum length of a step's error in the log.
const ERROR_BYTES_MAX: usize = 512;

/// Logs an event with the fields that identify the request.
macro_rules! log {
    ($level:ident, $steps:expr, $($fields:tt)*) => {
        tracing::$level!(
            target: Steps::LOG_TARGET,
            method = &*$steps.method_name,
            caller = share_owner($steps.caller.as_ref()),
            request_id = %$steps.request_id,
            $($fields)*
        )
    };
}

/// A running request of a method that can have steps.
#[derive(Debug)]
pub(crate) struct RequestWithSteps {
    pub(crate) request: RunningRequest,
    pub(crate) steps: Box<Steps>,
}

/// The steps of one run of a handler.
#[derive(Debug)]
pub(crate) struct Steps {
    caller: Option<Identity>,
    method: MethodId,
    method_name: MethodName,
    layout: Option<&'static MethodLayout>,
    request_id: Uuid,
    local: Arc<LocalJournals>,
    pub(crate) durable: Option<DurableRun>,
    pub(super) run: Mutex<Run>,
    writes: tokio::sync::Mutex<Writes>,
}

impl Steps {
    /// The target of the events. Applications name it in their filters, so it must not change.
    pub(crate) const LOG_TARGET: &str = "rpcnet::steps";

    pub(crate) fn new(
        key: RequestKey<'_>,
        method_name: &MethodName,
        layout: Option<&'static MethodLayout>,
        local: &Arc<LocalJournals>,
        durable: Option<DurableRun>,
    ) -> Box<Self> {
        let is_open = durable.as_ref().is_some_and(|run| run.history.is_some());

        Box::new(Self {
            caller: key.caller.cloned(),
            method: key.method,
            method_name: method_name.clone(),
            layout,
            request_id: key.request_id,
            local: Arc::clone(local),
            durable,
            run: Mutex::default(),
            writes: tokio::sync::Mutex::new(Writes::new(is_open)),
        })
    }

    pub(super) fn key(&self) -> RequestKey<'_> {
        RequestKey { caller: self.caller.as_ref(), method: self.method, request_id: self.request_id }
    }

    /// Reads the journal, before the handler of a rerun starts.
    pub(crate) async fn load(context: &Context) -> Result<(), Status> {
        let Some(request) = RequestWithSteps::of_handler(context) else { return Ok(()) };

        let loaded = request.storage()?.load(context, &mut *request.steps.writes.lock().await).await;
        loaded.map_err(|cause| request.steps.handle_storage_error(cause))
    }

    /// Returns whether this run or an earlier one can have reached a step.
    pub(crate) fn are_used(context: &Context) -> bool {
        RequestWithSteps::of_handler(context)
            .is_some_and(|run| run.request.is_rerun || run.steps.run.lock().reached_steps().len() > 0)
    }

    /// Replaces the result of the handler with that of the call. Returns true if the result must not be recorded.
    pub(crate) async fn end_run(context: &Context, result: &mut Result<Response, Status>) -> bool {
        let Some(request) = RequestWithSteps::of_handler(context) else { return false };
        let (steps, Ok(storage)) = (&request.steps, request.storage()) else { return false };

        let writes = &mut *steps.writes.lock().await;
        if !writes.has_begun && steps.run.lock().reached_steps().len() == 0 {
            // An open request has a journal, so the run could not read it.
            if let (true, Err(status)) = (writes.is_open, result) {
                request.leave_to_workers(&storage, status).await;
            }
            return false;
        }

        let verdict =
            result.as_ref().map_err(Status::clone).and_then(|response| request.is_final(context, response));
        let is_finished = matches!(verdict, Ok(true));
        if let Err(status) = verdict {
            *result = Err(status);
        }

        if is_finished {
            request.report_finished(&storage);
        } else {
            steps.run.lock().interrupt();
            request.report_unfinished(result.as_ref().err(), writes.is_open);
        }
        storage.close(writes, is_finished).await;

        if writes.is_open
            && !request.has_committed()
            && let Err(status) = result
        {
            request.leave_to_workers(&storage, status).await;
        }
        !is_finished
    }

    /// Warns about a step whose result can differ from the one that its handler expects.
    pub(super) fn warn(&self, step: &str, message: &'static str) {
        if let Some(suppressed) = warning_due(message, step) {
            log!(warn, self, step, suppressed, "{message}");
        }
    }

    /// Warns once per method if a durable request calls a keyed one that cannot run again after a crash.
    pub(super) fn check_called_method(&self, call: &Request) {
        let is_known_to_stop = call.layout.is_some() && !call.permits_rerun();

        if let Some(durable) = &self.durable
            && is_known_to_stop
            && durable.warned_calls.add(call.method)
        {
            log!(
                warn,
                self,
                called = &*call.name,
                "a durable method calls a keyed one that does not run again, so a crash of its worker leaves the request to an \
                 operator; give the called method `durable` or `on_unknown = \"rerun\"`"
            );
        }
    }

    /// Only the log gets the error of a database, which can contain addresses and user names.
    fn handle_storage_error(&self, cause: Status) -> Status {
        if cause.reason() != Reason::StoreUnavailable || cause.retry_after().is_some() {
            return cause;
        }
        if let Some(suppressed) = warning_due("failed journal", "") {
            log!(warn, self, error = cause.message(), suppressed, "cannot use the journal of a request");
        }
        cause.with_message("the journal of the steps is unavailable (the log of the server has the cause)")
    }

    /// Returns an error if an error of the handler would end the request before an effect of an earlier run.
    fn check_not_stopped_early(&self, run: &Run) -> Result<(), Status> {
        let has_stopped_early = run.has_stopped_early()
            || !self.skipped_ids(run).is_empty()
            || run.journal.header.gap_since.is_some()
                && run.reached_steps().len() == 0
                && run.has_earlier_steps;

        let problem = "the method has failed before a step that an earlier run began (if it uses `try_join!`, use `join!`)";
        match run.ends_with_final_error() {
            _ if !has_stopped_early => Ok(()),
            true => Err(statuses::request_failed(problem)),
            false => Err(statuses::request_incomplete(problem)),
        }
    }

    /// Returns the steps that the run has left out, and whose names the journal lacks.
    fn skipped_ids(&self, run: &Run) -> BTreeSet<Uuid> {
        if run.logged_only.is_empty() {
            return BTreeSet::new();
        }
        &run.logged_only - &run.reached_steps().map(|name| self.key().step_id(name)).collect()
    }
}

impl RequestWithSteps {
    pub(super) fn of_handler(context: &Context) -> Option<&Self> {
        (context.running_request()? as &dyn Any).downcast_ref()
    }

    fn storage(&self) -> Result<Storage<'_>, Status> {
        let Self { request, steps } = self;
        let records = request
            .records
            .upgrade()
            .ok_or_else(|| Status::new(Reason::Draining, Executed::No, "the server has stopped"))?;
        Ok(Storage {
            records,
            local: &steps.local,
            key: steps.key(),
            request,
            run: &steps.run,
            durable: steps.durable.as_ref(),
        })
    }

    /// Stores the journal. After an error, the run has failed at `step`.
    pub(super) async fn save(&self, step: usize) -> Result<(), Status> {
        let saved = self.storage()?.save(&mut *self.steps.writes.lock().await).await;
        saved.map_err(|cause| {
            let cause = self.steps.handle_storage_error(cause);
            self.steps.run.lock().fail(step, statuses::request_incomplete(cause.message()), None)
        })
    }

    pub(super) fn has_committed(&self) -> bool {
        let commit = self.request.store_record.as_ref().and_then(ClaimedRecord::reported_outcome);
        matches!(commit, Some(RequestOutcome::Responded(_)))
    }

    /// Returns whether the response of the handler ends the request, or the error that its caller gets instead.
    fn is_final(&self, context: &Context, response: &Response) -> Result<bool, Status> {
        let is_transient = {
            let extras = context.response_extras();
            extras.is_not_executed || extras.nested_failures.lacks_response
        };

        let is_error = response.kind != ResponseKind::Ok;
        let is_marked = is_error && self.is_marked_as_final(response);

        let mut run = self.steps.run.lock();
        if is_error && !is_transient {
            run.handle_final_error();
        }

        if is_error && self.has_committed() {
            run.check_answered()?;
            return Ok(true);
        }
        if is_marked {
            run.check_answered()?;
            self.steps.check_not_stopped_early(&run)?;

            // After a rollback, the error would otherwise remove the record of the request.
            context.response_extras().is_not_executed = false;
            return Ok(true);
        }

        run.check_complete()?;
        if !is_error {
            return Ok(true);
        }

        if self.steps.durable.is_some() {
            let text = response.error_text(self.steps.layout);
            return Err(statuses::unmarked_error(truncate_text(&text, ERROR_BYTES_MAX)));
        }

        // The steps have changed data, so the request can be neither forgotten nor ended by a passing fault.
        if is_transient {
            return Err(statuses::request_incomplete("the method has failed after a step"));
        }

        self.steps.check_not_stopped_early(&run)?;

        let untyped = run.error_after_effect(ResponseKind::AppError);
        if untyped.is_some() && response.kind == ResponseKind::AppError {
            return Ok(false);
        }

        // No later step has undone the effect, so a person may have to.
        if let Some(cause) = untyped.or_else(|| run.error_after_effect(ResponseKind::TypedError)) {
            let (step, error) = (run.name_of(cause.step), truncate_text(&cause.text, ERROR_BYTES_MAX));
            log!(
                warn,
                self.steps,
                step,
                error,
                "a typed error has ended a request after an effect; mark passing errors with `not_executed`"
            );
        }
        Ok(true)
    }

    pub(super) fn mark_as_final(&self, json: &[u8]) {
        let hash = encoding::hash_of_error(self.steps.layout, json);
        self.steps.run.lock().mark_as_final(hash);
    }

    fn is_marked_as_final(&self, error: &Response) -> bool {
        // The conversion can run code of the user, which must not hold the lock.
        let has_marks = self.steps.run.lock().has_marks();
        let json = if has_marks { encoding::response_as_json(self.steps.layout, error) } else { None };

        let hash = json.map(|json| encoding::hash_of_error(self.steps.layout, &json));
        hash.is_some_and(|hash| self.steps.run.lock().is_marked_as_final(hash))
    }

    /// Sets the next run of an open durable request, and adds that to the status for its caller.
    async fn leave_to_workers(&self, storage: &Storage<'_>, status: &mut Status) {
        let (step, error) = self.describe_failure(Some(status));
        let history = storage.durable.and_then(|run| run.history).unwrap_or_default();
        let mut next = schedule::after_failure(self.request.record, history, step, error.unwrap_or_default());
        if self.steps.run.lock().needs_operator {
            next.run_in = None;
        }

        // After an error, the request is due when its claim has ended.
        if let Some(store) = storage.records.durable_store()
            && let Err(error) = store.schedule(self.request.record, &next).await
        {
            storage.records.handle_side_error(&error);
        }
        *status = match next.run_in {
            Some(_) => statuses::left_to_workers(status),
            None => statuses::left_to_operator(status),
        };
    }

    /// Returns the step at which a run has stopped, and the cause for the log.
    fn describe_failure(&self, status: Option<&Status>) -> (Option<String>, Option<String>) {
        let run = self.steps.run.lock();
        let step = run.cause().map(|cause| run.name_of(cause.step).to_owned());

        let error = match (run.cause(), status) {
            // A panic drops its step, which then looks like the cause.
            (_, Some(status)) if status.reason() == Reason::Panicked => Some(status.error_text()),
            (Some(cause), _) if self.steps.durable.is_some() && run.is_stopped_by_recorded_error() => {
                Some(statuses::recorded_error(&cause.text))
            }
            (Some(cause), _) => Some(cause.text.clone()),
            (None, status) => status.map(Status::error_text),
        };
        (step, error.map(|text| truncate_text(&text, ERROR_BYTES_MAX).to_owned()))
    }

    fn report_finished(&self, storage: &Storage<'_>) {
        let (steps, run) = (&self.steps, self.steps.run.lock());
        if !self.request.is_rerun {
            return;
        }
        storage.records.unfinished.remove(self.request.record);
        if steps.durable.as_ref().is_some_and(|durable| durable.history.is_some()) {
            log!(info, steps, "the workers have finished a durable request");
        } else {
            log!(info, steps, "a retry has finished a request");
        }

        let ids = steps.skipped_ids(&run).into_iter().map(|id| id.to_string());
        for step in run.skipped_effects().into_iter().map(str::to_owned).chain(ids) {
            log!(
                warn,
                steps,
                step,
                "a request has finished without a step that may have taken effect in an earlier run"
            );
        }
    }

    /// Logs each request with an effect at least once. `status` is `None` if the caller gets the error of the handler.
    fn report_unfinished(&self, status: Option<&Status>, is_open: bool) {
        let (step, error) = self.describe_failure(status);
        let (steps, run) = (&self.steps, self.steps.run.lock());
        let has_effect =
            run.journal.steps().iter().any(Step::may_have_effect) || run.journal.header.gap_since.is_some();
        let is_stuck = status.is_some_and(|status| status.code() == Code::FailedPrecondition);

        let records = self.request.records.upgrade();
        let is_new = has_effect
            && records.is_none_or(|records| {
                records.unfinished.add(
                    now(),
                    self.request.record,
                    &steps.method_name,
                    Unfinished { is_stuck, needs_caller: !is_open },
                )
            });
        let is_held = is_open && run.needs_operator;
        if !is_new && !is_held && warning_due("unfinished request", &steps.method_name).is_none() {
            return;
        }

        let (step, error) = (step.as_deref(), error.as_deref());
        if is_held {
            log!(error, steps, step, error, "a durable request waits for an operator");
        } else if is_stuck {
            log!(error, steps, step, error, has_effect, "a step has failed, and a retry alone does not help");
        } else if is_open {
            log!(warn, steps, step, error, "a durable request has failed, and the workers run it again");
        } else {
            log!(warn, steps, step, error, has_effect, "a request is unfinished until its caller retries it");
        }
    }
}

impl Drop for RequestWithSteps {
    fn drop(&mut self) {
        let writes = self.steps.writes.get_mut();
        if writes.has_begun && !writes.has_ended {
            let is_open = writes.is_open;
            self.report_unfinished(Some(&statuses::request_incomplete("the run was aborted")), is_open);
        }
    }
}

impl KeyedExecution for RequestWithSteps {
    fn is_rerun(&self) -> bool {
        self.request.is_rerun
    }

    fn has_attached_calls(&self) -> bool {
        self.request.has_attached_calls()
    }

    fn attached_call_ended(&self) -> Notified<'_> {
        self.request.attached_call_ended()
    }

    fn store_record(&self) -> Option<&dyn Any> {
        self.request.store_record()
    }

    fn handle_metadata_read(&self) {
        let steps = &self.steps;
        if steps.durable.is_some()
            && let Some(suppressed) = warning_due("metadata of a durable method", &steps.method_name)
        {
            log!(
                warn,
                steps,
                suppressed,
                "a durable method reads metadata, which is empty because no later run could have it; pass the value as an argument"
            );
        }
    }

    fn check_complete(&self) -> Result<(), Status> {
        self.steps.run.lock().check_complete()
    }

    fn check_error_is_final(&self) -> Result<(), Status> {
        let run = self.steps.run.lock();
        self.steps.check_not_stopped_early(&run)?;
        run.check_answered()
    }
}
