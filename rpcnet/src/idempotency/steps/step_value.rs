//! The start and the end of a step that stores the value of its future.

use std::time::Duration;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    clock::UnixTime,
    encoding,
    failure::{Failure, Remedy},
    journal::CallIndex,
    made_calls::{MadeCalls, StepKind},
    open_step::OpenStep,
    run::CallEnd,
    statuses,
};
use crate::{
    base::{Reason, ResponseKind, Status, error_text},
    call::Response,
    codec::{Codec, CodecError},
    idempotency::{request::now, values::StoredResponse},
};

impl OpenStep {
    /// Stores the start of the step's future, before it is polled.
    pub(super) async fn start_future(&self, index: CallIndex) -> Result<(), Status> {
        self.run().start_effect(UnixTime::now(), self.index, index, None);

        // In a rerun, the journal can have that start already. Only a write shows whether this run still has its claim.
        if self.kind == StepKind::Value || self.is_durable() {
            self.run().journal.rewrite_step(self.index);
        }
        self.save().await?;
        self.run().send(index);
        Ok(())
    }

    /// Returns the value of the future in JSON, or an error if the calls of the step forbid storing it.
    pub(super) fn encode_value(&self, value: &impl Serialize) -> Result<Bytes, Status> {
        let calls = self.take_calls();
        self.check_calls(&calls)?;

        if calls.lacks_keyed_response {
            let mut cause = statuses::hidden_failure().to_string();
            if let Some(failure) = &calls.keyed_failure {
                cause = format!("{cause}: {}", failure.error_text());
            }
            return Err(self.fail_without_response(&calls, cause));
        }
        if self.has_left_out_keyed_call(&calls) {
            return Err(self.fail(
                "has made no keyed call, but its earlier one has no response and may have taken effect",
            ));
        }
        Codec::Json.encode(value).map_err(|error| self.fail_with_unfit_value(error, Remedy::Hold))
    }

    pub(super) async fn store_value(&self, index: CallIndex, json: Bytes) -> Result<(), Status> {
        let stored = Bytes::from(StoredResponse::new(&Response::new(ResponseKind::Ok, json)).to_bytes());
        if !self.run().reserve_room_for_value(stored.len()) {
            let limit = encoding::VALUES_BYTES_MAX >> 20;
            let problem = format!(
                "has a value of {} bytes, and those of a request can have {limit} MiB together; store it elsewhere, and return its key",
                stored.len()
            );

            let mut run = self.run();
            let status = statuses::step_failed(run.name_of(self.index), &problem);
            return Err(run.add_failure(Failure::new(self.index, status, None, Remedy::Hold)));
        }

        self.run().end_call(index, CallEnd::Responded(ResponseKind::Ok, Some(stored)));
        self.save().await
    }

    /// Decodes the stored value. The first run uses it too, so that all runs get the same one.
    pub(super) fn finish_with_value<T: Serialize + DeserializeOwned>(
        &self,
        json: &[u8],
    ) -> Result<T, Status> {
        let value = Codec::Json.decode(json).map_err(|error| self.fail_as_unreadable(error))?;
        self.run().finish_step(now(), self.index, None);
        Ok(value)
    }

    /// Ends a step of `Context::run_step` whose future has returned an error. Returns an error if the step has refused a call.
    pub(super) fn handle_error(&self, text: String) -> Result<(), Status> {
        let calls = self.take_calls();
        self.check_calls(&calls)?;

        if calls.lacks_keyed_response || calls.lacks_other_response || self.has_left_out_keyed_call(&calls) {
            self.fail_without_response(&calls, text);
            return Ok(());
        }

        let mut run = self.run();
        run.finish_step(now(), self.index, Some(text.clone()));

        // Each run gets the error of a keyed method again. After any other, the step can still succeed in the next run.
        if !calls.has_keyed_error {
            let status = statuses::unstored_error(run.name_of(self.index));
            run.fail_with_answer(self.index, status, text);
        }
        Ok(())
    }

    pub(super) fn handle_timeout(&self, timeout: Duration) -> Status {
        let mut run = self.run();
        run.restart_step(self.index);

        let status = statuses::timed_out(run.name_of(self.index), timeout);
        run.fail(self.index, status, None)
    }

    /// Ends the run if the step has refused a call, also if its function has hidden that error.
    fn check_calls(&self, calls: &MadeCalls) -> Result<(), Status> {
        calls.refusal.map_or(Ok(()), |problem| Err(self.fail(problem)))
    }

    fn has_left_out_keyed_call(&self, calls: &MadeCalls) -> bool {
        let run = self.run();
        !calls.has_keyed_call()
            && (run.has_unanswered_keyed_call(self.index) || run.logged_only.contains(&self.id))
    }

    /// Ends the run after a call without a response. If the server of the keyed call has refused it, a retry alone does not help.
    fn fail_without_response(&self, calls: &MadeCalls, cause: String) -> Status {
        let Some(failure) = &calls.keyed_failure else { return self.fail_for_now(cause) };

        self.run().restart_step(self.index);
        self.fail_with_call(failure, cause)
    }

    /// Ends the run for the status of a call. `cause` is for the log.
    pub(super) fn fail_with_call(&self, failure: &Status, cause: String) -> Status {
        let mut run = self.run();
        let has_gap = run.journal.header.gap_since.is_some();
        let status = statuses::step_incomplete(run.name_of(self.index), failure, has_gap);

        let may_have_run_before = matches!(
            failure.reason(),
            Reason::DedupWindowExceeded
                | Reason::OutcomeUnknown
                | Reason::AlreadyCompleted
                | Reason::RequestIdReused
        );
        let is_refused = may_have_run_before && run.has_unanswered_keyed_call(self.index);
        if is_refused {
            run.journal.set_needs_new_id(self.index, failure.reason() != Reason::DedupWindowExceeded);
        }

        let remedy = if is_refused { Remedy::Permission } else { Remedy::NextRun };
        run.add_failure(Failure::new(self.index, status, Some(cause), remedy))
    }

    /// Ends the run for a problem that can pass. `cause` is for the log.
    pub(super) fn fail_for_now(&self, cause: String) -> Status {
        let mut run = self.run();
        run.restart_step(self.index);

        let status = statuses::passing_error(run.name_of(self.index));
        run.fail(self.index, status, Some(cause))
    }

    pub(super) fn fail_as_unreadable(&self, error: CodecError) -> Status {
        self.fail_with_unfit_value(error, Remedy::NextRun)
    }

    fn fail_with_unfit_value(&self, error: CodecError, remedy: Remedy) -> Status {
        let mut run = self.run();
        let status =
            statuses::step_failed(run.name_of(self.index), "has a value that does not fit its type in JSON");
        run.add_failure(Failure::new(self.index, status, Some(error_text::of_codec(error)), remedy))
    }
}
