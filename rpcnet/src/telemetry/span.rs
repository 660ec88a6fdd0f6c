//! The tracing span of a call, for `TraceLayer` and `rpcnet-cluster`.
//!
//! The fields follow <https://opentelemetry.io/docs/specs/semconv/rpc/rpc-spans/>.

use std::sync::Arc;

use tokio::time::Instant;
use tracing::{Span, field::Empty};

use super::{
    is_intermediate,
    metrics::{OTHER_METHOD, Outcome},
};
use crate::{
    base::{Code, Executed, Reason, ResponseKind, Status, TraceContext, trace_state::TraceParent},
    call::{MethodName, Request, Response},
    transport::Address,
};

/// The target of the spans. Applications name it in their filters, so it must not change.
const TARGET: &str = "rpcnet::span";

/// The name of the system, which is also the name of a span whose method is unknown.
const SYSTEM: &str = "rpcnet";

/// The destination of the calls of an invoker.
#[derive(Debug, Clone)]
pub enum Destination {
    /// The invoker has no address.
    Unknown,
    /// One server.
    Server(Arc<Address>),
    /// The workers of a cluster. The invoker creates the spans itself, with one for each attempt.
    Cluster,
}

/// The span of a call or of an attempt. If it is dropped without a result, it records a cancellation or a missed deadline.
#[derive(Debug)]
pub struct CallSpan {
    span: Span,
    deadline: Option<Instant>,
    is_finished: bool,
    /// Boxed, because most calls are typed.
    untyped: Option<Box<UntypedMethod>>,
}

/// The method of an untyped call. Only the result shows whether it exists, and so whether its name may be that of a span.
#[derive(Debug)]
struct UntypedMethod {
    name: MethodName,
}

impl CallSpan {
    /// Creates the span of a handler inside the current one. `parent` returns the parent in the trace, and is called only if the
    /// span is enabled.
    #[cfg(feature = "tower")]
    #[inline]
    pub(crate) fn at_server(
        method: &str,
        deadline: Option<Instant>,
        parent: impl FnOnce() -> Option<TraceParent>,
    ) -> Self {
        Self::new("server", method, Some(method), deadline, parent)
    }

    /// Creates the span of a request inside the current one. `kind` is `client` or `internal`. `parent` returns the parent in the
    /// trace, and is called only if the span is enabled.
    #[inline]
    pub fn at_client(
        kind: &'static str,
        request: &Request,
        deadline: Option<Instant>,
        parent: impl FnOnce() -> Option<TraceParent>,
    ) -> Self {
        if let MethodName::Static(method) = request.name {
            return Self::new(kind, method, Some(method), deadline, parent);
        }

        let mut call = Self::new(kind, &request.name, None, deadline, parent);
        call.untyped = call.is_enabled().then(|| Box::new(UntypedMethod { name: request.name.clone() }));
        call
    }

    #[inline]
    fn new(
        kind: &'static str,
        name: &str,
        method: Option<&str>,
        deadline: Option<Instant>,
        parent: impl FnOnce() -> Option<TraceParent>,
    ) -> Self {
        let span = tracing::debug_span!(
            target: TARGET,
            "call",
            otel.kind = kind,
            otel.name = name,
            otel.status_description = Empty,
            rpc.system.name = SYSTEM,
            rpc.method = method,
            rpc.method_original = Empty,
            rpc.status_code = Empty,
            error.type = Empty,
            server.address = Empty,
            server.port = Empty,
            network.peer.address = Empty,
            network.peer.port = Empty,
            rpcnet.executed = Empty,
            rpcnet.latency_us = Empty,
            rpcnet.attempts = Empty,
            rpcnet.attempt = Empty,
            rpcnet.is_hedge = Empty,
            rpcnet.worker = Empty,
            trace_id = Empty,
        );
        let call = Self { span, deadline, is_finished: false, untyped: None };
        if call.is_enabled() {
            call.join_trace(parent());
        }
        call
    }

    fn join_trace(&self, parent: Option<TraceParent>) {
        #[cfg(feature = "otel")]
        if let Some(parent) = &parent {
            crate::base::otel::set_parent(&self.span, parent);
        }
        if let Some(trace) = self.trace().or(parent.map(|parent| parent.context)) {
            self.span.record("trace_id", format_args!("{:032x}", trace.trace_id()));
        }
    }

    /// Returns whether a subscriber records the span.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        !self.span.is_disabled()
    }

    /// Returns the span, to enter it or to record a field.
    #[inline]
    pub fn span(&self) -> &Span {
        &self.span
    }

    /// Returns the trace context that makes this span the parent of the server's span. Returns `None` if the span is not passed
    /// to OpenTelemetry.
    #[inline]
    pub fn trace(&self) -> Option<TraceContext> {
        #[cfg(feature = "otel")]
        if self.is_enabled() {
            return crate::base::otel::span_trace(&self.span);
        }
        None
    }

    /// Records the address of the server.
    pub fn record_server(&self, address: &Address) {
        let address = address.to_string();
        let (host, port) = split_port(&address);
        // `tracing-opentelemetry` exports unsigned numbers as text.
        self.span.record("server.address", host).record("server.port", port.map(i64::from));
    }

    /// Records the result.
    #[inline]
    pub fn finish(&mut self, result: Result<&Response, &Status>) {
        if !self.is_enabled() {
            return;
        }
        let (executed, error) = match result {
            Ok(Response { kind: ResponseKind::Ok, .. }) => (Executed::Yes, None),
            Ok(_) => (Executed::Yes, Some("the method returned an error".to_owned())),
            Err(status) => (status.executed(), (!is_intermediate(status)).then(|| status.error_text())),
        };

        let exists = match result {
            Err(status) if status.reason() == Reason::UnknownMethod => Some(false),
            _ => (executed == Executed::Yes).then_some(true),
        };
        self.record_untyped_method(exists);
        self.record_status(Outcome::of(result).name(), executed, error.as_deref());
    }

    /// Records a later failure or expiry of the response stream in a child span. This span cannot wait, because a stream can be endless.
    #[cfg(feature = "tower")]
    pub(crate) fn watch_stream(
        &self,
        method: &MethodName,
        started_at: Instant,
        result: &mut Result<Response, Status>,
    ) {
        use crate::streaming::StreamEnd;

        let Some(response) = result.as_mut().ok().filter(|_| self.is_enabled()) else { return };
        let Some(items) = response.items.take() else { return };

        let method = method.clone();
        let parent = self.trace().map(|context| TraceParent { context, state: None });
        let timeout = super::timeout::Timeout::new(started_at, self.deadline.map(Instant::into_std));
        response.items = Some(items.on_end(move |end| {
            let expired = (Code::DeadlineExceeded.name(), None);
            let (code, error) = match end {
                StreamEnd::Dropped if timeout.is_used_up(started_at) => expired,
                StreamEnd::Failed(status) if timeout.is_stream_expiry(started_at, status) => expired,
                StreamEnd::Failed(status) if super::is_stream_failure(status) => {
                    (Outcome::StreamError.name(), Some(status.stream_error_text()))
                }
                _ => return,
            };

            let mut span = Self::new("internal", &method, Some(&method), None, || parent);
            span.record_status(code, Executed::Yes, error.as_deref());
        }));
    }

    /// Records the method of an untyped call. `exists` is `None` if the result does not show it.
    fn record_untyped_method(&mut self, exists: Option<bool>) {
        let Some(method) = self.untyped.take() else { return };

        if exists.unwrap_or(true) {
            self.span.record("rpc.method", &*method.name);
            return;
        }

        self.span.record("rpc.method", OTHER_METHOD).record("rpc.method_original", &*method.name);
        self.span.record("otel.name", SYSTEM);
        #[cfg(feature = "otel")]
        crate::base::otel::rename(&self.span, SYSTEM);
    }

    /// Records that the call was dropped, unless it has a result.
    pub(crate) fn finish_dropped(&mut self, executed: Executed) {
        if self.is_finished {
            return;
        }

        self.record_untyped_method(None);
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            self.record_status(Code::DeadlineExceeded.name(), executed, Some("the deadline has passed"));
        } else {
            // Not an error: each successful hedge cancels an attempt.
            self.record_status(Code::Cancelled.name(), executed, None);
        }
    }

    fn record_status(&mut self, code: &str, executed: Executed, error: Option<&str>) {
        self.is_finished = true;
        let executed = match executed {
            Executed::Yes => "yes",
            Executed::No => "no",
            Executed::Unknown => "unknown",
        };
        self.span.record("rpc.status_code", code).record("rpcnet.executed", executed);
        if let Some(message) = error {
            // A description also sets the status of the span to "error".
            self.span.record("error.type", code).record("otel.status_description", message);
        }
    }
}

impl Drop for CallSpan {
    #[inline]
    fn drop(&mut self) {
        if self.is_enabled() {
            // For `tracing-opentelemetry`, a span ends when it is exited for the last time.
            drop(self.span.enter());
            self.finish_dropped(Executed::Unknown);
        }
    }
}

/// Splits the text of an [`Address`] into the host or path, and the port.
fn split_port(address: &str) -> (&str, Option<u16>) {
    match (address.strip_prefix("unix:"), address.rsplit_once(':')) {
        (Some(path), _) => (path, None),
        (None, Some((host, port))) => (host.trim_matches(['[', ']']), port.parse().ok()),
        (None, None) => (address, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_the_port_from_each_kind_of_address() {
        assert_eq!(split_port("orders.example:7001"), ("orders.example", Some(7001)));
        assert_eq!(split_port("[::1]:7001"), ("::1", Some(7001)));
        assert_eq!(split_port("unix:/run/orders:1"), ("/run/orders:1", None));
    }
}
