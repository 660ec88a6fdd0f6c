//! Prints requests, for people and as JSON.

use std::time::Duration;

use rpcnet::requests::{Obstacle, RequestInfo, RequestState, StepInfo, StepState};
use rpcnet_cluster::status::rough_age;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::output::{self, Table, Text, Tone, plain, units};

/// The number of characters of an error in a list, and of the value of a step.
const CELL_CHARS_MAX: usize = 100;

const HIDDEN_NOTE: &str = "ids, callers, arguments and errors are hidden: they need a running worker of the service that allows this identity `rpcnet/*`";

/// A request for scripts. Its arguments and values are JSON instead of text, and keep their digits.
#[derive(Serialize)]
pub(super) struct JsonRequest<'a> {
    request_id: Option<Uuid>,
    key: Uuid,
    method: &'a str,
    caller: Option<&'a str>,
    state: RequestState,
    age_seconds: f64,
    next_run_in_seconds: Option<f64>,
    failures: u32,
    crashes: u32,
    step: Option<&'a str>,
    error: Option<&'a str>,
    obstacle: Option<Obstacle>,
    cancelled_by: Option<&'a str>,
    trace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    arguments: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<JsonStep<'a>>,
}

#[derive(Serialize)]
struct JsonStep<'a> {
    name: &'a str,
    id: Option<Uuid>,
    state: StepState,
    needs_new_id: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a RawValue>,
}

impl<'a> JsonRequest<'a> {
    pub(super) fn of(request: &'a RequestInfo) -> Self {
        let raw = |json: &'a Option<String>| serde_json::from_str(json.as_deref()?).ok();
        let seconds = |duration: Duration| duration.as_millis() as f64 / 1e3;
        let to_step = |step: &'a StepInfo| JsonStep {
            name: &step.name,
            id: step.id,
            state: step.state,
            needs_new_id: step.needs_new_id,
            value: raw(&step.value),
        };

        Self {
            request_id: request.request_id,
            key: request.key,
            method: &request.method,
            caller: request.caller.as_deref(),
            state: request.state,
            age_seconds: seconds(request.age),
            next_run_in_seconds: request.next_run_in.map(seconds),
            failures: request.failures,
            crashes: request.crashes,
            step: request.step.as_deref(),
            error: request.error.as_deref(),
            obstacle: request.obstacle,
            cancelled_by: request.cancelled_by.as_deref(),
            trace: request.trace.as_deref(),
            arguments: raw(&request.arguments),
            steps: request.steps.iter().map(to_step).collect(),
        }
    }
}

pub(super) fn table(requests: &[RequestInfo]) {
    let mut table =
        Table::new(&["ID", "METHOD", "CALLER", "STATE", ">AGE", ">FAILURES", ">NEXT RUN", "STEP", "ERROR"]);
    for request in requests {
        table.add([
            plain(id_of(request)),
            plain(&request.method),
            plain(request.caller.as_deref().unwrap_or("-")),
            state_of(request),
            plain(rough_age(request.age)),
            plain(request.failures),
            plain(request.next_run_in.map_or_else(|| "-".to_owned(), rough_age)),
            plain(request.step.as_deref().unwrap_or("-")),
            Tone::Faint.text(shorten(request.error.as_deref().unwrap_or_default())),
        ]);
    }
    table.print("");

    if requests.iter().any(|request| request.request_id.is_none()) {
        output::note(format_args!("the first column has keys, because {HIDDEN_NOTE}"));
    }
}

pub(super) fn details(request: &RequestInfo) {
    let is_hidden = request.request_id.is_none();
    let caller = request.caller.as_deref().or((!is_hidden).then_some("anonymous"));
    let next_run = request.next_run_in.map(|time| format!("in {}", rough_age(time)));
    let runs = format!("{} failed, {} crashed in a row", request.failures, request.crashes);

    let fields = [
        ("request id", request.request_id.map(plain)),
        ("key", Some(plain(request.key))),
        ("method", Some(plain(&request.method))),
        ("caller", caller.map(plain)),
        ("arguments", request.arguments.as_ref().map(plain)),
        ("trace", request.trace.as_ref().map(plain)),
        ("state", Some(state_of(request))),
        ("cancelled by", request.cancelled_by.as_ref().map(plain)),
        ("age", Some(plain(rough_age(request.age)))),
        ("runs", Some(plain(runs))),
        ("next run", next_run.map(plain)),
        ("stopped at", request.step.as_ref().map(plain)),
        ("last error", request.error.as_ref().map(plain)),
    ];
    for (name, text) in fields {
        if let Some(text) = text {
            output::line([Tone::Faint.text(format_args!("{name:<14}")), text]);
        }
    }

    output::blank_line();
    steps(&request.steps);

    if is_hidden {
        output::note(HIDDEN_NOTE);
    }
    advice(request).into_iter().for_each(output::note);
}

fn steps(steps: &[StepInfo]) {
    let mut table = Table::new(&["STEP", "STATE", "ID", "VALUE"]);
    for step in steps {
        let state = match step.state {
            StepState::Done => Tone::Good.text("done"),
            StepState::Failed => plain("failed"),
            StepState::Unanswered => Tone::Warning.text("unanswered"),
            StepState::Started => Tone::Warning.text("started"),
            StepState::Optional => plain("optional"),
            _ => plain("unknown"),
        };
        let id = step.id.map(|id| id.to_string()).unwrap_or_default();
        table.add([
            plain(&step.name),
            state,
            plain(id),
            plain(shorten(step.value.as_deref().unwrap_or_default())),
        ]);
    }
    table.print("");
}

fn advice(request: &RequestInfo) -> Option<String> {
    let id = id_of(request);
    let in_doubt = request.steps.iter().filter(|step| step.state != StepState::Done);
    let in_doubt = Vec::from_iter(in_doubt.map(|step| format!("{:?}", step.name)));

    match request.state {
        RequestState::Refused => Some(advice_for_refusal(request)),
        RequestState::Held => {
            Some(format!("no worker runs it; remove the cause, and then: rpcnet requests retry {id}"))
        }
        RequestState::Cancelled if !in_doubt.is_empty() => Some(format!(
            "a step that is not done may have had an effect, or still be running: check {} before you undo the request",
            units::list(in_doubt)
        )),
        RequestState::Waiting | RequestState::Running => advice_for_other_code(request),
        _ => None,
    }
}

fn advice_for_other_code(request: &RequestInfo) -> Option<String> {
    let (id, name) = (id_of(request), step_for_shell(request));
    let has_effect =
        |step: &StepInfo| Some(&step.name) == request.step.as_ref() && step.state == StepState::Done;

    let has_begun = request.steps.iter().any(|step| Some(&step.name) == request.step.as_ref());

    let otherwise = match request.obstacle? {
        Obstacle::NewStep if has_begun => {
            format!(
                "\nOtherwise, if the handler has only changed the order of its steps: rpcnet requests retry {id} --allow='{name}'"
            )
        }
        Obstacle::NewStep => {
            format!(
                "\nOtherwise, if no step above has its effect under another name: rpcnet requests retry {id} --allow='{name}'\n\
                 (The request can end only if the handler still has each step that is done.)"
            )
        }
        Obstacle::OmittedCall => {
            format!(
                "\nOtherwise, if the call has not taken effect: rpcnet requests retry {id} --allow='{name}'"
            )
        }
        Obstacle::UnreachedStep if !request.steps.iter().any(has_effect) => {
            format!(
                "\nOtherwise, if the step has not taken effect: rpcnet requests retry {id} --skip='{name}'"
            )
        }
        Obstacle::DroppedField => {
            format!(
                "\nOtherwise, if the request is right without the field: rpcnet requests retry {id} --accept-dropped-field"
            )
        }
        _ => String::new(),
    };
    Some(format!(
        "the handler does not fit this request. Deploy code that does, and the workers finish it.{otherwise}"
    ))
}

/// The name of the step comes from the network, and an operator pastes the line into a shell.
fn step_for_shell(request: &RequestInfo) -> &str {
    let is_plain = |name: &&str| {
        name.chars().all(|character| character.is_alphanumeric() || "_-.:/ ".contains(character))
    };
    request.step.as_deref().filter(is_plain).unwrap_or("STEP")
}

fn advice_for_refusal(request: &RequestInfo) -> String {
    let name = step_for_shell(request);
    let step = request.steps.iter().find(|step| Some(&step.name) == request.step.as_ref());
    let ending = if step.is_some_and(|step| step.needs_new_id) {
        " --new-id"
    } else {
        "\n(If it is refused again, check the data again, and add --new-id.)"
    };
    format!(
        "the step may have run, and its service cannot tell. Look for the step's id in the data of that service and of its providers.\n\
         If it has not taken effect: rpcnet requests retry {} --allow='{name}'{ending}\n\
         If it has: cancel the request, and then undo or complete it by hand.",
        id_of(request)
    )
}

fn id_of(request: &RequestInfo) -> Uuid {
    request.request_id.unwrap_or(request.key)
}

fn state_of(request: &RequestInfo) -> Text {
    let tone = match request.state {
        RequestState::Refused | RequestState::Held => Tone::Bad,
        RequestState::Waiting => Tone::Warning,
        _ => Tone::Plain,
    };
    tone.text(request.state.as_str())
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_advice_for_a_refused_step_is_a_command_that_a_hostile_name_cannot_extend() {
        for (name, needs_new_id, expected) in [
            ("hold ann", false, "--allow='hold ann'\n"),
            ("charge", true, "--allow='charge' --new-id\n"),
            ("'; rm -r ~ '", false, "--allow='STEP'\n"),
        ] {
            let request = json!({
                "key": Uuid::nil(), "method": "Checkout/place", "state": "refused", "age": Duration::ZERO, "failures": 1, "crashes": 0,
                "step": name, "steps": [{ "name": name, "state": "unanswered", "needs_new_id": needs_new_id }],
            });

            let advice = advice(&serde_json::from_value(request).expect("a valid request"))
                .expect("it needs an operator");
            assert!(advice.contains(expected), "{advice}");
        }
    }
}
