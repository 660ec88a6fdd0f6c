//! One run of a handler with steps: which results its journal keeps, and whether its request is finished. Pure.
//!
//! The result of a read or an idempotent call is *provisional* until a later call takes effect. A retry repeats a provisional call, so
//! "not ready yet" or an expired token cannot block a request for good.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeBounds,
    time::{Duration, Instant},
};

use bytes::Bytes;
use uuid::Uuid;

use super::{
    clock::UnixTime,
    encoding::{RESULTS_BYTES_MAX, SMALL_RESULT_BYTES_MAX, VALUES_BYTES_MAX},
    failure::{Failure, Remedy, StepCause},
    journal::{Call, CallId, CallIndex, CallKind, Journal, Message},
    replay::Replay,
    statuses,
};
use crate::base::{ResponseKind, Status};

/// The time after the end of a step within which it counts as the cause of a drop. `try_join!` drops the other steps at once, and a
/// timeout is rarely so close.
const DROP_DELAY_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) journal: Journal,
    /// The ids of the steps that only the log of the request has.
    pub(super) logged_only: BTreeSet<Uuid>,
    /// Whether an earlier run has left a journal or a log. Most methods that can run again have no steps.
    pub(super) has_earlier_steps: bool,
    replay: Replay,
    last_reached: Option<usize>,
    /// The step that has finished last and the time of that, until another one starts or is polled.
    just_finished: Option<(usize, Instant)>,
    /// `Some` if `failure` is that of a step which was dropped directly after the final result of this one.
    dropped_after: Option<usize>,
    provisional: Vec<ProvisionalResult>,
    /// The reads and errors that the journal has got because of a later call, in order.
    inputs: Vec<ProvisionalResult>,
    effects: BTreeMap<CallIndex, Effect>,
    result_bytes: usize,
    /// The part of `result_bytes` that the values of futures have.
    value_bytes: usize,
    /// That of the first step without a response.
    failure: Option<Failure>,
    /// Whether each failure is an error that the function of a step has returned with all its responses. The handler can then end the
    /// request with a final error.
    has_only_answered_failures: bool,
    /// The steps that have returned the errors of their methods.
    errors: BTreeMap<usize, StepCause>,
}

#[derive(Debug)]
struct ProvisionalResult {
    call: CallIndex,
    kind: ResponseKind,
    /// `None` if it is too large.
    response: Option<Bytes>,
    /// The number of steps that the run had reached at its arrival.
    steps_before: usize,
}

/// A call of this run that can change data.
#[derive(Debug)]
struct Effect {
    /// The number of `inputs` on which it can depend.
    inputs: usize,
    /// `Some` if an earlier run may have made the call. Within a run, the client knows its own attempts.
    first_sent_at: Option<UnixTime>,
    may_have_run: bool,
}

/// The result of a call that was sent.
#[derive(Debug)]
pub(super) enum CallEnd {
    /// The bytes come from `reserve_room`.
    Responded(ResponseKind, Option<Bytes>),
    Failed {
        may_have_run: bool,
        rejected_at: Option<UnixTime>,
    },
}

impl Run {
    pub(super) fn new(journal: Journal, logged_only: BTreeSet<Uuid>, has_earlier_steps: bool) -> Self {
        let calls = journal.steps().iter().flat_map(|step| &step.calls);
        let size = |call: &Call| call.response.as_ref().map_or(0, Bytes::len);

        Self {
            replay: Replay::new(&journal),
            result_bytes: calls.clone().map(size).sum(),
            value_bytes: calls.filter(|call| call.id == CallId::FUTURE).map(size).sum(),
            journal,
            logged_only,
            has_earlier_steps,
            ..Self::default()
        }
    }

    pub(super) fn name_of(&self, step: usize) -> &str {
        &self.journal.steps()[step].name
    }

    pub(super) fn start_step(&mut self, name: &str, has_committed: bool) -> Result<usize, Status> {
        let step = self.journal.find_or_add_step(name, self.last_reached);
        self.last_reached = Some(step);
        self.just_finished = None;

        if !self.replay.reach(step) {
            self.fail(step, statuses::step_failed(name, "is used twice; give each step its own name"), None);
        }
        if has_committed {
            self.fail(step, statuses::step_failed(name, "follows the commit, and can never run"), None);
        }

        // A fallback for a step with an unknown outcome could take effect beside it. The request must not end without that fallback.
        self.has_only_answered_failures = false;
        self.check_not_failed()?;
        self.replay.open(&self.journal, step);
        Ok(step)
    }

    /// Forgets the calls of a step whose function has failed, as far as no effect depends on them. Returns whether that includes a
    /// keyed call.
    pub(super) fn restart_step(&mut self, step: usize) -> bool {
        let has_keyed_call = self.withdraw_calls(CallIndex::all_of(step));
        for result in self.provisional.extract_if(.., |result| result.call.step == step) {
            self.result_bytes -= result.response.map_or(0, |response| response.len());
        }

        self.replay.open(&self.journal, step);
        has_keyed_call
    }

    /// Removes a call that waits for a worker, and has reached none.
    pub(super) fn withdraw_waiting(&mut self, index: CallIndex) {
        self.effects.entry(index).and_modify(|effect| effect.may_have_run = false);
        self.withdraw_calls(index..=index);
    }

    /// Removes the calls that have provably not run, and the inputs that only they had. Returns whether one of them is keyed.
    fn withdraw_calls(&mut self, calls: impl RangeBounds<CallIndex>) -> bool {
        let mut has_keyed_call = false;
        for (index, _) in self.effects.extract_if(calls, |_, effect| !effect.may_have_run) {
            let call = self.journal.call_mut(index);
            call.sent_at = None;
            has_keyed_call |= call.id.kind == CallKind::Keyed;
        }

        if !self.effects.values().rev().any(|effect| effect.inputs == self.inputs.len()) {
            let used = self.effects.values().map(|effect| effect.inputs).max().unwrap_or(0);
            for result in self.inputs.drain(used..) {
                self.journal.call_mut(result.call).response = None;
                self.provisional.push(result);
            }
        }
        has_keyed_call
    }

    /// `error` is the text of the error that the called method has returned.
    pub(super) fn finish_step(&mut self, now: Instant, step: usize, error: Option<String>) {
        self.replay.finish(&mut self.journal, step);
        self.just_finished = Some((step, now));
        if let Some(text) = error {
            self.errors.insert(step, StepCause { step, text });
        }
    }

    pub(super) fn is_open(&self, step: usize) -> bool {
        self.replay.is_open(step)
    }

    /// A timeout usually polls its steps before it drops them, and `try_join!` does not.
    pub(super) fn handle_poll(&mut self) {
        self.just_finished = None;
    }

    /// Ends the run without a result, because the handler has dropped an open step.
    pub(super) fn drop_step(&mut self, now: Instant, step: usize) {
        if let (None, Some((finished, finished_at))) = (&self.failure, self.just_finished)
            && now.saturating_duration_since(finished_at) <= DROP_DELAY_MAX
            && self.has_final_result(finished)
        {
            self.dropped_after = Some(finished);
        }
        self.fail(
            step,
            statuses::request_incomplete("a step was dropped, as by a timeout or `try_join!`"),
            None,
        );
    }

    /// Notes that the handler has returned an error that it has not marked as transient. If a recorded result has caused it, and has
    /// also dropped a step, each retry does the same.
    pub(super) fn handle_final_error(&mut self) {
        let (Some(finished), Some(dropped)) = (self.dropped_after, &self.failure) else { return };

        let step = dropped.cause.step;
        let status = statuses::dropped_by_error(self.name_of(step), self.name_of(finished));
        self.failure = None;
        self.fail(step, status, None);
    }

    fn has_final_result(&self, step: usize) -> bool {
        self.provisional
            .iter()
            .all(|result| result.call.step != step || result.kind == ResponseKind::TypedError)
    }

    pub(super) fn has_unanswered_effect(&self, step: usize) -> bool {
        self.journal.calls_of(step).any(|(_, call)| call.response.is_none())
    }

    pub(super) fn has_unanswered_keyed_call(&self, step: usize) -> bool {
        self.journal.calls_of(step).any(|(_, call)| call.is_unanswered_keyed())
    }

    /// Ends the run without a success, after an error that the handler can still make final.
    pub(super) fn fail_with_answer(&mut self, step: usize, status: Status, cause: String) {
        let had_only_answers = self.failure.is_none() || self.has_only_answered_failures;

        self.fail(step, status, Some(cause));
        self.has_only_answered_failures = had_only_answers;
    }

    /// Ends the run without a result. Returns the status of its first failure.
    pub(super) fn fail(&mut self, step: usize, status: Status, cause: Option<String>) -> Status {
        self.add_failure(Failure::new(step, status, cause, Remedy::NextRun))
    }

    /// Like [`fail`](Self::fail). The reason for a hold replaces the earlier failure of a parallel step.
    pub(super) fn add_failure(&mut self, failure: Failure) -> Status {
        self.has_only_answered_failures = false;
        if failure.remedy == Remedy::Hold {
            (self.failure, self.dropped_after) = (None, None);
        }
        self.failure.get_or_insert(failure).status.clone()
    }

    pub(super) fn remedy(&self) -> Remedy {
        self.failure.as_ref().map_or(Remedy::NextRun, |failure| failure.remedy)
    }

    fn check_not_failed(&self) -> Result<(), Status> {
        self.failure.as_ref().map_or(Ok(()), |failure| Err(failure.status.clone()))
    }

    /// Returns the place of a call in the journal.
    pub(super) fn find_call(
        &mut self,
        step: usize,
        id: CallId,
        given_id: Option<Uuid>,
    ) -> Result<CallIndex, Status> {
        let found = self.replay.find_or_add(&mut self.journal, step, id, given_id);
        found.map_err(|problem| self.fail(step, statuses::step_failed(self.name_of(step), problem), None))
    }

    /// Adds the start of a call that can change data, and the results on which it can depend. Returns the time of its first attempt,
    /// if an earlier run may have made one.
    pub(super) fn start_effect(
        &mut self,
        now: UnixTime,
        step: usize,
        index: CallIndex,
        message: Option<Message>,
    ) -> Option<UnixTime> {
        // A parallel step is not a reaction to an error, and must not make that error final.
        let steps_before = self.replay.reached[&step];
        self.record_provisional(|result, _| {
            result.kind == ResponseKind::Ok || result.steps_before <= steps_before || result.call.step == step
        });

        // The runs in a gap have not known an id that an operator has given.
        let has_new_id = self.journal.steps()[step].new_id.is_some();
        let gap_since = if has_new_id { None } else { self.journal.header.gap_since };

        let sent_at = self.journal.call(index).sent_at;
        self.journal.header.first_run_at.get_or_insert(now);
        if sent_at.is_none() {
            let call = self.journal.call_mut(index);
            call.sent_at = Some(gap_since.unwrap_or(now));
            // A run in the gap can have sent other arguments.
            call.message = message.filter(|_| gap_since.is_none());
        }

        let first_sent_at = sent_at.into_iter().chain(gap_since).min();
        let effect = self.effects.entry(index).or_insert(Effect {
            inputs: 0,
            first_sent_at,
            may_have_run: first_sent_at.is_some(),
        });
        effect.inputs = self.inputs.len();
        effect.first_sent_at
    }

    /// Counts a call as possibly run, also if it is dropped. Returns whether it did so before.
    pub(super) fn send(&mut self, index: CallIndex) -> bool {
        self.effects.get_mut(&index).is_some_and(|effect| std::mem::replace(&mut effect.may_have_run, true))
    }

    pub(super) fn end_call(&mut self, index: CallIndex, end: CallEnd) {
        match (end, self.journal.call(index).id.kind) {
            (CallEnd::Failed { may_have_run, rejected_at }, kind) => {
                self.effects.entry(index).and_modify(|effect| effect.may_have_run = may_have_run);
                if may_have_run && rejected_at.is_some() && kind == CallKind::Keyed {
                    self.journal.call_mut(index).rejected_at = rejected_at;
                }
            }
            (CallEnd::Responded(kind, response), CallKind::Read | CallKind::Idempotent) => {
                self.provisional.push(ProvisionalResult {
                    call: index,
                    kind,
                    response,
                    steps_before: self.replay.reached.len(),
                });
            }
            (CallEnd::Responded(_, response), CallKind::Keyed | CallKind::Future) => {
                let call = self.journal.call_mut(index);
                call.message.take_if(|_| response.is_some());
                (call.sent_at, call.rejected_at, call.response) =
                    (Some(UnixTime::BEFORE_ALL_RECORDS), None, response);
            }
        }
    }

    /// Returns the response if the journal has room for it.
    pub(super) fn reserve_room(&mut self, response: Option<Bytes>) -> Option<Bytes> {
        let bytes_max = RESULTS_BYTES_MAX.saturating_sub(self.result_bytes).max(SMALL_RESULT_BYTES_MAX);
        response
            .filter(|response| response.len() <= bytes_max)
            .inspect(|response| self.result_bytes += response.len())
    }

    /// Returns false if the journal has no room for the value of a future.
    pub(super) fn reserve_room_for_value(&mut self, bytes: usize) -> bool {
        let has_room = self.value_bytes + bytes <= VALUES_BYTES_MAX;
        if has_room {
            self.value_bytes += bytes;
            self.result_bytes += bytes;
        }
        has_room
    }

    /// The second argument of `filter` is whether the result is that of a successful write.
    fn record_provisional(&mut self, filter: impl Fn(&ProvisionalResult, bool) -> bool) {
        for result in std::mem::take(&mut self.provisional) {
            let is_write = result.kind == ResponseKind::Ok && self.effects.contains_key(&result.call);
            if filter(&result, is_write) {
                self.journal.call_mut(result.call).response.clone_from(&result.response);
                self.inputs.extend((!is_write).then_some(result));
            } else {
                self.provisional.push(result);
            }
        }
    }

    /// Returns an error if the request must not get a result, because a step has no response in this run.
    pub(super) fn check_complete(&self) -> Result<(), Status> {
        self.check_not_failed()?;
        self.check_answered()
    }

    /// Returns an error if not even a final error may end the request, because the outcome of a step is not known.
    pub(super) fn check_answered(&self) -> Result<(), Status> {
        if !self.has_only_answered_failures {
            self.check_not_failed()?;
        }
        if self.replay.has_open_steps() {
            return Err(statuses::request_incomplete("the method has not awaited each step that it began"));
        }
        Ok(())
    }

    pub(super) fn reached_steps(&self) -> impl ExactSizeIterator<Item = &str> {
        self.replay.reached.keys().map(|step| self.name_of(*step))
    }

    /// Returns the names of the steps whose calls may have taken effect in an earlier run, and that this run has left out.
    pub(super) fn skipped_effects(&self) -> BTreeSet<&str> {
        let effects = self.replay.skipped_calls().filter(|index| self.journal.call(*index).sent_at.is_some());
        effects.map(|index| self.name_of(index.step)).collect()
    }

    /// Returns whether the run has ended before an effect of an earlier run. A step before a reached one was removed instead.
    pub(super) fn has_stopped_early(&self) -> bool {
        let mut unreached =
            self.journal.order().into_iter().rev().take_while(|step| !self.replay.reached.contains_key(step));
        unreached.any(|step| self.journal.steps()[step].may_have_effect())
    }

    /// Returns the first step whose error of this kind is provisional, if another step may have taken effect.
    pub(super) fn error_after_effect(&self, kind: ResponseKind) -> Option<&StepCause> {
        self.provisional_errors(kind).find(|error| self.has_effect_besides(error.step))
    }

    /// Returns whether the last step has returned the error of its method, which the handler can pass on.
    pub(super) fn ends_with_error(&self) -> bool {
        self.last_reached.is_some_and(|step| self.errors.contains_key(&step))
    }

    /// Returns whether the last step has returned an error that a retry would get again.
    pub(super) fn ends_with_final_error(&self) -> bool {
        let is_passing =
            |step| self.provisional_errors(ResponseKind::AppError).any(|error| error.step == step);
        self.last_reached.is_some_and(|step| self.errors.contains_key(&step) && !is_passing(step))
    }

    /// Returns whether each step has ended with a value, or with an error that the handler may act on.
    pub(super) fn has_no_failure(&self) -> bool {
        self.failure.is_none()
    }

    fn provisional_errors(&self, kind: ResponseKind) -> impl Iterator<Item = &StepCause> {
        let calls =
            self.provisional.iter().filter(move |result| result.kind == kind).map(|result| result.call);
        calls.filter_map(|call| self.errors.get(&call.step))
    }

    fn has_effect_besides(&self, step: usize) -> bool {
        self.journal.steps().iter().enumerate().any(|(index, other)| index != step && other.may_have_effect())
    }

    /// Returns the step at which the run has stopped.
    pub(super) fn cause(&self) -> Option<&StepCause> {
        let failure = self.failure.as_ref().map(|failure| &failure.cause);
        failure
            .or_else(|| self.provisional_errors(ResponseKind::AppError).next())
            .or_else(|| self.errors.get(&self.last_reached?))
    }

    /// Prepares the last entry of a run without a result.
    pub(super) fn interrupt(&mut self) {
        // Otherwise the handler itself can have rejected such a result, and expects another one from a retry.
        if self.cause().is_some() {
            self.record_provisional(|_, is_write| is_write);
        }

        self.withdraw_calls(..);
    }
}
