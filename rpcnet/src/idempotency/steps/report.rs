//! The log lines of a request with steps, and the description of its failure for an operator.

use super::{
    failure::Remedy,
    journal::Step,
    state::{RequestWithSteps, Steps},
    statuses,
    storage::Storage,
};
use crate::{
    base::{
        Code, Reason, Status,
        lasting::Due,
        log_limit::{error_due, warning_due},
    },
    call::Request,
    idempotency::{
        interface::Stop,
        request::{Unfinished, now},
        values::share_owner,
    },
    wire::truncate_text,
};

/// The maximum length of a step's error in the log.
pub(super) const ERROR_BYTES_MAX: usize = 512;

/// The part of it for the error of a step that the handler has tolerated. The handler's own error follows, and matters more.
const TOLERATED_ERROR_BYTES_MAX: usize = 128;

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

impl Steps {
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
    pub(super) fn handle_storage_error(&self, cause: Status) -> Status {
        if cause.reason() != Reason::StoreUnavailable || cause.retry_after().is_some() {
            return cause;
        }
        if let Some(Due { suppressed, .. }) = error_due("failed journal", "", cause.message()) {
            log!(warn, self, error = cause.message(), suppressed, "cannot use the journal of a request");
        }
        cause.with_message("the journal of the steps is unavailable (the log of the server has the cause)")
    }

    pub(super) fn warn_of_typed_error(&self, step: &str, error: &str) {
        let error = truncate_text(error, ERROR_BYTES_MAX);
        log!(
            warn,
            self,
            step,
            error,
            "a typed error has ended a request after an effect; mark passing errors with `not_executed`"
        );
    }

    pub(super) fn warn_of_metadata_read(&self) {
        if self.durable.is_some()
            && let Some(suppressed) = warning_due("metadata of a durable method", &self.method_name)
        {
            log!(
                warn,
                self,
                suppressed,
                "a durable method reads metadata, which is empty because no later run could have it; pass the value as an argument"
            );
        }
    }
}

impl RequestWithSteps {
    /// Returns the step at which a run has stopped, and the cause for the log and for operators.
    pub(super) fn describe_failure(&self, status: Option<&Status>) -> Stop {
        let (run, is_durable) = (self.steps.run.lock(), self.steps.durable.is_some());

        let error = match (run.cause(), status) {
            // A panic drops its step, which then looks like the cause.
            (_, Some(status)) if status.reason() == Reason::Panicked && run.remedy() != Remedy::Hold => {
                Some(status.error_text())
            }
            // The handler can have tolerated the error of its step, and failed for another reason.
            (Some(cause), Some(status)) if is_durable && run.has_no_failure() => {
                let step_error = truncate_text(&cause.text, TOLERATED_ERROR_BYTES_MAX);
                Some(format!("the step has returned \"{step_error}\", and {}", status.error_text()))
            }
            (Some(cause), _) => Some(cause.text.clone()),
            (None, status) => status.map(Status::error_text),
        };
        let error =
            error.as_deref().map(|text| if is_durable { statuses::without_advice(text) } else { text });

        Stop {
            step: run.cause().map(|cause| run.name_of(cause.step).to_owned()),
            error: error.map(|text| truncate_text(text, ERROR_BYTES_MAX).to_owned()),
            is_refused: run.remedy() == Remedy::Permission,
        }
    }

    pub(super) fn report_lost_claim(&self) {
        log!(info, self.steps, "a run has stopped, because its request was cancelled or taken over");
    }

    pub(super) fn report_finished(&self, storage: &Storage<'_>) {
        let (steps, run) = (&self.steps, self.steps.run.lock());
        if !self.request.is_rerun {
            return;
        }
        storage.records.unfinished.remove(self.request.record);
        if steps.durable.as_ref().is_none_or(|durable| durable.history.is_none()) {
            log!(info, steps, "a retry has finished a request");
        } else if let Some(suppressed) = warning_due("finished request", &steps.method_name) {
            log!(info, steps, suppressed, "the workers have finished a durable request");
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

    /// Logs a run that has left its request without a result. `status` is `None` if the caller gets the error of the handler.
    pub(super) fn report_unfinished(&self, status: Option<&Status>, is_open: bool, remedy: Remedy) {
        let Stop { step, error, .. } = self.describe_failure(status);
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
        let is_held = is_open && remedy == Remedy::Hold;
        let (step, error) = (step.as_deref(), error.as_deref());
        if is_held {
            return log!(error, steps, step, error, "a durable request waits for an operator");
        }

        // The store lists the open requests. For any other request with an effect, the log has the only list.
        let due = if is_new && !is_open {
            Some(Due { suppressed: 0, surge: None, note: "" })
        } else {
            let subject = format!("{} {step:?} {is_stuck} {is_open}", steps.method_name);
            error_due("unfinished request", &subject, error.unwrap_or_default())
        };
        let Some(Due { suppressed, surge, note }) = due else { return };

        if is_stuck {
            log!(
                error,
                steps,
                step,
                error,
                has_effect,
                suppressed,
                surge,
                "a step has failed, and a retry alone does not help{note}"
            );
        } else if is_open {
            log!(
                warn,
                steps,
                step,
                error,
                suppressed,
                surge,
                "a durable request has failed, and the workers run it again{note}"
            );
        } else {
            log!(
                warn,
                steps,
                step,
                error,
                has_effect,
                suppressed,
                surge,
                "a request is unfinished until its caller retries it{note}"
            );
        }
    }
}
