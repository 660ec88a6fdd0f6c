//! Logs failed calls and streams, and keeps the last errors of a server for its report.
//!
//! The *source* of an error is the method and the worker where it began. It travels beside the error, in the head of the response.
//! Programs, records and HTTP clients therefore never get it.

use std::{sync::OnceLock, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::metrics::{OTHER_METHOD, Outcome, is_own_method};
use crate::{
    base::{
        Code, MethodId, Reason, Status, error_kinds::ErrorKinds, error_text, lasting::Due,
        log_limit::error_due, wording::Wording,
    },
    call::{Context, MethodName, Response},
    descriptor::{MethodLayout, PrintedError},
    schema::Schema,
    transport::{Identity, Peer},
    wire::truncate_text,
};

/// The target of the events. Applications name it in their filters, so it must not change.
const TARGET: &str = "rpcnet::errors";

const SOURCE_BYTES_MAX: usize = 512;

/// The maximum number of errors per method in a report.
const REPORTED_ERRORS_MAX: usize = 4;

/// A report has the errors of this time before the last one.
const REPORTED_TIME: Duration = Duration::from_secs(10);

/// The errors of one method of a server.
#[derive(Debug)]
pub(crate) struct MethodErrors {
    pub(crate) method: MethodName,
    /// The name of the server in its cluster. Only a worker passes the source of an error to its client.
    pub(crate) worker: OnceLock<String>,
    kinds: Mutex<ErrorKinds<Kind>>,
}

/// The errors that can share their lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Kind {
    outcome: Outcome,
    variant: Option<&'static str>,
    reason: Option<Reason>,
    /// The nested method that has caused the error.
    nested: Option<MethodId>,
}

impl Kind {
    fn new(outcome: Outcome) -> Self {
        Self { outcome, variant: None, reason: None, nested: None }
    }
}

/// One of the last errors of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorSample {
    /// The outcome in the metrics, such as `APP_ERROR`.
    pub code: String,
    /// The text in the log.
    pub text: String,
}

impl MethodErrors {
    pub(crate) fn new(method: MethodName) -> Self {
        Self { method, worker: OnceLock::new(), kinds: Mutex::default() }
    }

    /// Returns the last error of each kind, the newest first.
    pub(crate) fn recent(&self) -> Vec<ErrorSample> {
        let mut kinds = self.kinds.lock();
        let is_error = |outcome: Outcome| outcome != Outcome::Ok && !outcome.is_stream_end();
        let mut errors = kinds.entries().filter(|entry| is_error(entry.kind.outcome)).peekable();
        let Some(last_at) = errors.peek().map(|entry| entry.fault.last_at()) else { return Vec::new() };

        let (mut reported, mut samples) = (Vec::new(), Vec::new());
        for entry in errors.take_while(|entry| last_at - entry.fault.last_at() < REPORTED_TIME) {
            if samples.len() < REPORTED_ERRORS_MAX && !reported.contains(&entry.kind) {
                reported.push(entry.kind);
                let code = entry.kind.outcome.name().to_owned();
                samples.push(ErrorSample { code, text: entry.last_text.clone() });
            }
        }
        samples
    }

    /// Logs the counts that no further line would have: those of the errors that have ended, or of all if the server has stopped.
    pub(crate) fn log_last_counts(&self, has_stopped: bool) {
        let now = Instant::now().into_std();

        let mut counts = Vec::new();
        for entry in self.kinds.lock().entries().filter(|entry| has_stopped || entry.fault.has_ended(now)) {
            let suppressed = entry.fault.take_suppressed();
            if suppressed > 0 {
                counts.push((entry.last_text.clone(), suppressed, (now - entry.fault.last_at()).as_secs()));
            }
        }

        for (last, suppressed, seconds_ago) in counts {
            info!(target: TARGET, method = &*self.method, ?last, seconds_ago, suppressed, "a repeated message has ended");
        }
    }

    /// Logs the error that the handler has returned, and sets the source of its response.
    #[cold]
    pub(crate) fn handle_returned(
        &self,
        layout: Option<&MethodLayout>,
        context: &Context,
        response: &Response,
    ) {
        let (method, worker) = (&*self.method, self.worker.get());
        if is_protocol_method(method) {
            return;
        }

        let nested = context.response_extras().nested_source.take();
        let source = nested.or_else(|| Some(format!("{method} on {}", worker?).into()));
        let source = source.as_deref().map(|source| truncate_text(source, SOURCE_BYTES_MAX));
        context.response_extras().source = worker.and(source).map(Into::into);

        let PrintedError { variant, text } = response.print_error(layout);
        let error = error_text::of_program(&text);
        let nested = source.map(method_of_source).map(MethodId::from_name);

        if let Some(Due { suppressed, surge, note }) =
            self.add(Kind { variant, nested, ..Kind::new(Outcome::AppError) }, &error, &error)
        {
            warn!(target: TARGET, method, variant, ?error, began_in = source.map(tracing::field::debug), suppressed, surge, "handler returned an error{note}");
        }
    }

    /// Logs a call that the server or a layer has failed.
    #[cold]
    pub(super) fn handle_status(&self, context: &Context, status: &Status) {
        // The client continues these calls at another worker.
        if status.reason() == Reason::Draining || context.is_lookup_only() {
            return;
        }

        // These have a line of their own, with more than the caller may read.
        let is_logged =
            matches!(status.reason(), Reason::Panicked | Reason::StoreUnavailable | Reason::StepIncomplete);
        let due = self.add_status(Outcome::Failed(status.code()), status).filter(|_| !is_logged);

        if let Some((error, Due { suppressed, surge, note })) = due {
            let (method, code) = (&*self.method, status.code().name());
            let caller = context.identity().map(Identity::as_str);
            warn!(target: TARGET, method, code, ?error, caller, suppressed, surge, "the server failed a call{note}");
        }
    }

    #[cold]
    pub(super) fn handle_stream_error(&self, status: &Status) {
        if let Some((error, Due { suppressed, surge, note })) = self.add_status(Outcome::StreamError, status)
        {
            warn!(target: TARGET, method = &*self.method, reason = ?status.reason(), ?error, suppressed, surge, "a response stream failed{note}");
        }
    }

    /// Logs a stream that was open until its deadline. The server cannot distinguish an idle subscription from a stuck download.
    /// `status` is the error with which the handler has ended it, and can name the cause.
    #[cold]
    pub(super) fn handle_stream_expiry(&self, time: Duration, status: Option<&Status>) {
        let error = status.map(Status::stream_error_text);
        let text = error.clone().unwrap_or_else(|| format!("the stream was not complete after {time:.1?}"));
        let compared = error.as_deref().unwrap_or_default();

        if let Some(Due { suppressed, surge, note }) =
            self.add(Kind::new(Outcome::StreamExpired), compared, &text)
        {
            warn!(target: TARGET, method = &*self.method, time = %format_args!("{time:.1?}"), error, suppressed, surge, "a response stream has reached its deadline{note}");
        }
    }

    /// Logs where a slow call has spent its time.
    #[cold]
    pub(super) fn handle_slow(&self, outcome: Outcome, context: &Context, elapsed: Duration) {
        let slowest = context.nested_time().slowest().filter(|(_, time)| *time > elapsed / 2);
        let nested = slowest.map(|(method, _)| MethodId::from_name(method));

        let time = match slowest {
            Some((method, time)) => {
                format!("{elapsed:.1?}, of which the handler waited {time:.1?} for {method}")
            }
            None => format!("{elapsed:.1?}"),
        };
        let error = format!("{} response after {time}", if outcome == Outcome::Ok { "a" } else { "no" });
        let Some(Due { suppressed, surge, note }) =
            self.add(Kind { nested, ..Kind::new(outcome) }, "", &error)
        else {
            return;
        };

        let method = &*self.method;
        match outcome {
            Outcome::Ok => {
                info!(target: TARGET, method, ?time, suppressed, surge, "a call succeeded, but used most of its timeout{note}");
            }
            Outcome::Failed(Code::Cancelled) => {
                warn!(target: TARGET, method, ?error, suppressed, surge, "a slow call was cancelled{note}");
            }
            _ => warn!(target: TARGET, method, ?error, suppressed, surge, "a call timed out{note}"),
        }
    }

    /// Logs a write that has succeeded `late` after its client gave up. The metrics have counted its call as timed out or cancelled.
    #[cold]
    pub(crate) fn handle_late_success(&self, late: Duration) {
        let kind = Kind { reason: Some(Reason::DeadlineExceeded), ..Kind::new(Outcome::Ok) };

        if let Some(Due { suppressed, surge, note }) =
            self.add(kind, "", "a write succeeded without its client")
        {
            info!(target: TARGET, method = &*self.method, late = %format_args!("{late:.1?}"), suppressed, surge, "a write succeeded after its client had given up{note}");
        }
    }

    /// Logs a write that the server drops, because it has run for `limit` without a client.
    #[cold]
    pub(crate) fn handle_endless_write(&self, limit: Duration) {
        let text = format!("a write was aborted after {limit:?} without its client");
        let kind =
            Kind { reason: Some(Reason::OutcomeUnknown), ..Kind::new(Outcome::Failed(Code::Cancelled)) };

        if let Some(Due { suppressed, surge, note }) = self.add(kind, "", &text) {
            error!(
                target: TARGET,
                method = &*self.method,
                ?limit,
                suppressed,
                surge,
                "a write was aborted because it had run too long without its client, and changes that it made remain; find out what the \
                 handler waits for, or raise the limit with `#[rpc(timeout)]`, or remove it with `#[rpc(no_cancel)]`{note}"
            );
        }
    }

    /// Returns the text of a status, and the result of [`ErrorKinds::add`].
    fn add_status(&self, outcome: Outcome, status: &Status) -> Option<(String, Due)> {
        let error =
            if outcome == Outcome::StreamError { status.stream_error_text() } else { status.error_text() };
        let due = self.add(Kind { reason: Some(status.reason()), ..Kind::new(outcome) }, &error, &error)?;
        Some((error, due))
    }

    /// `compared` is the part of `text` that distinguishes two errors of a kind.
    fn add(&self, kind: Kind, compared: &str, text: &str) -> Option<Due> {
        // Clients try unknown methods during each deployment, and log a call that no worker accepts.
        if is_protocol_method(&self.method) || *self.method == *OTHER_METHOD {
            return None;
        }

        let wording = Wording::of(compared);
        self.kinds.lock().add(Instant::now().into_std(), kind, wording, text)
    }
}

impl Default for MethodErrors {
    /// For the calls to unknown methods.
    fn default() -> Self {
        Self::new(MethodName::Static(OTHER_METHOD))
    }
}

/// Logs a call that a connection has rejected before it has reached a method.
#[cold]
pub(crate) fn handle_rejected_on_arrival(peer: Peer, status: &Status) {
    if status.reason() != Reason::Draining
        && let Some(suppressed) = peer.line_due("rejected arrival", status.message())
    {
        warn!(target: TARGET, %peer, error = ?status.error_text(), suppressed, "the server rejected a call on arrival");
    }
}

/// Returns whether RpcNet has added this method. Its errors are part of a protocol, such as the refusal of a node that is leaving.
pub(crate) fn is_protocol_method(method: &str) -> bool {
    is_own_method(method) || [Schema::METHOD, "RegistryFeed/follow"].contains(&method)
}

fn method_of_source(source: &str) -> &str {
    source.split_once(" on ").map_or(source, |(method, _worker)| method)
}

/// Keeps the source of a failed attempt for the current handler. Outside of a handler, the chain of calls ends, and it is logged.
#[cold]
pub(crate) fn handle_received(method: MethodId, source: &str) {
    let source = truncate_text(source, SOURCE_BYTES_MAX);

    if let Some(context) = Context::current() {
        context.response_extras().attempt_source = Some((method, source.into()));
    } else if let Some(Due { suppressed, surge, note }) =
        error_due("received error", method_of_source(source), "")
    {
        tracing::warn!(target: TARGET, began_in = ?source, suppressed, surge, "a worker returned an error{note}");
    }
}

/// Records that a call of this process has failed, after all its attempts. Without a status, its server has logged the error.
#[cold]
pub(crate) fn handle_sent_call(id: Option<MethodId>, method: &str, status: Option<&Status>) {
    if let Some(context) = Context::current() {
        let mut extras = context.response_extras();
        let received = extras.attempt_source.take_if(|(called, _)| Some(*called) == id);
        extras.nested_source =
            Some(received.map_or_else(|| format!("a call to {method}").into(), |(_, source)| source));
    }

    // The program can discard or replace the error, and no server may have seen the call.
    if let Some(status) = status {
        log_at_client("an outgoing call failed", method, status, Status::error_text);
    }
}

#[cold]
pub(super) fn handle_received_stream(method: &str, status: &Status) {
    log_at_client("a received stream failed", method, status, Status::stream_error_text);
}

#[cold]
pub(super) fn handle_received_expiry(method: &str, time: Duration, status: &Status) {
    let error = status.stream_error_text();
    if !is_protocol_method(method)
        && let Some(Due { suppressed, surge, note }) = error_due("expired stream", method, &error)
    {
        warn!(target: TARGET, method, time = %format_args!("{time:.1?}"), ?error, suppressed, surge, "a received stream has reached its deadline{note}");
    }
}

fn log_at_client(event: &'static str, method: &str, status: &Status, text: fn(&Status) -> String) {
    if is_protocol_method(method) {
        return;
    }

    let error = text(status);
    if let Some(Due { suppressed, surge, note }) =
        error_due(event, &format!("{method} {:?}", status.reason()), &error)
    {
        warn!(target: TARGET, method, code = status.code().name(), ?error, suppressed, surge, "{event}{note}");
    }
}
