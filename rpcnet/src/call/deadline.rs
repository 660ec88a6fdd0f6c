//! Selects the deadline of a call, and explains it in the error of a call that has exceeded it.

use std::{
    pin::Pin,
    task::{Context as TaskContext, Poll},
    time::Instant,
};

use bytes::Bytes;
use futures_core::Stream;

use super::{CallOptions, Context, Response};
use crate::{
    base::{Reason, Status, time::saturating_add},
    streaming::{ItemSource, PollFill, Streaming},
    wire::flow_control::ItemQueue,
};

/// The setting that determines the deadline of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadlineOrigin {
    /// The timeout of the call, its method or its client. Also used for a call without a deadline.
    Timeout,
    /// [`CallOptions::TIMEOUT_DEFAULT`].
    Default,
    /// The deadline of the call whose handler makes this call.
    Inherited,
}

/// Returns the deadline of a call that starts now. [`Request::deadline`](crate::Request::deadline) describes the rules.
#[inline]
pub(super) fn select_deadline(
    now: Instant,
    options: &CallOptions,
    has_streams: bool,
) -> (Option<Instant>, DeadlineOrigin) {
    let timeout = options.get_timeout();
    let parent = Context::current().filter(|parent| inherits_deadline(now, options, has_streams, parent));
    let inherited = parent.as_ref().and_then(Context::deadline);

    // The deadline of a stream can be hours away, so it does not replace the default.
    let replaces_default = inherited.is_some() && parent.is_some_and(|parent| !parent.head().streaming);
    let (own, origin) = match timeout {
        None if !has_streams && !replaces_default => {
            (Some(CallOptions::TIMEOUT_DEFAULT), DeadlineOrigin::Default)
        }
        timeout => (timeout, DeadlineOrigin::Timeout),
    };
    let own = own.map(|timeout| saturating_add(now, timeout));

    match inherited {
        Some(inherited) if own.is_none_or(|own| inherited <= own) => {
            (Some(inherited), DeadlineOrigin::Inherited)
        }
        _ => (own, origin),
    }
}

/// Returns whether a call inherits the deadline of the handler that makes it.
pub(super) fn inherits_deadline(
    now: Instant,
    options: &CallOptions,
    has_streams: bool,
    parent: &Context,
) -> bool {
    if let Some(inherits) = options.get_inherit_deadline() {
        return inherits;
    }

    let has_timeout = options.get_timeout().is_some();
    if !parent.runs_to_end() {
        // A stream can outlive its handler, whose deadline is often only a default.
        return !has_streams || !has_timeout;
    }

    // The deadline of a write must not cut its calls short. If the write has a long timeout, it still extends their default.
    let default = saturating_add(now, CallOptions::TIMEOUT_DEFAULT);
    !has_streams && !has_timeout && parent.deadline().is_some_and(|deadline| deadline > default)
}

impl DeadlineOrigin {
    /// Adds to a [`Reason::DeadlineExceeded`] how to change a deadline that the program has not set for this call. Returns any
    /// other status unchanged.
    #[must_use]
    pub fn explain(self, status: Status) -> Status {
        if status.reason() != Reason::DeadlineExceeded {
            return status;
        }

        let hint = match self {
            Self::Timeout => return status,
            Self::Default => {
                let seconds = CallOptions::TIMEOUT_DEFAULT.as_secs();
                format!(" (timeout: {seconds} s by default; set `#[rpc(timeout)]` or `CallOptions::timeout`)")
            }
            Self::Inherited => " (the deadline was inherited from the call whose handler made this one; raise the timeout of \
                                that call, or set `CallOptions::inherit_deadline(false)`)"
                .to_owned(),
        };

        // An invoker can wrap another one, which has added the hint.
        let message = format!("{}{hint}", status.message().replace(&hint, ""));
        status.with_message(message)
    }

    /// Explains the error of a call, or the error with which its response stream ends.
    ///
    /// # Errors
    ///
    /// Returns the error in `result`.
    #[inline]
    pub fn explain_result(self, result: Result<Response, Status>) -> Result<Response, Status> {
        match result {
            Ok(response) if self == Self::Inherited && response.items.is_some() => {
                Ok(explain_stream(response))
            }
            Ok(response) => Ok(response),
            Err(status) => Err(self.explain(status)),
        }
    }
}

fn explain_stream(response: Response) -> Response {
    let items = response.items.map(|items| Streaming::from_source(InheritingStream(items)));
    Response { items, ..response }
}

/// A response stream with an inherited deadline. Its reader can be a task that has no access to the context of the handler.
struct InheritingStream(Streaming<Bytes>);

impl ItemSource<Bytes> for InheritingStream {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        Pin::new(&mut self.0).poll_next(cx).map_err(|status| DeadlineOrigin::Inherited.explain(status))
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        self.0.poll_fill(cx, queue, bytes).map_err(|status| DeadlineOrigin::Inherited.explain(status))
    }
}
