//! Converts the messages of a method to the plain JSON of a response.

use std::borrow::Cow;

use axum::http::HeaderMap;
use bytes::Bytes;
use rpcnet::{
    Codec, Executed, Reason, Status,
    workspace::plain_json::{ErrorDetails, Output},
};

/// The form of the JSON in one response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Encoding(Output);

impl Encoding {
    /// Returns the encoding of the response to a request with these headers.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Status> {
        match headers.get("rpcnet-large-integers") {
            None => Ok(Self(Output::Plain)),
            Some(value) if value == "string" => Ok(Self(Output::LargeIntegerStrings)),
            Some(_) => {
                let message = "invalid `Rpcnet-Large-Integers`; use `string`, or remove the header";
                Err(Status::new(Reason::UndecodableArguments, Executed::No, message))
            }
        }
    }

    /// Returns the JSON of a result, an error or an item.
    pub(crate) fn json_text(self, message: &[u8]) -> Result<Cow<'_, str>, Status> {
        let json = message.strip_prefix(Codec::JSON_PREFIX).and_then(|json| str::from_utf8(json).ok());
        let undecodable = |message| Status::new(Reason::UndecodableResponse, Executed::Yes, message);

        let not_json =
            || undecodable("the response is not JSON; call untyped methods with an RpcNet client".to_owned());
        let converted = self.0.convert(json.ok_or_else(not_json)?);
        converted.map_err(|error| {
            undecodable(format!("cannot convert the response to JSON: {error}; use an RpcNet client"))
        })
    }

    /// Returns the JSON of a method's error, and its details.
    pub(crate) fn error_json(self, payload: &[u8]) -> Result<(String, ErrorDetails), Status> {
        let (message, details) = ErrorDetails::split(payload);
        Ok((self.json_text(message)?.into_owned(), details))
    }

    /// Returns [`json_text`](Self::json_text), without a copy if possible.
    pub(crate) fn json_body(self, message: &Bytes) -> Result<Bytes, Status> {
        Ok(match self.json_text(message)? {
            Cow::Borrowed(json) => message.slice_ref(json.as_bytes()),
            Cow::Owned(json) => json.into(),
        })
    }
}
