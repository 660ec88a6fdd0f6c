//! The tracing spans of a call: one for the call, and one in it for each attempt.

use rpcnet::{Request, private::CallSpan};
use tokio::time::Instant;

use super::resilient_call::ResilientCall;
use crate::endpoint::Endpoint;

/// Creates the span of a call. Its kind is not `client`, because service graphs expect a server span in each client span.
pub(super) fn call_span(request: &Request, deadline: Option<Instant>) -> CallSpan {
    CallSpan::at_client("internal", request, deadline, || request.options.current_parent())
}

impl ResilientCall<'_> {
    /// Creates the span of the attempt that starts now.
    pub(super) fn attempt_span(&self, endpoint: &Endpoint, deadline: Instant, is_hedge: bool) -> CallSpan {
        let _entered = self.span.span().enter();
        let parent = || self.span.trace().map(Into::into).or_else(|| self.request.options.current_parent());
        let attempt = CallSpan::at_client("client", self.request, Some(deadline), parent);
        if attempt.is_enabled() {
            attempt.record_server(&endpoint.addr().into());
            attempt
                .span()
                .record("rpcnet.worker", &**endpoint.label())
                .record("rpcnet.attempt", i64::from(self.attempt_count))
                .record("rpcnet.is_hedge", is_hedge);
        }
        attempt
    }
}
