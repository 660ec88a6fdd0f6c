//! The rules for a run of a cancelled request: when its handler stops, and when its undo may start and end. Pure.

use super::{
    failure::{Failure, Severity},
    phase::Phase,
    progress::{NEW, Progress, StoredStep},
};
use crate::{
    base::Status,
    idempotency::{Obstacle, StepRow},
};

const SKIP_ADVICE: &str = "the request is cancelled, and its undo waits for each step that may have taken effect; if the data shows \
    that one has not, skip it (`--skip STEP`)";

impl Progress {
    /// Returns whether the handler of a cancelled request has reached each step in doubt and all before it, and so needs no further value.
    pub(crate) fn has_reached_all_doubts(&self) -> bool {
        let Phase::Settling { in_doubt } = &self.phase else { return false };
        in_doubt.last().is_none_or(|last| self.first_unreached_before(last + 1).is_none())
    }

    /// Returns whether each of these steps has also ended.
    pub(crate) fn has_run_all_doubts(&self) -> bool {
        matches!(&self.phase, Phase::Settling { in_doubt } if in_doubt.is_empty())
    }

    /// Returns the steps whose outcome this run knows. Unlike its other changes, they start nothing, so a cancelled run may store them.
    pub(crate) fn take_outcomes(&mut self) -> Vec<StepRow> {
        let mut rows = self.take_last_changes();
        rows.retain(|row| !row.is_optional && !row.is_in_doubt());
        rows
    }

    /// Returns the progress for the undo, if this run has removed the last doubt.
    pub(crate) fn for_undo(&mut self) -> Option<Self> {
        let is_settled = self.phase.is_settling() && !self.rows.iter().any(StepRow::is_in_doubt);
        is_settled.then(|| self.for_next_pass())
    }

    /// Fails a run whose handler has halted at step `name`, and does not get to the steps in doubt.
    pub(crate) fn fail_at_halt(&mut self, name: &str) -> Status {
        let failure = match self.first_unreached_before(NEW) {
            Some(begun) if !self.has_ended() && !self.has_reached_all_doubts() => {
                let problem = format!(
                    "was begun by an earlier run, and this one stops at step {name:?} without reaching it; deploy code that has that step"
                );
                Failure::blocked(Obstacle::UnreachedStep, begun, &problem)
            }
            _ => Failure::of_step(
                Severity::Transient,
                name,
                "does not continue, because the request is cancelled",
            ),
        };
        self.fail(failure)
    }

    /// Returns the reason why a step is still in doubt after this run. `status` has ended the handler, such as a panic.
    pub(crate) fn failure_of_settling(&mut self, status: Option<&Status>) -> Failure {
        if self.failure().is_none()
            && let Some(row) = self.rows.iter().find(|row| row.is_in_doubt())
        {
            let mut problem = "may have taken effect, and the handler has ended before it".to_owned();
            if let Some(begun) = self.first_unreached_before(row.number as usize) {
                problem =
                    format!("{problem}, without reaching step {begun:?}; deploy code that has that step");
            }
            let failure = Failure::of_step(Severity::Transient, &row.name, &problem);

            // Another answer of `Context::patched` can lead to the step.
            let obstacle = status.is_none().then_some(Obstacle::UnreachedStep);
            self.fail(Failure { obstacle, ..failure.caused_by(status.map(Status::error_text)) });
        }

        // A task of the handler can have just ended the last such step.
        let failure = self.failure().cloned().unwrap_or_else(is_cancelled);
        Failure { advice: Some(SKIP_ADVICE), ..failure }
    }

    /// Returns the value of a step that the handler has finished, and notes that the undo knows the step.
    pub(super) fn read_for_undo(&mut self, name: &str) -> Option<StoredStep> {
        let Phase::Undo { done, unread } = &mut self.phase else { return None };

        let index = *done.get(name)?;
        unread.remove(&index);
        StoredStep::of(&self.rows[index])
    }

    /// Returns the reason why no result may end a cancelled request now.
    pub(super) fn obstacle_of_cancel(&self) -> Option<Failure> {
        match &self.phase {
            Phase::Forward => None,
            Phase::Settling { .. } => Some(is_cancelled()),
            Phase::Undo { .. } => self.unread_step(),
        }
    }

    /// Returns the reason why the undo may neither start a step nor end. Suppose that the step is the handler's own refund.
    pub(super) fn unread_step(&self) -> Option<Failure> {
        let Phase::Undo { unread, .. } = &self.phase else { return None };

        let problem = "has taken effect, and the undo has not read it before its first step or its end; read it with `Context::step_value` \
                       if it needs an undo or has reversed another step, and otherwise pass it to `Context::keep_steps`";
        Some(Failure::blocked(Obstacle::Handler, &self.rows[*unread.first()?].name, problem))
    }
}

fn is_cancelled() -> Failure {
    Failure::new(Severity::Transient, "it is cancelled".to_owned())
}
