//! The start and the end of a run that can have steps.

use std::any::Any;

use parking_lot::Mutex;
use tokio::sync::futures::Notified;

use super::{
    failure::Remedy,
    report::ERROR_BYTES_MAX,
    run::Run,
    schedule,
    state::{RequestWithSteps, Steps},
    statuses,
    storage::{Storage, Writes},
};
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    call::{
        Context, FinalErrors, KeyedExecution, Response,
        missing_results::{MissingResult, MissingResults},
    },
    idempotency::{interface::ClaimedRecord, request::RunEnd, values::RequestOutcome},
    wire::truncate_text,
};

/// The state in which a run leaves its request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StepsEnd {
    /// `None` if the request has no steps.
    pub(crate) run: Option<RunEnd>,
    /// Whether it is an open durable request, whose result counts only if it is recorded.
    pub(crate) is_open: bool,
}

impl Steps {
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

    /// Replaces the result of the handler with that of the call.
    pub(crate) async fn end_run(context: &Context, result: &mut Result<Response, Status>) -> StepsEnd {
        let Some(request) = RequestWithSteps::of_handler(context) else { return StepsEnd::default() };
        let Ok(storage) = request.storage() else { return StepsEnd::default() };

        let writes = &mut *request.steps.writes.lock().await;
        let has_steps = writes.has_begun || request.steps.run.lock().reached_steps().len() > 0;
        let run =
            if has_steps { Some(request.end_steps(context, &storage, writes, result).await) } else { None };

        // Also without steps: an open request has a journal, so the run could not read it.
        if writes.is_open
            && !writes.has_lost_claim
            && !request.has_committed()
            && let Err(status) = result
        {
            request.leave_to_workers(&storage, status).await;
        }
        StepsEnd { run, is_open: writes.is_open }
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
        let storage = self.storage()?;
        let writes = &mut *self.steps.writes.lock().await;

        storage.save(writes).await.map_err(|cause| {
            let cause = if writes.has_lost_claim { cause } else { self.steps.handle_storage_error(cause) };
            self.steps.run.lock().fail(step, statuses::request_incomplete(cause.message()), None)
        })
    }

    pub(super) fn has_committed(&self) -> bool {
        let commit = self.request.store_record.as_ref().and_then(ClaimedRecord::reported_outcome);
        matches!(commit, Some(RequestOutcome::Responded(_)))
    }

    /// Judges the result of the handler, logs it, and makes the last write.
    async fn end_steps(
        &self,
        context: &Context,
        storage: &Storage<'_>,
        writes: &mut Writes,
        result: &mut Result<Response, Status>,
    ) -> RunEnd {
        let verdict =
            result.as_ref().map_err(Status::clone).and_then(|response| self.is_final(context, response));
        let is_finished = matches!(verdict, Ok(true));
        if let Err(status) = verdict {
            *result = Err(status);
        }

        if is_finished {
            self.report_finished(storage);
        } else if writes.has_lost_claim {
            self.report_lost_claim();
        } else {
            self.steps.run.lock().interrupt();
            let remedy = self.steps.run.lock().remedy();
            self.report_unfinished(result.as_ref().err(), writes.is_open, remedy);
        }

        storage.close(writes, is_finished).await;
        if is_finished { RunEnd::Decided } else { RunEnd::Undecided }
    }

    /// Returns whether the response of the handler ends the request, or the error that its caller gets instead.
    fn is_final(&self, context: &Context, response: &Response) -> Result<bool, Status> {
        let may_have_written = context.missing_result() == Some(MissingResult::UnansweredWrite);
        let is_transient = {
            let extras = context.response_extras();
            may_have_written || extras.is_not_executed || extras.nested_failures.lacks_response
        };

        let is_error = response.kind != ResponseKind::Ok;
        let is_marked = is_error && context.is_marked_as_final(self.steps.layout, response);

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
        if response.kind == ResponseKind::AppError {
            if untyped.is_some() {
                return Ok(false);
            }
            if !run.ends_with_error() {
                return Err(statuses::request_incomplete(
                    "the method has failed after a step, without `Context::final_error`",
                ));
            }
        }

        // No later step has undone the effect, so a person may have to.
        if let Some(cause) = untyped.or_else(|| run.error_after_effect(ResponseKind::TypedError)) {
            self.steps.warn_of_typed_error(run.name_of(cause.step), &cause.text);
        }
        Ok(true)
    }

    /// Sets the next run of an open durable request, and adds that to the status for its caller.
    async fn leave_to_workers(&self, storage: &Storage<'_>, status: &mut Status) {
        let stop = self.describe_failure(Some(status));
        let history = storage.durable.and_then(|run| run.history).unwrap_or_default();
        let mut next = schedule::after_failure(self.request.record, history, stop);
        if self.steps.run.lock().remedy() == Remedy::Hold {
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
}

impl Drop for RequestWithSteps {
    fn drop(&mut self) {
        let writes = self.steps.writes.get_mut();
        if writes.has_begun && !writes.has_ended {
            let is_open = writes.is_open;

            // An aborted run cannot hold its request.
            let status = statuses::request_incomplete("the run was aborted");
            self.report_unfinished(Some(&status), is_open, Remedy::NextRun);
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

    fn missing_results(&self) -> &Mutex<MissingResults> {
        self.request.missing_results()
    }

    fn final_errors(&self) -> &FinalErrors {
        self.request.final_errors()
    }

    fn handle_metadata_read(&self) {
        self.steps.warn_of_metadata_read();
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
