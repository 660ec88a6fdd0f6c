//! Converts between the trace context of a call and the spans of OpenTelemetry.

use opentelemetry::{
    Context, ContextGuard,
    trace::{SpanContext, TraceContextExt, TraceFlags, TraceState},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::{
    TraceContext,
    trace_state::{TraceParent, parse_trace_state},
};

/// Returns the ids of the current span of OpenTelemetry. Unlike `Span::current`, this skips spans that only the log records.
pub(crate) fn current_trace() -> Option<TraceContext> {
    Context::map_current(to_trace)
}

/// Returns [`current_trace`] with its `tracestate`, which the sampler can have changed.
pub(crate) fn current_parent() -> Option<TraceParent> {
    Context::map_current(|current| {
        let context = to_trace(current)?;
        let state = parse_trace_state(&current.span().span_context().trace_state().header());
        Some(TraceParent { context, state })
    })
}

/// Renames a span. Once it has started, `tracing-opentelemetry` ignores the field `otel.name`.
pub(crate) fn rename(span: &Span, name: &str) {
    span.context().span().update_name(name.to_owned());
}

/// Returns the ids of a span, if the subscriber passes it to OpenTelemetry. Its parent cannot be changed afterwards.
pub(crate) fn span_trace(span: &Span) -> Option<TraceContext> {
    to_trace(&span.context())
}

/// Sets the parent of a new span.
pub(crate) fn set_parent(span: &Span, parent: &TraceParent) {
    // The current span is the default. A copy of its ids would look like a span of another process to the sampler.
    if current_trace() != Some(parent.context) {
        // Fails if the subscriber does not pass the span to OpenTelemetry. The span needs no parent then.
        let _ = span.set_parent(to_context(parent.context, parent.state.as_deref()));
    }
}

/// Makes `parent` the parent of new spans until the guard is dropped, unless a local span of the same trace is entered.
pub(crate) fn continue_trace(parent: TraceContext, state: Option<&str>) -> Option<ContextGuard> {
    let is_entered = Context::map_current(|current| {
        let span = current.span();
        !span.span_context().is_remote() && span.span_context().trace_id() == parent.trace_id().into()
    });
    (!is_entered).then(|| to_context(parent, state).attach())
}

fn to_trace(context: &Context) -> Option<TraceContext> {
    let span = context.span();
    let ids = span.span_context();
    TraceContext::from_parts(
        u128::from_be_bytes(ids.trace_id().to_bytes()),
        u64::from_be_bytes(ids.span_id().to_bytes()),
        ids.trace_flags().to_u8(),
    )
}

fn to_context(trace: TraceContext, state: Option<&str>) -> Context {
    let state = state.and_then(|state| state.parse().ok()).unwrap_or(TraceState::NONE);
    let (flags, is_remote) = (TraceFlags::new(trace.flags()), true);
    let ids = SpanContext::new(trace.trace_id().into(), trace.span_id().into(), flags, is_remote, state);
    Context::new().with_remote_span_context(ids)
}
