//! The two forms of calls with JSON. They differ in the encoding of values, and in their errors.

use std::{borrow::Cow, convert::Infallible};

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, request::Parts},
};
use bytes::Bytes;
use rpcnet::{
    Codec, Executed, Reason, Status,
    workspace::plain_json::{self, Output},
};

/// The form of a request and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// `/Service/method`: the values of [`Codec::Json`], and errors that resemble those of Connect.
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
        match self {
            Self::Connect => Codec::JSON_PREFIX,
            Self::Plain => plain_json::PREFIX,
        }
    }

    /// Returns the encoding of the response to a request with these headers.
    pub(crate) fn encoding(self, headers: &HeaderMap) -> Result<Encoding, Status> {
        let output = match (self, headers.get("rpcnet-large-integers")) {
            (Self::Connect, _) => Output::Tagged,
            (Self::Plain, None) => Output::Plain,
            (Self::Plain, Some(value)) if value == "string" => Output::LargeIntegerStrings,
            (Self::Plain, Some(_)) => {
                let message = "invalid `Rpcnet-Large-Integers`; use `string`, or remove the header";
                return Err(Status::new(Reason::UndecodableArguments, Executed::No, message));
            }
        };
        Ok(Encoding { dialect: self, output })
    }
}

impl<S: Sync> FromRequestParts<S> for Dialect {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(request.uri.path()))
    }
}

/// Converts the messages of a method to the JSON of one response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Encoding {
    pub(crate) dialect: Dialect,
    output: Output,
}

impl Encoding {
    /// Returns the JSON of a result, an error or an item.
    pub(crate) fn json_text(self, message: &[u8]) -> Result<Cow<'_, str>, Status> {
        let json = message.strip_prefix(Codec::JSON_PREFIX).and_then(|json| str::from_utf8(json).ok());
        let undecodable = |message| Status::new(Reason::UndecodableResponse, Executed::Yes, message);

        let not_json =
            || undecodable("the response is not JSON; call untyped methods with an RpcNet client".to_owned());
        let converted = self.output.convert(json.ok_or_else(not_json)?);
        converted.map_err(|error| {
            undecodable(format!("cannot convert the response to JSON: {error}; use an RpcNet client"))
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
