//! The reason why a request is still open, in words. Pure.

use rpcnet::requests::{RequestInfo, RequestState, StepInfo, StepState, UndoState};

use crate::output::units;

/// The reason why a request is open, the most urgent one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Situation {
    Held,
    Refused,
    /// The handler does not fit the request.
    Obstructed,
    /// The worker of its last run has stopped.
    Crashed,
    Failed,
    /// No worker has taken it.
    Queued,
    /// It runs, and has had no error at its current step.
    Running,
}

impl Situation {
    /// Needs no steps, so it also works for a row of a list.
    pub(super) fn of(request: &RequestInfo) -> Self {
        let has_passed_error =
            request.step.is_some() && request.last_step.is_some() && request.step != request.last_step;
        let has_failed = request.step.is_some() || request.error.is_some() || request.failures > 0;

        match request.state {
            RequestState::Held => Self::Held,
            RequestState::Refused => Self::Refused,
            _ if request.obstacle.is_some() => Self::Obstructed,
            _ if request.crashes > 0 => Self::Crashed,
            RequestState::Running if !has_failed || has_passed_error => Self::Running,
            _ if has_failed => Self::Failed,
            _ => Self::Queued,
        }
    }

    /// Returns whether a run has gone wrong. The others can be ordinary work.
    pub(super) fn is_fault(self) -> bool {
        self <= Self::Failed
    }
}

pub(super) fn is_open(request: &RequestInfo) -> bool {
    !matches!(request.state, RequestState::Finished | RequestState::Cancelled)
}

pub(super) fn is_undoing(request: &RequestInfo) -> bool {
    request.undo == Some(UndoState::Pending)
}

/// Returns whether the stored step and error describe the request now, and not a run whose problem it has overcome.
pub(super) fn has_current_error(request: &RequestInfo) -> bool {
    match request.state {
        RequestState::Finished => false,
        RequestState::Cancelled => request.undo.is_none(),
        _ => Situation::of(request) != Situation::Running,
    }
}

/// Returns the step at which a request is. A crash and a run that hangs record none.
pub(super) fn current_step(request: &RequestInfo) -> Option<&str> {
    let is_in_step = Situation::of(request) == Situation::Running || request.crashes > 0;
    let last_step = if is_in_step { request.last_step.as_deref() } else { None };
    last_step.or(request.step.as_deref())
}

/// Returns the step of the last failed run. A step of the undo can have the name of an earlier one.
pub(super) fn stopped_step(request: &RequestInfo) -> Option<&StepInfo> {
    request.steps.iter().rfind(|step| Some(&step.name) == request.step.as_ref())
}

/// Returns the predicate of a sentence about open requests that are like this one, with its error.
pub(super) fn describe(request: &RequestInfo, is_plural: bool) -> String {
    let (is, has, waits) = if is_plural { ("are", "have", "wait") } else { ("is", "has", "waits") };
    let situation = Situation::of(request);

    let step = current_step(request);
    let is_done =
        request.steps.last().is_some_and(|last| Some(&*last.name) == step && last.state == StepState::Done);
    let place = match step {
        Some(step) if is_done && request.obstacle.is_none() => format!("after step {step:?}"),
        Some(step) => format!("at step {step:?}"),
        None => "outside of a step".to_owned(),
    };

    let text = match (situation, step, request.obstacle) {
        (Situation::Held, ..) => format!("{is} held {place}"),
        (Situation::Refused, ..) => format!("{is} refused {place}"),
        (Situation::Obstructed, _, Some(obstacle)) => {
            format!("{waits} for other code {place} (obstacle: {}; {})", obstacle.as_str(), progress(request))
        }
        (Situation::Crashed, ..) => format!("{has} had a crash of the worker {place}"),
        (Situation::Queued, ..) => format!("{waits} for a worker"),
        (Situation::Running, ..) => format!("{is} still running {place}"),
        (_, Some(step), _) => format!("{waits} for step {step:?}"),
        (_, None, _) => format!("{has} stopped {place}"),
    };

    match &request.error {
        Some(error) if has_current_error(request) => format!("{text}: {error}"),
        _ => text,
    }
}

fn progress(request: &RequestInfo) -> String {
    let names = |is_done: bool| {
        let steps = request.steps.iter().filter(|step| (step.state == StepState::Done) == is_done);
        units::list(steps.map(|step| format!("{:?}", step.name)))
    };
    format!("done: {}; begun: {}", names(true), names(false))
}
