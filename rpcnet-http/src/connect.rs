//! The headers and errors of the Connect protocol: <https://connectrpc.com/docs/protocol/>.

use std::time::Duration;

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::BASE64_NOPAD;
use rpcnet::{CallOptions, Code, Executed, Metadata, Reason, Status};
use serde_json::{Value, json};

/// The headers that do not become metadata. They belong to HTTP, to the browser or to this gateway.
const TRANSPORT_HEADERS: [&str; 13] = [
    "accept",
    "accept-encoding",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "cookie",
    "expect",
    "idempotency-key",
    "keep-alive",
    "traceparent",
    "transfer-encoding",
    "upgrade",
];

/// The prefixes that are reserved for further such headers.
const TRANSPORT_PREFIXES: [&str; 3] = ["connect-", "proxy-", "sec-"];

/// Returns whether the body is JSON in UTF-8.
///
/// A browser needs a CORS preflight to send this content type to another origin, so the check also prevents cross-site requests.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let content_type =
        text(headers, "content-type").unwrap_or_default().to_ascii_lowercase().replace([' ', '"'], "");
    matches!(&*content_type, "application/json" | "application/json;charset=utf-8")
}

/// Converts the headers of a request to the timeout, the trace and the metadata of its call.
pub(crate) fn call_options(headers: &HeaderMap) -> Result<CallOptions, Status> {
    if let Some(version) = text(headers, "connect-protocol-version").filter(|version| *version != "1") {
        return Err(invalid_request(format!("unsupported `Connect-Protocol-Version: {version}`; use 1")));
    }
    if let Some(encoding) =
        text(headers, "content-encoding").filter(|name| !name.eq_ignore_ascii_case("identity"))
    {
        return Err(unsupported(format!(
            "unsupported `Content-Encoding: {encoding}`; only `identity` is supported"
        )));
    }
    let mut options = CallOptions::new().metadata(metadata(headers)?);
    if let Some(timeout) = text(headers, "connect-timeout-ms") {
        let millis = timeout.parse().ok().filter(|_| timeout.len() <= 10);
        let invalid = || {
            invalid_request(format!(
                "invalid `Connect-Timeout-Ms: {timeout}`; use a number of at most 10 digits"
            ))
        };
        options = options.timeout(Duration::from_millis(millis.ok_or_else(invalid)?));
    }
    // W3C Trace Context requires that an invalid header is ignored.
    if let Some(trace) = text(headers, "traceparent").and_then(|trace| trace.parse().ok()) {
        options = options.trace(trace);
    }
    Ok(options)
}

fn metadata(headers: &HeaderMap) -> Result<Metadata, Status> {
    let mut metadata = Metadata::new();
    let is_transport = |name| {
        TRANSPORT_HEADERS.contains(&name) || TRANSPORT_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    for name in headers.keys().filter(|name| !is_transport(name.as_str())) {
        let values: Vec<_> =
            headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let inserted = metadata.insert(name.as_str(), &values.join(", ").replace('\t', " "));
        inserted.map_err(|error| {
            invalid_request(format!("cannot pass the header `{name}` to the method: {error}"))
        })?;
    }
    Ok(metadata)
}

/// Returns the value of a header. Returns an empty string if the value is not ASCII.
pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

pub(crate) fn invalid_request(message: impl Into<String>) -> Status {
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}

pub(crate) fn unsupported(message: String) -> Status {
    Status::with_code(Code::Unimplemented, Reason::Unspecified, Executed::No, message)
}

/// The response for a failed call.
#[derive(Debug)]
pub(crate) struct ConnectError {
    status: Status,
    /// The JSON of the error that the method returned.
    method_error: Option<String>,
}

impl From<Status> for ConnectError {
    fn from(status: Status) -> Self {
        Self { status, method_error: None }
    }
}

impl ConnectError {
    /// The type of the detail that contains the error of a method.
    pub(crate) const DETAIL_TYPE: &str = "rpcnet.MethodError";

    /// Converts the JSON of a method's error. As in other Connect servers, an error without a code has the code `unknown`.
    pub(crate) fn from_method_error(json: &str) -> Self {
        let error: Value = serde_json::from_str(json).unwrap_or_default();
        let message = error.as_str().or_else(|| error["message"].as_str()).unwrap_or(json);
        Self {
            status: Status::new(Reason::Unspecified, Executed::Yes, message),
            method_error: Some(json.to_owned()),
        }
    }

    pub(crate) fn to_json(&self) -> String {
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
}

impl IntoResponse for ConnectError {
    fn into_response(self) -> Response {
        let executed = match self.status.executed() {
            Executed::No => "no",
            Executed::Unknown => "unknown",
            Executed::Yes => "yes",
        };
        let headers = [("content-type", "application/json"), ("rpcnet-executed", executed)];
        let seconds = self.status.retry_after().map(|delay| delay.as_millis().div_ceil(1000));
        let retry_after = seconds.map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);
        (http_status(self.status.code()), headers, retry_after, self.to_json()).into_response()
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
