//! The response for a failed call: its status, its headers and its JSON.

use axum::{
    Extension,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use rpcnet::{
    Code, Executed, Reason, ResponseKind, Status,
    workspace::{Verb, plain_json::ErrorDetails},
};
use rpcnet_cluster::reason;
use serde::Deserialize;
use serde_json::json;

use crate::{hidden_errors::TraceId, rejections::NotRejected};

/// The maximum length of a message that is copied from a typed error. The body also has the whole error.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

/// A failed call. Its client gets all of it, so only a status of the port itself may skip `disclosure`.
#[derive(Debug)]
pub(crate) struct Failure {
    status: Status,
    /// The kind and the JSON of the error that the method returned.
    method_error: Option<(ResponseKind, String)>,
    /// The HTTP status, if it does not follow from `status`.
    http_status: Option<StatusCode>,
    /// Finds the text that the client does not get in the log.
    trace_id: Option<TraceId>,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, method_error: None, http_status: None, trace_id: None }
    }
}

impl Failure {
    pub(crate) fn with_http_status(self, status: StatusCode) -> Self {
        Self { http_status: Some(status), ..self }
    }

    pub(crate) fn with_trace_id(self, id: TraceId) -> Self {
        Self { trace_id: Some(id), ..self }
    }

    /// Adds the likely causes if the worker lacks this verb.
    pub(crate) fn explain(self, verb: Verb) -> Self {
        Self { status: verb.explain(self.status), ..self }
    }

    /// Includes the earlier attempts of a keyed call, which its headers or its server report. A method's own error already does.
    pub(crate) fn of_request(mut self, headers: &axum::http::HeaderMap) -> Self {
        let is_keyed_retry =
            ["idempotency-key", "rpcnet-retry-age-ms"].iter().all(|name| headers.contains_key(*name));
        let may_have_run = is_keyed_retry || rpcnet::workspace::Sentence::EarlierAttempt.is_in(&self.status);
        if may_have_run && self.method_error.is_none() {
            self.status = self.status.after_possible_run();
        }
        self
    }

    pub(crate) fn unsupported_content_type() -> Self {
        let message = "unsupported content type; send `Content-Type: application/json`";
        let status = Status::new(Reason::UndecodableArguments, Executed::No, message);
        Self::from(status).with_http_status(StatusCode::UNSUPPORTED_MEDIA_TYPE)
    }

    /// Converts the `Err` of a method.
    pub(crate) fn from_method_error(kind: ResponseKind, json: String, details: ErrorDetails) -> Self {
        let own_message = own_message(&json);
        let start = &json[..json.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let message = own_message.as_deref().unwrap_or(start);

        let chosen = details.http_status.filter(|status| (400..600).contains(status));
        let default = if kind == ResponseKind::AppError { 500 } else { 422 };
        Self {
            status: Status::new(Reason::Unspecified, details.executed, message),
            http_status: StatusCode::from_u16(chosen.unwrap_or(default)).ok(),
            method_error: Some((kind, json)),
            trace_id: None,
        }
    }

    /// The error of a method is inserted as text, because a `Value` would round integers of more than 64 bits.
    pub(crate) fn to_json(&self) -> String {
        let code = self.status.code().name().to_ascii_lowercase();
        let (reason, executed) = (self.reason_name(), self.executed_name());
        let message = json!(self.status.message());
        let trace_id = self.trace_id.map(|id| format!(r#","trace_id":"{id}""#)).unwrap_or_default();

        let error = match &self.method_error {
            Some((ResponseKind::TypedError, error)) => format!(r#","error":{error}"#),
            _ => String::new(),
        };
        format!(
            r#"{{"code":"{code}","reason":"{reason}","executed":"{executed}","message":{message}{trace_id}{error}}}"#
        )
    }

    fn reason_name(&self) -> String {
        match self.status.reason() {
            _ if self.method_error.is_some() => "MethodError".to_owned(),
            reason::NO_WORKERS => "NoWorkers".to_owned(),
            reason::QUORUM_LOST => "QuorumLost".to_owned(),
            Reason::Other(number) => format!("Other{number}"),
            reason => format!("{reason:?}"),
        }
    }

    fn executed_name(&self) -> &'static str {
        match self.status.executed() {
            Executed::No => "no",
            Executed::Unknown => "unknown",
            Executed::Yes => "yes",
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = self.http_status.unwrap_or_else(|| status_code(&self.status));

        let is_unsupported_type = self.http_status == Some(StatusCode::UNSUPPORTED_MEDIA_TYPE)
            && self.status.reason() == Reason::UndecodableArguments;
        let accept_post = is_unsupported_type.then_some([("accept-post", "application/json")]);

        let headers = [("content-type", "application/json"), ("rpcnet-executed", self.executed_name())];
        let seconds = self.status.retry_after().map(|delay| delay.as_millis().div_ceil(1000));
        let retry_after = seconds.map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);

        let may_have_run = self.method_error.is_some() || self.status.executed_in_call() != Executed::No;
        let not_rejected = may_have_run.then_some(Extension(NotRejected));
        (status, headers, accept_post, retry_after, not_rejected, self.to_json()).into_response()
    }
}

/// Returns the HTTP status that a failed call has under `/api`, for your own handlers.
///
/// A call that may have run does not get the status of a rejected one. The rejected retry of a keyed call does, so check
/// [`Status::executed`] for its earlier attempts. Do not send the message of `status` to your clients: it names workers and their addresses.
// HTTP clients retry after 429, 502, 503 and 504, and take any other 4xx for their own
// mistake, with which the call has not run.
pub fn status_code(status: &Status) -> StatusCode {
    match (status.reason(), status.executed_in_call()) {
        (Reason::PermissionDenied, Executed::No) => StatusCode::FORBIDDEN,
        (Reason::UnknownMethod, Executed::No) => StatusCode::NOT_FOUND,
        (Reason::MessageTooLarge, Executed::No) => StatusCode::PAYLOAD_TOO_LARGE,
        (reason::QUORUM_LOST, Executed::No) => StatusCode::SERVICE_UNAVAILABLE,
        (Reason::RequestIdReused, _) => StatusCode::UNPROCESSABLE_ENTITY,
        (Reason::ConnectionLost, Executed::Unknown) => StatusCode::BAD_GATEWAY,
        (
            Reason::MessageTooLarge
            | Reason::DedupWindowExceeded
            | Reason::AlreadyCompleted
            | Reason::Unencodable,
            _,
        ) => StatusCode::INTERNAL_SERVER_ERROR,
        (_, Executed::No) => status_of_code(status.code()),
        (_, executed) => match status_of_code(status.code()) {
            StatusCode::TOO_MANY_REQUESTS if executed == Executed::Unknown => StatusCode::SERVICE_UNAVAILABLE,
            client_error if client_error.is_client_error() => StatusCode::INTERNAL_SERVER_ERROR,
            server_error => server_error,
        },
    }
}

fn status_of_code(code: Code) -> StatusCode {
    let number = match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        _ => 500,
    };
    StatusCode::from_u16(number).expect("all numbers have three digits")
}

/// Returns the error of a method if it is a string, or else its member `message`.
///
/// The other members are skipped without recursion, because they can contain JSON of any depth from the client.
fn own_message(json: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct WithMessage {
        message: String,
    }

    if json.trim_start().starts_with('{') {
        serde_json::from_str(json).map(|WithMessage { message }| message).ok()
    } else {
        serde_json::from_str(json).ok()
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::Executed::{No, Unknown, Yes};

    use super::*;

    #[test]
    fn a_call_that_may_have_run_never_has_the_status_of_a_rejected_one() {
        let table = [
            (Reason::UndecodableArguments, No, 400),
            (Reason::UnknownMethod, No, 404),
            (Reason::MessageTooLarge, No, 413),
            (Reason::RequestIdReused, No, 422),
            (Reason::Overloaded, No, 429),
            (Reason::MessageTooLarge, Yes, 500),
            (Reason::Unencodable, Yes, 500),
            (Reason::AlreadyCompleted, Yes, 500),
            (Reason::DedupWindowExceeded, Unknown, 500),
            (Reason::OutcomeUnknown, Unknown, 500),
            (Reason::UndecodableArguments, Unknown, 500),
            (Reason::ConnectionLost, Unknown, 502),
            (Reason::Overloaded, Unknown, 503),
            (Reason::Draining, No, 503),
            (Reason::DeadlineExceeded, Unknown, 504),
        ];
        for (reason, executed, expected) in table {
            assert_eq!(status_code(&Status::new(reason, executed, "")), expected, "{reason:?}, {executed:?}");
        }
    }
}
