//! Sees the end of each call and of its response stream, and passes it to the metrics and to the log of errors.
//!
//! The error of a handler reaches that log earlier, from `server/call/execution.rs`: a handler can outlive its call.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    errors::{self, MethodErrors},
    is_intermediate, is_stream_failure,
    metrics::{self, Key, Outcome, Side},
    timeout::Timeout,
};
use crate::{
    base::{Code, Reason, Status},
    call::{Context, MethodName, Request, Response},
    streaming::StreamEnd,
};

/// The time from which a cancelled call is logged, because its client can have a timeout of its own. Hedges cancel shorter calls.
const SLOW_CANCELLATION: Duration = Duration::from_secs(1);

const TIMED_OUT: Outcome = Outcome::Failed(Code::DeadlineExceeded);
const CANCELLED: Outcome = Outcome::Failed(Code::Cancelled);

/// Measures one call and logs its failure, for implementations of [`CallInvoker`](crate::CallInvoker). Dropping it counts the call as
/// cancelled, or as timed out if it has used up the time of its handler.
#[derive(Debug)]
#[must_use]
pub struct CallTimer(Option<ClientCall>);

#[derive(Debug)]
struct ClientCall {
    key: Key,
    name: MethodName,
    started_at: Instant,
    /// The time left of the handler that makes the call.
    handler_timeout: Timeout,
    /// The timeout of the call itself, if it has streams.
    stream_timeout: Timeout,
}

impl CallTimer {
    /// Starts to measure a call at the client. Clears [`Request::measure`], so that its attempts do not count as further calls.
    /// The request should already have the default options of its invoker.
    #[inline]
    pub fn start(request: &mut Request, now: Instant) -> Self {
        Self(std::mem::take(&mut request.measure).then(|| {
            let (handler, deadline) = Context::current_call().unzip();
            let key = Key { handler, ..Key::new(Side::Client, request.method) };
            let stream_deadline = if request.streaming { request.deadline(now.into_std()) } else { None };

            ClientCall {
                key,
                name: request.name.clone(),
                started_at: now,
                handler_timeout: Timeout::new(now, deadline.flatten()),
                stream_timeout: Timeout::new(now, stream_deadline),
            }
        }))
    }

    /// Records the duration of the call.
    #[inline]
    pub fn finish(&mut self, result: Result<&Response, &Status>) {
        let Some(call) = self.0.take().filter(|_| !result.is_err_and(is_intermediate)) else { return };

        let key = with_result(call.key, result);
        metrics::record(key, &call.name, || call.started_at.elapsed());
        if key.outcome != Outcome::Ok {
            errors::handle_sent_call(key.method, &call.name, result.err());
        }
    }

    /// Like [`finish`](Self::finish), and also records a later failure of the response stream.
    #[inline]
    pub fn finish_and_watch(&mut self, result: &mut Result<Response, Status>) {
        if let (Some(call), Ok(response @ Response { items: Some(_), .. })) = (&self.0, &mut *result) {
            call.watch_stream(response);
        }
        self.finish(result.as_ref());
    }
}

impl ClientCall {
    fn watch_stream(&self, response: &mut Response) {
        let key = Key { outcome: Outcome::StreamError, ..self.key };
        let (name, elapsed) = (self.name.clone(), self.started_at.elapsed());
        let (started_at, timeout) = (self.started_at, self.stream_timeout);

        let report = move |end: StreamEnd<'_>| {
            let StreamEnd::Failed(status) = end else { return };

            if timeout.is_stream_expiry(started_at, status) {
                errors::handle_received_expiry(&name, started_at.elapsed(), status);
            } else if is_stream_failure(status) {
                metrics::record(key, &name, || elapsed);
                errors::handle_received_stream(&name, status);
            }
        };
        response.items = response.items.take().map(|items| items.on_end(report));
    }
}

impl Drop for CallTimer {
    #[inline]
    fn drop(&mut self) {
        if let Some(ClientCall { key, name, started_at, handler_timeout, .. }) = &self.0 {
            let outcome = outcome_of_drop(*handler_timeout, *started_at);
            metrics::record(Key { outcome, ..*key }, name, || started_at.elapsed());
        }
    }
}

/// A call at a server, from its arrival until its response. Dropping it records a timeout or a cancellation.
pub(crate) struct ServedCall {
    /// `None` after the end.
    errors: Option<Arc<MethodErrors>>,
    pub(crate) context: Context,
    started_at: Instant,
}

impl ServedCall {
    #[inline]
    pub(crate) fn new(errors: &Arc<MethodErrors>, context: Context, started_at: Instant) -> Self {
        Self { errors: Some(Arc::clone(errors)), context, started_at }
    }

    /// Records the result, and a later failure of its stream.
    #[inline]
    pub(crate) fn finish_and_watch(&mut self, result: &mut Result<Response, Status>) {
        if let (Some(errors), Ok(response @ Response { items: Some(_), .. })) = (&self.errors, &mut *result) {
            self.watch_stream(Arc::clone(errors), response);
        }
        self.finish(result.as_ref());
    }

    #[inline]
    pub(crate) fn finish(&mut self, result: Result<&Response, &Status>) {
        let Some(errors) = self.errors.take().filter(|_| !result.is_err_and(is_intermediate)) else { return };
        if result.is_ok() && !metrics::is_enabled() {
            return;
        }

        let (context, now) = (&self.context, Instant::now());
        let mut key = with_result(self.key(), result);
        key.method.take_if(|_| *errors.method == *metrics::OTHER_METHOD);
        key.is_replayed = context.request_id().is_some() && context.response_extras().is_replayed;

        let elapsed = now - self.started_at;
        let remaining = context.deadline().map(|deadline| deadline - now.into_std());

        // A handler that blocks its thread returns although its client has given up.
        if result.is_ok() && remaining == Some(Duration::ZERO) {
            key.outcome = TIMED_OUT;
        }
        metrics::record(key, &errors.method, || elapsed);

        // The calls of a keyed handler do not inherit its deadline, so a successful one can be the cause of a timeout above it.
        let is_slow = key.outcome == Outcome::Ok
            && !context.head().items_follow
            && remaining.is_some_and(|remaining| elapsed > remaining);
        if is_slow || key.outcome == TIMED_OUT {
            errors.handle_slow(key.outcome, context, elapsed);
        } else if let Err(status) = result {
            errors.handle_status(context, status);
        }
    }

    fn watch_stream(&self, errors: Arc<MethodErrors>, response: &mut Response) {
        let key = self.key();
        let (started_at, timeout) = (self.started_at, self.timeout());
        let elapsed = started_at.elapsed();

        let report = move |end: StreamEnd<'_>| {
            let outcome = match end {
                StreamEnd::Complete => Outcome::StreamComplete,
                StreamEnd::Dropped if timeout.is_used_up(started_at) => {
                    errors.handle_stream_expiry(started_at.elapsed(), None);
                    Outcome::StreamExpired
                }
                StreamEnd::Failed(status) if timeout.is_stream_expiry(started_at, status) => {
                    errors.handle_stream_expiry(started_at.elapsed(), Some(status));
                    Outcome::StreamExpired
                }
                StreamEnd::Failed(status) if is_stream_failure(status) => {
                    errors.handle_stream_error(status);
                    Outcome::StreamError
                }
                _ => return,
            };

            metrics::record(Key { outcome, ..key }, &errors.method, || elapsed);
        };
        response.items = response.items.take().map(|items| items.on_end(report));
    }

    #[inline]
    fn key(&self) -> Key {
        Key::new(Side::Server, self.context.head().method)
    }

    fn timeout(&self) -> Timeout {
        Timeout::new(self.started_at, self.context.deadline())
    }

    #[cold]
    fn handle_dropped(&self, errors: &MethodErrors) {
        let elapsed = self.started_at.elapsed();
        let outcome = outcome_of_drop(self.timeout(), self.started_at);
        metrics::record(Key { outcome, ..self.key() }, &errors.method, || elapsed);

        // The duration of an upload depends on its client.
        if outcome == TIMED_OUT || elapsed >= SLOW_CANCELLATION && !self.context.head().items_follow {
            errors.handle_slow(outcome, &self.context, elapsed);
        }
    }
}

impl Drop for ServedCall {
    #[inline]
    fn drop(&mut self) {
        if let Some(errors) = &self.errors {
            self.handle_dropped(errors);
        }
    }
}

fn outcome_of_drop(timeout: Timeout, started_at: Instant) -> Outcome {
    if timeout.is_used_up(started_at) { TIMED_OUT } else { CANCELLED }
}

#[inline]
fn with_result(key: Key, result: Result<&Response, &Status>) -> Key {
    let is_unknown = result.is_err_and(|status| status.reason() == Reason::UnknownMethod);
    Key { method: key.method.filter(|_| !is_unknown), outcome: Outcome::of(result), ..key }
}
