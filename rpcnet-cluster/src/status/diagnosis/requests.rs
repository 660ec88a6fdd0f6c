//! The problems of durable requests that have no result.

use std::time::Duration;

use rpcnet::workspace::OpenSummary;

use super::Problem;

/// Returns `None` if all open requests of the method are in their first run.
pub(in crate::status) fn open_requests(summary: &OpenSummary) -> Option<Problem> {
    let OpenSummary { method, open, delayed, needing_operator, at_step, .. } = summary;
    if *delayed == 0 {
        return None;
    }

    let requests = if *open == 1 { "request" } else { "requests" };
    let mut text = format!(
        "counts {open} open {requests} to {method} in its store, the oldest for {}; ",
        rough_age(summary.oldest_age)
    );
    let (waits, has) = if *at_step == 1 { ("waits", "has") } else { ("wait", "have") };
    text += &match (&summary.step, &summary.error) {
        (Some(step), Some(error)) => format!("{at_step} {waits} for step {step:?}: {error}"),
        (Some(step), None) => format!("{at_step} {waits} for step {step:?}"),
        (None, Some(error)) => format!("{at_step} {has} stopped outside of a step: {error}"),
        (None, None) => format!("{at_step} {has} stopped outside of a step, or {has} no ready worker"),
    };

    let fix = match needing_operator {
        0 => {
            "remove the cause, and the workers finish them; `rpcnet requests list` shows each one".to_owned()
        }
        count => format!(
            "the workers cannot finish {count} of them without an operator: see `rpcnet requests list` with `--state refused` and \
             `--state held`"
        ),
    };
    Some(Problem::warning("open_requests", text, fix))
}

/// Formats an age in whole seconds, minutes or hours.
pub fn rough_age(age: Duration) -> String {
    match age.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
