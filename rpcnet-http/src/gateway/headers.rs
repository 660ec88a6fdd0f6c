//! Converts the headers of a request to the options of its call.

use std::{borrow::Cow, time::Duration};

use axum::http::{HeaderMap, header::AsHeaderName};
use rpcnet::{
    CallOptions, Code, Executed, InvalidMetadata, Metadata, Reason, Status, TraceContext,
    workspace::{ResumeMark, TRACE_STATE, TraceParent, parse_trace_state},
};

/// The headers that do not become metadata. They belong to HTTP, to the browser or to this gateway.
const TRANSPORT_HEADERS: [&str; 14] = [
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
    TRACE_STATE,
    "transfer-encoding",
    "upgrade",
];

/// The prefixes that are reserved for further such headers. The mark of a resumed stream is metadata nevertheless.
const TRANSPORT_PREFIXES: [&str; 4] = ["connect-", "proxy-", "rpcnet-", "sec-"];

/// Returns whether the body is JSON in UTF-8.
///
/// A browser needs a CORS preflight to send this content type to another origin, so the check also prevents cross-site requests.
pub(super) fn is_json(headers: &HeaderMap) -> bool {
    let is_accepted = |name: &str| matches!(name, "application/json" | "application/json;charset=utf-8");
    let content_type = text(headers, "content-type").unwrap_or_default();

    is_accepted(content_type) || is_accepted(&content_type.to_ascii_lowercase().replace([' ', '"'], ""))
}

/// Converts the headers of a request to the timeout, the trace and the metadata of its call.
pub(super) fn call_options(headers: &HeaderMap) -> Result<CallOptions, Status> {
    let metadata = metadata(headers)?;
    let mark = ResumeMark::of(&metadata);

    let mut options = CallOptions::new().metadata(metadata);
    if let Some(mark) = mark {
        options = options.resume_mark(mark);
    }
    if let Some(timeout) = timeout(headers)? {
        options = options.timeout(timeout);
    }
    if let Some(context) = trace(headers) {
        let state = parse_trace_state(&joined_values(headers, TRACE_STATE));
        options = options.parent(TraceParent { context, state });
    }
    Ok(options)
}

/// Returns the `traceparent`. W3C Trace Context requires that an invalid one is ignored, and two headers are not one valid value.
fn trace(headers: &HeaderMap) -> Option<TraceContext> {
    let mut values = headers.get_all("traceparent").iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().ok()?.parse().ok(),
        _ => None,
    }
}

fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = text(headers, "rpcnet-timeout-ms") else { return Ok(None) };

    match value.parse() {
        Ok(millis) if value.len() <= 10 => Ok(Some(Duration::from_millis(millis))),
        _ => Err(invalid_request(format!(
            "invalid `Rpcnet-Timeout-Ms: {value}`; use a number of at most 10 digits"
        ))),
    }
}

fn metadata(headers: &HeaderMap) -> Result<Metadata, Status> {
    let mut metadata = Metadata::new();
    let is_transport = |name| {
        TRANSPORT_HEADERS.contains(&name)
            || TRANSPORT_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && name != ResumeMark::NAME
    };
    for name in headers.keys().filter(|name| !is_transport(name.as_str())) {
        let value = joined_values(headers, name);
        let value = if value.contains('\t') { value.replace('\t', " ").into() } else { value };
        let inserted = metadata.insert(name.as_str(), &value);
        inserted.map_err(|error| {
            invalid_request(format!("cannot pass the header `{name}` to the method: {error}"))
        })?;
    }
    Ok(metadata)
}

/// Returns the values of all headers with this name as one list.
fn joined_values(headers: &HeaderMap, name: impl AsHeaderName) -> Cow<'_, str> {
    let values = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    values.reduce(|list, value| (list.into_owned() + ", " + &value).into()).unwrap_or_default()
}

/// Returns the value of a header. Returns an empty string if the value is not ASCII.
pub(super) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    // Most of the names are absent, and a scan of a few headers is faster than `get`, which validates and hashes the name.
    let (_, value) = headers.iter().find(|(key, _)| key.as_str().eq_ignore_ascii_case(name))?;
    Some(value.to_str().unwrap_or_default())
}

pub(super) fn invalid_request(message: impl Into<String>) -> Status {
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}

pub(super) fn invalid_metadata(method: &str, error: &InvalidMetadata) -> Status {
    invalid_request(format!("{method}: cannot pass the headers to the method: {error}"))
}

pub(super) fn unsupported(message: String) -> Status {
    Status::with_code(Code::Unimplemented, Reason::Unspecified, Executed::No, message)
}
