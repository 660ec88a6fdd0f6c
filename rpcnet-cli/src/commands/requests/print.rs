//! Prints requests, for people and as JSON.

use std::time::Duration;

use rpcnet::requests::{Obstacle, RequestInfo, RequestState, StepInfo, StepState, UndoState};
use rpcnet_cluster::status::rough_age;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{
    advice::{Advice, id_of},
    nested::{Nested, NestedRequests},
    situation::{current_step, describe, has_current_error, is_open, is_undoing},
};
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
    last_step: Option<&'a str>,
    error: Option<&'a str>,
    obstacle: Option<Obstacle>,
    cancelled_by: Option<&'a str>,
    undo: Option<UndoState>,
    has_failed: bool,
    trace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    arguments: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<JsonStep<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nested: Vec<JsonNested<'a>>,
    /// The key of one of `nested`.
    #[serde(skip_serializing_if = "Option::is_none")]
    root_cause: Option<Uuid>,
}

#[derive(Serialize)]
struct JsonNested<'a> {
    step: &'a str,
    depth: usize,
    request: JsonRequest<'a>,
}

#[derive(Serialize)]
struct JsonStep<'a> {
    name: &'a str,
    id: Option<Uuid>,
    state: StepState,
    is_undo: bool,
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
            is_undo: step.is_undo,
            needs_new_id: step.needs_new_id,
            value: raw(&step.value),
        };

        let (step, error) = current_error(request);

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
            step,
            last_step: request.last_step.as_deref(),
            error,
            obstacle: request.obstacle,
            cancelled_by: request.cancelled_by.as_deref(),
            undo: request.undo,
            has_failed: request.has_failed,
            trace: request.trace.as_deref(),
            arguments: raw(&request.arguments),
            steps: request.steps.iter().map(to_step).collect(),
            result: raw(&request.result),
            nested: Vec::new(),
            root_cause: None,
        }
    }

    pub(super) fn with_nested(self, nested: &'a NestedRequests) -> Self {
        let to_json = |Nested { call, request }: &'a Nested| JsonNested {
            step: &call.step,
            depth: call.depth,
            request: Self::of(request),
        };
        let root_cause = nested.root_cause().map(|request| request.key);
        Self { nested: nested.requests.iter().map(to_json).collect(), root_cause, ..self }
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
            plain(current_step(request).unwrap_or("-")),
            Tone::Faint.text(shorten(current_error(request).1.unwrap_or_default())),
        ]);
    }
    table.print("");

    if requests.iter().any(|request| request.request_id.is_none()) {
        output::note(format_args!("the first column has keys, because {HIDDEN_NOTE}"));
    }
}

pub(super) fn details(request: &RequestInfo, nested: &NestedRequests) {
    let is_hidden = request.request_id.is_none();
    let caller = request.caller.as_deref().or((!is_hidden).then_some("anonymous"));
    let next_run = request.next_run_in.map(|time| format!("in {}", rough_age(time)));
    let runs = format!("{} failed, {} crashed in a row", request.failures, request.crashes);

    let (step, error) = current_error(request);
    let last_step = if is_open(request) && step.is_none() { request.last_step.as_ref() } else { None };
    let root = nested.root_cause();
    let root_cause = root.map(|root| format!("{} {} {}", root.method, id_of(root), describe(root, false)));

    let fields = [
        ("request id", request.request_id.map(plain)),
        ("key", Some(plain(request.key))),
        ("method", Some(plain(&request.method))),
        ("caller", caller.map(plain)),
        ("arguments", request.arguments.as_ref().map(plain)),
        ("trace", request.trace.as_ref().map(plain)),
        ("state", Some(state_of(request))),
        ("result", request.result.as_ref().map(plain)),
        ("cancelled by", request.cancelled_by.as_ref().map(plain)),
        ("age", Some(plain(rough_age(request.age)))),
        ("runs", Some(plain(runs))),
        ("next run", next_run.map(plain)),
        ("root cause", root_cause.map(|text| Tone::Bad.text(text))),
        ("last step", last_step.map(plain)),
        ("stopped at", step.map(plain)),
        ("obstacle", request.obstacle.filter(|_| is_open(request)).map(|obstacle| plain(obstacle.as_str()))),
        ("last error", error.map(plain)),
    ];
    for (name, text) in fields {
        if let Some(text) = text {
            output::line([Tone::Faint.text(format_args!("{name:<14}")), text]);
        }
    }

    output::blank_line();
    steps(&request.steps);
    nested_table(nested);

    if is_hidden {
        output::note(HIDDEN_NOTE);
    }

    // A cancel of the outer request does not end the nested one, so both can need a command.
    if let Some((root, advice)) = root.and_then(|root| Some((root, Advice::of(root)?))) {
        output::note(format_args!("for {}: {advice}", root.method));
    }
    if let Some(advice) = Advice::of(request).filter(|_| root.is_none() || is_undoing(request)) {
        output::note(advice);
    }
}

/// Returns the step and the error of the last failed run, unless the request has overcome them.
fn current_error(request: &RequestInfo) -> (Option<&str>, Option<&str>) {
    if has_current_error(request) {
        (request.step.as_deref(), request.error.as_deref())
    } else {
        (None, None)
    }
}

fn nested_table(nested: &NestedRequests) {
    let mut table = Table::new(&["STEP", "NESTED REQUEST", "METHOD", "STATE", "AT STEP", "ERROR"]);
    for Nested { call, request } in &nested.requests {
        table.add([
            plain(format_args!("{}{}", "  ".repeat(call.depth), call.step)),
            plain(id_of(request)),
            plain(&request.method),
            state_of(request),
            plain(current_step(request).filter(|_| is_open(request)).unwrap_or("-")),
            Tone::Faint.text(shorten(current_error(request).1.unwrap_or_default())),
        ]);
    }

    if !nested.requests.is_empty() {
        output::blank_line();
        table.print("");
    }
    if nested.omitted_steps > 0 {
        let steps = units::count(nested.omitted_steps, "further step");
        output::note(format_args!("{steps} can have a nested request; pass the id of a step to `show`"));
    }
}

fn steps(steps: &[StepInfo]) {
    let mut table = Table::new(&["STEP", "STATE", "ID", "VALUE"]);
    for step in steps {
        let state = match step.state {
            StepState::Done => Tone::Good.text("done"),
            StepState::Failed => plain("failed"),
            StepState::Unanswered => Tone::Warning.text("unanswered"),
            StepState::Started => Tone::Warning.text("started"),
            StepState::NotExecuted => plain("not executed"),
            StepState::Optional => plain("optional"),
            _ => plain("unknown"),
        };
        let id = step.id.map(|id| id.to_string()).unwrap_or_default();
        table.add([
            plain(format_args!("{}{}", step.name, if step.is_undo { " (undo)" } else { "" })),
            state,
            plain(id),
            plain(shorten(step.value.as_deref().unwrap_or_default())),
        ]);
    }
    table.print("");
}

fn state_of(request: &RequestInfo) -> Text {
    let tone = match request.state {
        RequestState::Refused | RequestState::Held => Tone::Bad,
        RequestState::Waiting => Tone::Warning,
        _ => Tone::Plain,
    };
    let detail = match (request.state, request.undo) {
        (RequestState::Finished, _) if request.has_failed => " with an error",
        (RequestState::Finished, _) => " with success",
        (_, Some(UndoState::Pending)) => " (cancelled, undo pending)",
        (_, Some(UndoState::Done)) => " and undone",
        _ => "",
    };
    tone.text(format_args!("{}{detail}", request.state.as_str()))
}

pub(super) fn shorten(text: &str) -> String {
    match text.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
