//! The two further ways to call a durable method, and the messages of `status`.
//!
//! On the wire they are the methods `Orders/place/start` and `Orders/place/status`. An earlier release would ignore a flag, and run the call.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Response;
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    codec::Codec,
};

/// The purpose of a call that does not wait for the result of its durable method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Stores the request. It has the arguments of the method, and the response `null`.
    Start,
    /// Returns a [`StatusReply`], and starts nothing.
    Status,
}

impl Verb {
    /// Both verbs.
    pub const ALL: [Self; 2] = [Self::Start, Self::Status];

    /// Returns the last part of its path.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Status => "status",
        }
    }

    /// Returns its full name for a method such as `Orders/place`.
    pub fn path(self, method: &str) -> String {
        format!("{method}/{}", self.as_str())
    }

    /// Adds the likely causes to the error of a server that lacks this verb. Returns each other error unchanged.
    pub fn explain(self, status: Status) -> Status {
        if status.reason() != Reason::UnknownMethod {
            return status;
        }

        let message = format!(
            "`{}` needs a worker with RpcNet 0.3 or later whose method has `#[rpc(durable)]`: {}",
            self.as_str(),
            status.message()
        );
        status.with_message(message)
    }
}

/// The argument of [`Verb::Status`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StatusQuery {
    /// The time for which the server waits for the result of an open request.
    wait_ms: u64,
}

impl StatusQuery {
    pub(super) fn encode(wait: Duration) -> Bytes {
        let wait_ms = wait.as_millis().try_into().unwrap_or(u64::MAX);
        Codec::Json.encode(&Self { wait_ms }).expect("a number has a form in JSON")
    }

    /// Returns the time to wait.
    pub(crate) fn decode(message: &[u8]) -> Result<Duration, Status> {
        let query: Self = Codec::Json.decode(message).map_err(|error| {
            let message =
                format!("cannot decode the arguments of `status`: {error}; it takes only `wait_ms`");
            Status::new(Reason::UndecodableArguments, Executed::No, message)
        })?;
        Ok(Duration::from_millis(query.wait_ms))
    }
}

/// The response of [`Verb::Status`]. An error of the method is inside it, because the query has succeeded.
#[derive(Debug)]
pub enum StatusReply {
    /// The caller has no stored request with this id.
    Unknown,
    /// The request is open, at this step.
    Open(Option<String>),
    /// An operator has cancelled the request.
    Cancelled,
    /// The request has ended with this response, which is in JSON.
    Finished(Response),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message<'a> {
    Unknown,
    Open { step: Option<String> },
    Cancelled,
    Ok(#[serde(borrow)] &'a RawValue),
    TypedError(#[serde(borrow)] &'a RawValue),
    AppError(#[serde(borrow)] &'a RawValue),
}

impl StatusReply {
    /// Returns `None` if the response of the request is not in JSON.
    pub(crate) fn encode(&self) -> Option<Response> {
        let message = match self {
            Self::Unknown => Message::Unknown,
            Self::Open(step) => Message::Open { step: step.clone() },
            Self::Cancelled => Message::Cancelled,
            Self::Finished(response) => {
                let json = serde_json::from_slice(response.payload.strip_prefix(Codec::JSON_PREFIX)?).ok()?;
                match response.kind {
                    ResponseKind::Ok => Message::Ok(json),
                    ResponseKind::TypedError => Message::TypedError(json),
                    ResponseKind::AppError => Message::AppError(json),
                }
            }
        };

        let mut payload = Codec::JSON_PREFIX.to_vec();
        serde_json::to_writer(&mut payload, &message).ok()?;
        Some(Response::new(ResponseKind::Ok, payload))
    }

    /// Decodes the payload of a successful response.
    ///
    /// # Errors
    ///
    /// Returns an error if it is not the response of `status`.
    pub fn decode(payload: &[u8]) -> Result<Self, Status> {
        let json = payload.strip_prefix(Codec::JSON_PREFIX).unwrap_or_default();
        let message = serde_json::from_slice(json).map_err(|error| {
            Status::new(
                Reason::UndecodableResponse,
                Executed::Yes,
                format!("invalid response of `status`: {error}"),
            )
        })?;

        let (kind, json) = match message {
            Message::Unknown => return Ok(Self::Unknown),
            Message::Open { step } => return Ok(Self::Open(step)),
            Message::Cancelled => return Ok(Self::Cancelled),
            Message::Ok(json) => (ResponseKind::Ok, json),
            Message::TypedError(json) => (ResponseKind::TypedError, json),
            Message::AppError(json) => (ResponseKind::AppError, json),
        };
        Ok(Self::Finished(Response::new(kind, [Codec::JSON_PREFIX, json.get().as_bytes()].concat())))
    }
}
