//! Reads the body of a `status`, limits its wait, and writes its response.

use std::time::Duration;

use rpcnet::{
    Response, ResponseKind, Status,
    workspace::{StatusReply, plain_json},
};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::headers::invalid_request;
use crate::{
    access::Caller, disclosure::Recipient, encoding::Encoding, failure::Failure, limits::HttpLimits,
};

/// The time that the response gets before the timeout in the headers. A worker cannot keep it, because it does not see a short timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(250);

/// Returns the time for which a client wants to wait. `message` is its body behind the prefix of plain JSON.
pub(super) fn read_wait(message: &[u8], timeout: Option<Duration>) -> Result<Duration, Status> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Query {
        wait_ms: Option<Millis>,
    }

    /// As in all plain JSON, an integer can be `5.0` or a decimal string.
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Millis {
        Number(f64),
        Text(String),
    }

    let query = serde_json::from_slice::<Query>(&message[plain_json::PREFIX.len()..]).ok();
    let millis = query.and_then(|query| match query.wait_ms {
        None => Some(0),
        Some(Millis::Number(number)) => number.to_string().parse::<u32>().ok(),
        Some(Millis::Text(text)) => text.parse().ok(),
    });
    let Some(millis) = millis else {
        return Err(invalid_request(format!(
            "invalid body of `status`: send none, or only `wait_ms` with 0 to {} milliseconds",
            u32::MAX
        )));
    };

    let wait = Duration::from_millis(millis.into());
    Ok(timeout.map_or(wait, |timeout| wait.min(timeout.saturating_sub(TIMEOUT_MARGIN))))
}

/// The room for waiting statuses. Each one keeps its connection for minutes, so they get only half of `connections_max`.
#[derive(Debug)]
pub(super) struct Waiters(Semaphore);

impl Waiters {
    pub(super) fn new(limits: &HttpLimits) -> Self {
        Self(Semaphore::new(limits.connections_max / 2))
    }

    /// Returns the time for which the status may wait, which is zero if there is no room.
    pub(super) fn admit(&self, caller: &Caller, wait: Duration) -> (Duration, Option<SemaphorePermit<'_>>) {
        // An application that mounts the paths has its own connections.
        if wait.is_zero() || caller.is_mounted {
            return (wait, None);
        }

        match self.0.try_acquire() {
            Ok(permit) => (wait, Some(permit)),
            Err(_) => (Duration::ZERO, None),
        }
    }
}

/// Returns the body for the reply of a server. It has results and errors as text, because a `Value` would round integers of more than 64 bits.
pub(super) fn to_json(
    payload: &[u8],
    encoding: Encoding,
    recipient: &Recipient,
    method_failure: impl FnOnce(&Response) -> Failure,
) -> Result<String, Failure> {
    let failure = |status| recipient.call_failure(status);

    Ok(match StatusReply::decode(payload).map_err(failure)? {
        StatusReply::Unknown => r#"{"state":"unknown"}"#.to_owned(),
        StatusReply::Open(step) => format!(r#"{{"state":"open","step":{}}}"#, json!(step)),
        StatusReply::Cancelled => r#"{"state":"cancelled"}"#.to_owned(),
        StatusReply::Finished(response) if response.kind == ResponseKind::Ok => {
            let result = encoding.json_text(&response.payload).map_err(failure)?;
            format!(r#"{{"state":"succeeded","result":{result}}}"#)
        }
        StatusReply::Finished(response) => {
            format!(r#"{{"state":"failed","error":{}}}"#, method_failure(&response).to_json())
        }
    })
}
