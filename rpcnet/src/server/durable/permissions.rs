//! The changes with which an operator removes the obstacle of a request, after a check of its data. Pure.

use uuid::Uuid;

use super::steps::Phase;
use crate::{
    client::requests::Action,
    idempotency::{CallState, Obstacle, RequestFacts, RequestKey, StepRow, Stop},
};

/// The state of a request that an operator has claimed.
pub(super) struct Obstructed<'a> {
    pub(super) key: RequestKey<'a>,
    pub(super) stop: &'a Stop,
    pub(super) steps: Vec<StepRow>,
    pub(super) phase: Phase,
    pub(super) facts: &'a mut RequestFacts,
}

impl Obstructed<'_> {
    /// Returns the step that an action changes, or the reason why it does not apply. `new_id` is a random id.
    pub(super) fn apply(mut self, action: &Action, new_id: Uuid) -> Result<Option<StepRow>, String> {
        match action {
            Action::Allow { step, with_new_id: false } => self.allow(step).map(Some),
            Action::Allow { step, with_new_id: true } => self.renew_id(step, new_id).map(Some),
            Action::Skip { step } => self.skip(step).map(Some),
            Action::AcceptDroppedField => self.accept_dropped_field(),
            Action::Retry | Action::Cancel | Action::CancelWithoutUndo => Ok(None),
        }
    }

    fn allow(&mut self, name: &str) -> Result<StepRow, String> {
        if self.stop.obstacle == Some(Obstacle::NewStep) {
            self.check_stopped_at(name, "new")?;
            return self.allow_out_of_order(name);
        }

        let row = self.refused_step(name, &[Obstacle::Refused, Obstacle::OmittedCall])?;
        if row.call.is_some_and(|call| call.state == CallState::Interrupted) {
            return Err(format!(
                "the service of step {name:?} has a record of its id, and would refuse it again; check also the providers that it calls, \
                 and allow the step with a new id (`--new-id`)"
            ));
        }
        Ok(StepRow { in_doubt_since: None, call: None, earlier_calls: None, ..row })
    }

    fn allow_out_of_order(&mut self, name: &str) -> Result<StepRow, String> {
        let row = match self.steps.iter().position(|row| self.phase.owns(row) && row.name == name) {
            Some(index) => self.steps.swap_remove(index),
            None => {
                let new = self.phase.new_row(self.key, self.steps.len(), name);
                StepRow { is_optional: true, in_doubt_since: self.facts.gap_since, ..new }
            }
        };

        if row.value.is_some() {
            return Err(format!("step {name:?} is no longer new, so it needs no permission"));
        }
        Ok(StepRow { waits_for: Some(0), ..row })
    }

    /// Without a refusal or a recorded error, the first call can still take effect beside the new one.
    fn renew_id(&mut self, name: &str, id: Uuid) -> Result<StepRow, String> {
        let has_record = |row: &&StepRow| {
            self.phase.owns(row)
                && row.value.is_none()
                && row
                    .call
                    .is_some_and(|call| matches!(call.state, CallState::Failed | CallState::Interrupted))
        };

        let row = match self.steps.iter().filter(has_record).find(|row| row.name == name) {
            Some(row) => row.clone(),
            None => self.refused_step(name, &[Obstacle::Refused])?,
        };
        let new = self.phase.new_row(self.key, row.number as usize, name);
        Ok(StepRow { id, waits_for: row.waits_for, ..new })
    }

    fn skip(&mut self, name: &str) -> Result<StepRow, String> {
        let is_unreached = matches!(self.stop.obstacle, Some(Obstacle::NewStep | Obstacle::UnreachedStep));
        if !is_unreached && !self.phase.is_settling() {
            return Err(
                "its last run has not stopped because of an unreached step, so it needs no permission"
                    .to_owned(),
            );
        }

        let row = self.take(name)?;
        if row.value.is_some() || row.call.is_some_and(|call| call.state == CallState::Answered) {
            return Err(format!(
                "step {name:?} has taken effect, and cannot be skipped; deploy code that reaches it, as with `Context::patched`, or \
                 cancel the request"
            ));
        }
        Ok(StepRow { is_optional: true, ..row })
    }

    fn accept_dropped_field(&mut self) -> Result<Option<StepRow>, String> {
        if self.stop.obstacle != Some(Obstacle::DroppedField) {
            return Err(
                "its last run has not stopped at a dropped field, so it needs no permission".to_owned()
            );
        }

        let Some(name) = &self.stop.step else {
            self.facts.accepts_dropped_fields = true;
            return Ok(None);
        };
        Ok(Some(StepRow { accepts_dropped_fields: true, ..self.take(name)? }))
    }

    fn refused_step(&mut self, name: &str, obstacles: &[Obstacle]) -> Result<StepRow, String> {
        if !self.stop.obstacle.is_some_and(|obstacle| obstacles.contains(&obstacle)) {
            return Err("its last run was not refused at a step, so it needs no permission".to_owned());
        }
        self.check_stopped_at(name, "refused")?;

        let row = self.take(name)?;
        if row.value.is_some() || row.call.is_some_and(|call| call.state == CallState::Answered) {
            return Err(format!(
                "the call of step {name:?} has succeeded, and would run twice; cancel the request, and complete it by hand"
            ));
        }
        Ok(row)
    }

    fn check_stopped_at(&self, name: &str, kind: &str) -> Result<(), String> {
        match self.stop.step.as_deref().unwrap_or_default() {
            stopped_at if is_shown_as(name, stopped_at) => Ok(()),
            other => Err(format!("its {kind} step is {other:?}, and not {name:?}")),
        }
    }

    fn take(&mut self, name: &str) -> Result<StepRow, String> {
        // A step of the undo can have the name of an earlier one.
        let index = self.steps.iter().rposition(|row| is_shown_as(&row.name, name));
        index
            .map(|index| self.steps.swap_remove(index))
            .ok_or_else(|| format!("it has not begun a step {name:?}"))
    }
}

/// The end of a run is a text for people, in which PostgreSQL has a space for each NUL.
fn is_shown_as(name: &str, shown: &str) -> bool {
    name == shown || name.replace('\0', " ") == shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::MethodId, idempotency::StepValue};

    /// A run that stores the step and then crashes leaves the obstacle of the run before it.
    #[test]
    fn a_step_that_has_run_since_its_obstacle_is_not_allowed_again() {
        let key = RequestKey {
            caller: None,
            method: MethodId::from_name("Checkout/place"),
            request_id: Uuid::from_u128(7),
        };
        let stop = Stop { step: Some("fee".to_owned()), error: None, obstacle: Some(Obstacle::NewStep) };
        let allow = |steps| {
            let action = Action::Allow { step: "fee".to_owned(), with_new_id: false };
            Obstructed { key, stop: &stop, steps, phase: Phase::Forward, facts: &mut RequestFacts::default() }
                .apply(&action, Uuid::nil())
        };

        let fee = allow(Vec::new()).unwrap().unwrap();
        assert_eq!(fee.id, key.step_id("fee"));

        let value = Some(StepValue { json: "1".to_owned(), is_error: false });
        assert!(allow(vec![StepRow { value, ..fee }]).unwrap_err().contains("is no longer new"));
    }
}
