//! The two forms of calls with JSON. They differ in the encoding of values, and in their errors.

use std::{borrow::Cow, convert::Infallible};

use axum::{extract::FromRequestParts, http::request::Parts};
use bytes::Bytes;
use rpcnet::{Codec, Executed, Reason, Status};

/// The form of a request and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// `/Service/method`: the values of [`Codec::Json`], and errors as in the Connect protocol.
    Connect,
    /// `/api/Service/method`: plain JSON.
    Plain,
}

impl Dialect {
    /// `path` is without the prefix under which the routes are mounted. `/api/method` belongs to a service with the name `api`.
    pub(crate) fn of(path: &str) -> Self {
        match path.strip_prefix("/api/") {
            Some(rest) if rest.contains(['/', '.']) => Self::Plain,
            _ => Self::Connect,
        }
    }

    /// Returns the first bytes of the arguments, which select their encoding.
    pub(crate) fn message_prefix(self) -> &'static [u8] {
        Codec::JSON_PREFIX
    }

    /// Returns the JSON of a response or an item.
    pub(crate) fn json_text(self, message: &[u8]) -> Result<Cow<'_, str>, Status> {
        let json = message.strip_prefix(Codec::JSON_PREFIX).and_then(|json| str::from_utf8(json).ok());
        json.map(Cow::Borrowed).ok_or_else(|| {
            let message = "the response is not JSON; call untyped methods with an RpcNet client";
            Status::new(Reason::UndecodableResponse, Executed::Yes, message)
        })
    }

    /// Returns [`json_text`](Self::json_text), without a copy if possible.
    pub(crate) fn json_body(self, message: &Bytes) -> Result<Bytes, Status> {
        Ok(match self.json_text(message)? {
            Cow::Borrowed(json) => message.slice_ref(json.as_bytes()),
            Cow::Owned(json) => json.into(),
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Dialect {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(request.uri.path()))
    }
}
