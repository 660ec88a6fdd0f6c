//! The response for a failed call.

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::BASE64_NOPAD;
use rpcnet::{Code, Executed, Reason, ResponseKind, Status};
use serde_json::{Value, json};

use crate::dialect::Dialect;

/// The response for a failed call.
#[derive(Debug)]
pub(crate) struct Failure {
    status: Status,
    /// The JSON of the error that the method returned.
    method_error: Option<String>,
    /// The status of the response, if it does not follow from `status`.
    http_status: Option<StatusCode>,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, method_error: None, http_status: None }
    }
}

impl Failure {
    /// The type of the detail that contains the error of a method.
    pub(crate) const DETAIL_TYPE: &str = "rpcnet.MethodError";

    pub(crate) fn unsupported_content_type() -> Self {
        let message = "unsupported content type; send `Content-Type: application/json`";
        let status = Status::new(Reason::UndecodableArguments, Executed::No, message);
        Self { http_status: Some(StatusCode::UNSUPPORTED_MEDIA_TYPE), ..status.into() }
    }

    /// Converts the JSON of a method's error. As in other Connect servers, an error without a code has the code `unknown`.
    pub(crate) fn from_method_error(_: ResponseKind, message: &[u8], dialect: Dialect) -> Self {
        let json = &*match dialect.json_text(message) {
            Ok(json) => json,
            Err(status) => return status.into(),
        };
        let error: Value = serde_json::from_str(json).unwrap_or_default();
        let message = error.as_str().or_else(|| error["message"].as_str()).unwrap_or(json);
        Self {
            status: Status::new(Reason::Unspecified, Executed::Yes, message),
            method_error: Some(json.to_owned()),
            http_status: None,
        }
    }

    pub(crate) fn to_json(&self, _: Dialect) -> String {
        let code = match self.status.code() {
            Code::Cancelled => "canceled".to_owned(),
            code => code.name().to_ascii_lowercase(),
        };
        // The error is inserted as text, because a `Value` would round integers of more than 64 bits.
        let details = self.method_error.as_ref().map(|error| {
            let (name, value) = (Self::DETAIL_TYPE, BASE64_NOPAD.encode(error.as_bytes()));
            format!(r#","details":[{{"type":"{name}","value":"{value}","debug":{error}}}]"#)
        });
        format!(
            r#"{{"code":"{code}","message":{}{}}}"#,
            json!(self.status.message()),
            details.unwrap_or_default()
        )
    }

    pub(crate) fn into_response(self, dialect: Dialect) -> Response {
        if let Some(status) = self.http_status {
            return (status, [("accept-post", "application/json")], format!("{}\n", self.status.message()))
                .into_response();
        }

        let executed = match self.status.executed() {
            Executed::No => "no",
            Executed::Unknown => "unknown",
            Executed::Yes => "yes",
        };
        let headers = [("content-type", "application/json"), ("rpcnet-executed", executed)];
        let seconds = self.status.retry_after().map(|delay| delay.as_millis().div_ceil(1000));
        let retry_after = seconds.map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);
        (http_status(self.status.code()), headers, retry_after, self.to_json(dialect)).into_response()
    }
}

fn http_status(code: Code) -> StatusCode {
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
