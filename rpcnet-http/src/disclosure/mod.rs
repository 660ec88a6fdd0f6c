//! Decides which error texts an HTTP client gets.
//!
//! The texts of the port itself depend only on the request, and are public. Those of a server, a method or the cluster can contain
//! secrets, addresses and the data of other clients. Each of them passes a [`Recipient`], which replaces it by a trace id. `hidden_errors` writes
//! the line with that id, and `typed` finds an `AppError` inside a typed error.

mod typed;

use std::sync::Arc;

use rpcnet::{
    Code, Executed, Identity, MethodName, Reason, Request, Response, ResponseKind, Status, TraceContext,
    schema::{ServiceSchema, Type},
    workspace::{Sentence, Verb},
};
use rpcnet_cluster::{FailedAttempts, status::STATUS_METHOD};

use crate::{access::Caller, encoding::Encoding, failure::Failure, hidden_errors::TraceId, process::Process};

const INTERNAL_ERROR: &str = "internal error";

/// The right of a client to read the texts of errors. The access rules are checked only after an error.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    is_developer: bool,
    is_monitor: bool,
    identity: Option<Identity>,
}

impl Reader {
    pub(crate) fn new(process: &Process, caller: &Caller) -> Self {
        Self {
            // An application that mounts the paths can listen anywhere, so the port cannot know that it is in development.
            is_developer: caller.is_unverified && !caller.is_mounted && !process.is_deployed(),
            // The right of each local program does not count, because the clients of a local proxy have it too.
            is_monitor: !caller.is_unverified && caller.may_monitor(),
            identity: caller.identity.clone(),
        }
    }

    pub(crate) fn may_read_texts(&self, process: &Process) -> bool {
        let has_rule = || {
            let server = process.server.get().zip(self.identity.as_ref());
            server.is_some_and(|(server, identity)| server.shows_error_texts_to(STATUS_METHOD, identity))
        };
        self.is_developer || self.is_monitor || has_rule()
    }
}

/// The client of one call. Converts the errors of that call to the failures that this client may read.
#[derive(Debug)]
pub(crate) struct Recipient {
    process: Arc<Process>,
    reader: Reader,
    method: MethodName,
    verb: Option<Verb>,
    trace: Option<TraceContext>,
}

impl Recipient {
    pub(crate) fn new(
        process: &Arc<Process>,
        caller: &Caller,
        request: &Request,
        verb: Option<Verb>,
    ) -> Self {
        Self {
            process: Arc::clone(process),
            reader: Reader::new(process, caller),
            method: request.name.clone(),
            verb,
            trace: request.options.current_trace(),
        }
    }

    /// Converts the status of a call.
    pub(crate) fn call_failure(&self, status: Status) -> Failure {
        let failure = if self.may_read_texts() {
            status.into()
        } else if let Some(text) = self.describe_input(&status) {
            let message = format!("{}: {text}", self.method);
            replace_message(status, message)
        } else {
            self.hide(status, Status::error_text)
        };

        // The explanation is a fixed text, so each client gets it.
        match self.verb {
            Some(verb) => failure.explain(verb),
            None => failure,
        }
    }

    /// Converts the status that ends a stream. A handler chooses its reason and its text, or passes on those of a nested call.
    pub(crate) fn stream_failure(&self, status: Status) -> Failure {
        if self.may_read_texts() { status.into() } else { self.hide(status, Status::stream_error_text) }
    }

    /// Converts the `Err` of a method, whose error has the type `error_type` of `service`.
    pub(crate) fn method_failure(
        &self,
        response: &Response,
        error_type: Option<(&ServiceSchema, &Type)>,
        encoding: Encoding,
    ) -> Failure {
        let (json, details) = match encoding.error_json(&response.payload) {
            Ok(error) => error,
            Err(status) => return self.call_failure(status),
        };
        if self.may_read_texts() {
            return Failure::from_method_error(response.kind, json, details);
        }

        if response.kind != ResponseKind::TypedError {
            let (message, id) = self.internal_error(response);
            let json = serde_json::json!(message).to_string();
            return Failure::from_method_error(response.kind, json, details).with_trace_id(id);
        }

        let found = typed::find_app_errors(&json);
        if found.is_empty()
            || error_type.is_some_and(|(service, error)| typed::has_only_own_causes(service, error))
        {
            return Failure::from_method_error(response.kind, json, details);
        }

        let (message, id) = self.internal_error(&typed::as_response(&json[found[0].clone()]));
        let json = typed::replace_app_errors(&json, &found, &message);
        Failure::from_method_error(response.kind, json, details).with_trace_id(id)
    }

    fn may_read_texts(&self) -> bool {
        self.reader.may_read_texts(&self.process)
    }

    /// Returns the text of a status if it describes the arguments or the key that this client has sent.
    ///
    /// The reasons for credentials and quotas are not listed. A layer writes their texts, often from the error of a provider or a database,
    /// and behind a gateway they describe the gateway.
    fn describe_input<'s>(&self, status: &'s Status) -> Option<&'s str> {
        let is_about_input = matches!(
            status.reason(),
            Reason::UndecodableArguments | Reason::MessageTooLarge | Reason::RequestIdReused
        );
        if !is_about_input || status.executed_in_call() != Executed::No {
            return None;
        }

        // The message of a forwarded call lists all its attempts, with their workers.
        let attempts = FailedAttempts::from_status(status).into_iter().flat_map(FailedAttempts::iter);
        let attempt =
            attempts.map(|attempt| &attempt.status).rfind(|other| other.reason() == status.reason());
        Sentence::own_rejection(attempt.unwrap_or(status), &self.method)
    }

    fn hide(&self, status: Status, logged_text: fn(&Status) -> String) -> Failure {
        // Each deployment causes these, and the client only has to retry.
        if status.reason() == Reason::Draining {
            return replace_message(
                status,
                "the server is starting or shutting down; retry later".to_owned(),
            );
        }

        let id = self.log(Some(status.reason()), &logged_text(&status));
        let message = format!("{} (trace id {id})", summary(&status));
        replace_message(status, message).with_trace_id(id)
    }

    /// Logs an `AppError`, and returns its replacement.
    fn internal_error(&self, error: &Response) -> (String, TraceId) {
        let id = self.log(None, &error.error_text(None));
        (format!("{INTERNAL_ERROR} (trace id {id})"), id)
    }

    fn log(&self, reason: Option<Reason>, error: &str) -> TraceId {
        self.process.hidden_errors.log(&self.method, reason, error, self.trace, self.reader.identity.as_ref())
    }
}

/// Returns the text that replaces that of a status. It keeps the advice without which a client would run its request twice.
fn summary(status: &Status) -> String {
    let text = match (status.reason(), status.code()) {
        (Reason::StepIncomplete, Code::FailedPrecondition) => {
            "the request has no result, and a retry alone does not repair it; do not send a new `Idempotency-Key`"
        }
        (Reason::StepIncomplete, _) | (Reason::OutcomeUnknown, Code::Unavailable) => {
            "the request has no result yet; retry with the same `Idempotency-Key`, never with a new one"
        }
        (Reason::OutcomeUnknown | Reason::DedupWindowExceeded, _) => {
            "the request may have run; check its outcome before you send a new one"
        }
        (Reason::AlreadyCompleted, _) => "the request has run, but its response is no longer stored",
        (_, Code::Unknown | Code::Internal) => INTERNAL_ERROR,
        (_, code) => return code.to_string(),
    };
    text.to_owned()
}

/// Keeps the sentence about an earlier attempt, which decides `executed` in the response.
fn replace_message(status: Status, mut message: String) -> Failure {
    let sentence = Sentence::EarlierAttempt;
    if sentence.is_in(&status) && !sentence.is_in_text(&message) {
        message = format!("{message}; {sentence}, so do not send a new id");
    }
    status.with_message(message).into()
}
