//! The ways out for a request, as sentences with commands. Pure.

use rpcnet::requests::{Obstacle, RequestInfo, RequestState, StepInfo, StepState};
use uuid::Uuid;

use super::situation::{Situation, is_undoing, stopped_step};
use crate::output::units;

pub(super) struct Advice {
    /// Applies to each request in this situation, so it has no command.
    pub(super) summary: String,
    /// Each ends with a command for this request, or is a remark on the one before.
    pub(super) options: Vec<String>,
}

impl Advice {
    /// Returns `None` for a request that needs nothing.
    pub(super) fn of(request: &RequestInfo) -> Option<Self> {
        match request.state {
            RequestState::Finished | RequestState::Unknown => None,
            RequestState::Cancelled if request.undo.is_some() => None,
            RequestState::Cancelled => after_cancel(request),
            _ if is_undoing(request) => Some(for_undo(request)),
            _ => Some(for_run(request)),
        }
    }

    fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), options: Vec::new() }
    }

    fn or(mut self, option: impl Into<String>) -> Self {
        self.options.push(option.into());
        self
    }
}

impl std::fmt::Display for Advice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.summary)?;
        self.options.iter().try_for_each(|option| write!(f, "\n{option}"))
    }
}

pub(super) fn id_of(request: &RequestInfo) -> Uuid {
    request.request_id.unwrap_or(request.key)
}

fn after_cancel(request: &RequestInfo) -> Option<Advice> {
    let in_doubt =
        request.steps.iter().filter(|step| !matches!(step.state, StepState::Done | StepState::NotExecuted));
    let in_doubt = Vec::from_iter(in_doubt);

    (!in_doubt.is_empty()).then(|| {
        Advice::new(format!(
            "a step that is not done may have had an effect, or still be running: check {} before you undo the request",
            names(&in_doubt)
        ))
    })
}

fn for_undo(request: &RequestInfo) -> Advice {
    let id = id_of(request);
    let has_begun = request.steps.iter().any(|step| step.is_undo);
    let in_doubt = Vec::from_iter(request.steps.iter().filter(|step| match step.state {
        StepState::Started | StepState::Unanswered => true,
        // A step that has stored its error is not in doubt. Values are hidden whenever the arguments are.
        StepState::Failed => {
            step.value.is_none() && (request.arguments.is_some() || Some(&step.name) == request.step.as_ref())
        }
        // Its keyed call has succeeded, and its function has not.
        StepState::Done => step.value.is_none() && request.arguments.is_some(),
        _ => false,
    }));

    // Until the undo has a step, the failed step is one of the handler. A permission for it would not start the undo.
    let is_of_handler = request.step.is_some()
        && request.state != RequestState::Held
        && !matches!(request.obstacle, Some(Obstacle::Handler | Obstacle::DroppedField));

    let advice = match in_doubt.first() {
        Some(first) if !has_begun => {
            let way = match Situation::of(request) {
                Situation::Held => "No worker runs it until you retry it",
                Situation::Refused => "Its service refuses to run it again",
                Situation::Obstructed => "Deploy code that fits, and the workers finish it",
                _ if first.state == StepState::Failed => {
                    "Its service has recorded an error, which each run gets again. Unless the step has a fallback, it waits for `--skip`"
                }
                _ => "The workers run it until it succeeds",
            };
            let summary =
                format!("the undo waits for {}, which may have taken effect. {way}", names(&in_doubt));

            match first.state {
                StepState::Done => Advice::new(summary),
                _ => Advice::new(summary).or(format!(
                    "If the data shows that it has not taken effect: rpcnet requests retry {id} --skip='{}'",
                    for_shell(Some(&first.name))
                )),
            }
        }
        _ if !has_begun && (is_of_handler || !Situation::of(request).is_fault()) => {
            Advice::new("the undo starts as soon as no step is in doubt")
        }
        _ if request.state == RequestState::Refused => for_refusal(request),
        _ => for_run(request),
    };
    advice.or(format!("To end it now, and undo the rest by hand: rpcnet requests cancel {id} --no-undo"))
}

fn for_run(request: &RequestInfo) -> Advice {
    let retry = format!("rpcnet requests retry {}", id_of(request));
    let has_recorded_error = stopped_step(request).is_some_and(|step| {
        step.state == StepState::Failed && step.value.is_none() && step.is_undo == is_undoing(request)
    });

    match Situation::of(request) {
        Situation::Held => Advice::new("no worker runs it. Remove the cause, and then retry it")
            .or(format!("To run it again: {retry}")),
        Situation::Refused => for_refusal(request)
            .or("If it has: cancel the request, and then undo or complete that step by hand."),
        Situation::Obstructed => for_other_code(request),
        Situation::Crashed => Advice::new(
            "find the end of that process in its log, such as an abort or a lack of memory. The request can be the cause, so it is \
             held after ten crashes in a row",
        ),
        Situation::Failed if has_recorded_error => {
            let advice = Advice::new(
                "the service of the step has recorded this error, so each run gets it again. Remove its cause, and then give the \
                 step a new id",
            );
            advice.or(format!(
                "If the data of that service and its providers shows no effect of the call: {retry} --allow='{}' --new-id",
                for_shell(request.step.as_ref())
            ))
        }
        Situation::Failed => {
            Advice::new("remove the cause of this error, and the workers continue by themselves")
        }
        Situation::Queued => Advice::new(
            "a ready worker of its method takes it within seconds, unless all are full, or are older than the release that stored it",
        ),
        Situation::Running => Advice::new(
            "if this lasts, find out what it waits for. A step that hangs fails after its timeout, 5 min by default, and runs again",
        ),
    }
}

fn for_other_code(request: &RequestInfo) -> Advice {
    let retry = format!("rpcnet requests retry {}", id_of(request));
    let (step, name) = (stopped_step(request), for_shell(request.step.as_ref()));
    let advice = Advice::new(
        "the handler does not fit this request. Deploy code that does, and the workers finish it",
    );

    match request.obstacle {
        Some(Obstacle::NewStep) if step.is_some_and(|step| step.is_undo == is_undoing(request)) => {
            advice.or(format!(
                "Otherwise, if the handler has only changed the order of its steps: {retry} --allow='{name}'"
            ))
        }
        Some(Obstacle::NewStep) => advice
            .or(format!(
                "Otherwise, if no step above has its effect under another name: {retry} --allow='{name}'"
            ))
            .or("(The request can end only if the handler still has each step that is done.)"),
        Some(Obstacle::OmittedCall) => {
            advice.or(format!("Otherwise, if the call has not taken effect: {retry} --allow='{name}'"))
        }
        Some(Obstacle::UnreachedStep) if step.is_none_or(|step| step.state != StepState::Done) => {
            advice.or(format!("Otherwise, if the step has not taken effect: {retry} --skip='{name}'"))
        }
        Some(Obstacle::DroppedField) => advice.or(format!(
            "Otherwise, if the request is right without the field: {retry} --accept-dropped-field"
        )),
        _ => advice,
    }
}

fn for_refusal(request: &RequestInfo) -> Advice {
    let advice = Advice::new(
        "the step may have run, and its service cannot tell. Look for the step's id in the data of that service and of its providers",
    );
    let allow = format!(
        "If it has not taken effect: rpcnet requests retry {} --allow='{}'",
        id_of(request),
        for_shell(request.step.as_ref())
    );

    if stopped_step(request).is_some_and(|step| step.needs_new_id) {
        advice.or(format!("{allow} --new-id"))
    } else {
        advice.or(allow).or("(If it is refused again, check the data again, and add --new-id.)")
    }
}

fn names(steps: &[&StepInfo]) -> String {
    units::list(steps.iter().map(|step| format!("{:?}", step.name)))
}

/// The name of a step comes from the network, and an operator pastes the line into a shell.
fn for_shell(name: Option<&String>) -> &str {
    let is_plain = |character: char| character.is_alphanumeric() || "_-.:/ ".contains(character);
    name.filter(|name| name.chars().all(is_plain)).map_or("STEP", String::as_str)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;

    /// Returns the advice for a request whose last run has stopped at its only step.
    fn advice(fields: &Value, step: &Value) -> String {
        let mut request = json!({
            "key": Uuid::nil(), "method": "Checkout/place", "age": Duration::ZERO, "failures": 1, "crashes": 0,
            "step": step["name"], "steps": [step],
        });
        request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());

        Advice::of(&serde_json::from_value(request).unwrap()).unwrap().to_string()
    }

    #[test]
    fn the_advice_for_a_refused_step_is_a_command_that_a_hostile_name_cannot_extend() {
        for (name, needs_new_id, expected) in [
            ("hold ann", false, "--allow='hold ann'\n"),
            ("charge", true, "--allow='charge' --new-id\n"),
            ("'; rm -r ~ '", false, "--allow='STEP'\n"),
        ] {
            let step = json!({ "name": name, "state": "unanswered", "needs_new_id": needs_new_id });
            let advice = advice(&json!({ "state": "refused" }), &step);
            assert!(advice.contains(expected), "{advice}");
        }
    }

    #[test]
    fn only_a_step_of_the_undo_is_allowed_after_a_cancel() {
        for (state, obstacle) in
            [("refused", "refused"), ("waiting", "new_step"), ("waiting", "omitted_call")]
        {
            for is_undo in [false, true] {
                let step = json!({ "name": "pay", "state": "unanswered", "needs_new_id": false, "is_undo": is_undo });
                let advice =
                    advice(&json!({ "state": state, "obstacle": obstacle, "undo": "pending" }), &step);

                assert_eq!(
                    (advice.contains("--allow"), advice.contains("--skip")),
                    (is_undo, !is_undo),
                    "{advice}"
                );
                assert!(advice.ends_with("--no-undo") && !advice.contains("cancel the request"), "{advice}");
            }
        }
    }
}
