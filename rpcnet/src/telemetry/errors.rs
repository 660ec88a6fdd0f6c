//! Logs the errors of handlers with their *source*: the method and the worker where an error began.
//!
//! The source travels beside the error, in the head of the response. Programs, records and HTTP clients therefore never get it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::metrics::is_own_method;
use crate::{
    base::{MethodId, log_limit::warning_due},
    call::{Context, Response},
    descriptor::MethodLayout,
    wire::truncate_text,
};

/// The target of the events. Applications name it in their filters, so it must not change.
const TARGET: &str = "rpcnet::errors";

/// The maximum length of an error in the log, and of a source.
const TEXT_BYTES_MAX: usize = 512;

/// Logs the error that a handler has returned. A `worker` of a cluster also passes the source to its client.
#[cold]
pub(crate) fn handle_returned(
    method: &str,
    layout: Option<&MethodLayout>,
    worker: Option<&String>,
    context: &Context,
    error: &Response,
) {
    // Their errors are part of a protocol, such as the refusal of a node that is leaving.
    if is_own_method(method) {
        return;
    }

    let nested = context.response_extras().nested_source.take();
    let source = nested.or_else(|| Some(format!("{method} on {}", worker?).into()));
    let source = source.as_deref().map(|source| truncate_text(source, TEXT_BYTES_MAX));

    // The normal errors of a method must not hide those of a deeper one.
    if let Some(suppressed) = warning_due("handler error", &[method, source.unwrap_or_default()].concat()) {
        // This runs the `Deserialize` of the user, which must not fail the call.
        let text = catch_unwind(AssertUnwindSafe(|| error.error_text(layout))).unwrap_or_default();
        let error = truncate_text(&text, TEXT_BYTES_MAX);
        tracing::warn!(target: TARGET, method, ?error, began_in = source.map(tracing::field::debug), suppressed, "handler returned an error");
    }
    context.response_extras().source = worker.and(source).map(Into::into);
}

/// Keeps the source of a failed attempt for the current handler. Outside of a handler, the chain of calls ends, and it is logged.
#[cold]
pub(crate) fn handle_received(method: MethodId, source: &str) {
    let source = truncate_text(source, TEXT_BYTES_MAX);

    if let Some(context) = Context::current() {
        context.response_extras().attempt_source = Some((method, source.into()));
    } else if let Some(suppressed) = warning_due("received error", source) {
        tracing::warn!(target: TARGET, began_in = ?source, suppressed, "a worker returned an error");
    }
}

/// Records that a call of the current handler has failed, after all its attempts.
#[cold]
pub(super) fn handle_nested_failure(id: Option<MethodId>, method: &str) {
    if let Some(context) = Context::current() {
        let mut extras = context.response_extras();
        let received = extras.attempt_source.take_if(|(called, _)| Some(*called) == id);
        extras.nested_source =
            Some(received.map_or_else(|| format!("a call to {method}").into(), |(_, source)| source));
    }
}
