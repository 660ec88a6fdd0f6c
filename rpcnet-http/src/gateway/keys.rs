//! Reads the headers `Idempotency-Key` and `Rpcnet-Retry-Age-Ms`.

use std::time::Duration;

use axum::http::HeaderMap;
use rpcnet::{CallOptions, Executed, Idempotency, Identity, Reason, Request, Status, workspace::HttpKey};
use tokio::time::Instant;
use uuid::{Uuid, Version};

use super::headers::{self, invalid_metadata, invalid_request};

const RETRY_AGE: &str = "rpcnet-retry-age-ms";

fn key(headers: &HeaderMap) -> Option<&str> {
    headers::text(headers, "idempotency-key")
}

/// Marks the call as a retry if the headers do. The age in the header is that at the arrival of the request, so the wait for its turn
/// and a slow upload add to it.
pub(super) fn mark_retry(
    options: CallOptions,
    headers: &HeaderMap,
    arrived_at: Option<Instant>,
) -> Result<CallOptions, Status> {
    let Some(age) = headers::text(headers, RETRY_AGE) else {
        return Ok(options);
    };
    let Ok(millis) = age.parse() else {
        return Err(invalid_request(format!(
            "invalid `Rpcnet-Retry-Age-Ms: {age}`; send the whole milliseconds since the first attempt"
        )));
    };

    let arrived_at = arrived_at.unwrap_or_else(Instant::now);
    let Some(first_sent_at) = arrived_at.checked_sub(Duration::from_millis(millis)) else {
        let message = format!(
            "`Rpcnet-Retry-Age-Ms: {age}` is older than the clock of this host; retry on another node, or check the data that \
             the method changes"
        );
        return Err(Status::new(Reason::DedupWindowExceeded, Executed::Unknown, message));
    };
    Ok(options.first_sent_at(first_sent_at.into_std()))
}

pub(crate) fn remove_retry_mark(headers: &mut HeaderMap) {
    headers.remove(RETRY_AGE);
}

pub(super) fn is_retry(request: &Request) -> bool {
    request.options.get_first_sent_at().is_some()
}

/// Returns the error for a marked retry of a method that must not run twice, and has no records.
pub(super) fn unsafe_retry_error(name: &str) -> Status {
    let message = format!(
        "an earlier attempt of this call may have run, and {name} is not known to be keyed or idempotent; it was not run \
         again: check the data that the method changes before you send a new request"
    );
    Status::new(Reason::OutcomeUnknown, Executed::Unknown, message)
}

/// Sets the request id, if the method of the request has one.
///
/// The id includes `key_owner`. The handler of a forwarded call sees only the node, and could not separate the keys of its callers.
pub(super) fn add_request_id(
    request: &mut Request,
    headers: &HeaderMap,
    key_owner: Option<&Identity>,
) -> Result<(), Status> {
    let name = &request.name;
    request.request_id = match (request.idempotency, key(headers)) {
        (Idempotency::Keyed, Some(key)) => Some(request_id(key, key_owner)?),
        (Idempotency::Keyed, None) => {
            return Err(invalid_request(format!(
                "{name} requires the header `Idempotency-Key`; send a new UUID with each request, and the same one with its retries"
            )));
        }
        (Idempotency::AtMostOnce, _) if is_retry(request) => return Err(unsafe_retry_error(name)),
        _ => None,
    };
    Ok(())
}

/// A status needs no arguments, and anonymous clients share their keys. With `order-17`, each one could read the results of the others.
pub(super) fn check_unguessable(status: &Request, key_owner: Option<&Identity>) -> Result<(), Status> {
    let version = status.request_id.and_then(|id| id.get_version());
    if key_owner.is_some() || matches!(version, Some(Version::Random | Version::SortRand)) {
        return Ok(());
    }

    Err(invalid_request(
        "without credentials, a status needs an `Idempotency-Key` that others cannot guess; start each request with a random UUID \
         (version 4 or 7)",
    ))
}

/// Adds the key itself to a call of a durable method, so that an operator can find the request by it.
pub(super) fn add_key(request: &mut Request, headers: &HeaderMap) -> Result<(), Status> {
    let Some(key) = key(headers) else { return Ok(()) };

    let options = HttpKey::new(key).add_to(std::mem::take(&mut request.options));
    request.options = options.map_err(|error| invalid_metadata(&request.name, &error))?;
    Ok(())
}

fn request_id(key: &str, owner: Option<&Identity>) -> Result<Uuid, Status> {
    let key = HttpKey::new(key);

    // Different requests would get the same response.
    if key.is_placeholder() {
        return Err(invalid_request(
            "the `Idempotency-Key` is empty, a placeholder or not ASCII; send a new UUID with each request",
        ));
    }
    Ok(key.request_id(owner))
}
