//! The recorded outcome of a request.

use std::{any::TypeId, sync::Arc};

use bytes::Bytes;
use serde::Serialize;

use super::error::StoreError;
use crate::{
    base::{AppError, ResponseKind},
    call::Response,
    codec::Codec,
};

/// The response of a cancelled request, after the prefix of JSON. It has the form of an [`AppError`]. No encoder writes the first space,
/// so no handler can return these bytes. `cancel_v1.sql` of `rpcnet-postgres` has them too.
const CANCELLATION: &[u8] = br#" {"message":"an operator has cancelled this request","causes":[]}"#;

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The method returned this response, either `Ok` or its own `Err`.
    Responded(StoredResponse),
    /// The request started, but it is not known what it did. The record stays, so that the request does not run again.
    Unknown,
    /// The request did not run. Its record is removed, and the next call with its id counts as the first.
    NotExecuted,
}

/// A recorded response.
///
/// The bytes are copied into their own allocation, because the buffer of an encoded response can be part of a larger
/// one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredResponse {
    kind: ResponseKind,
    bytes: Arc<[u8]>,
}

impl StoredResponse {
    pub(crate) fn new(response: &Response) -> Self {
        Self { kind: response.kind, bytes: Arc::from(&response.payload[..]) }
    }

    /// Encodes the result of a method as a server with a store does. `T` and `E` must be the types of the method.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::EncodingFailed`] if the value cannot be encoded as JSON.
    pub fn from_result<T: Serialize, E: Serialize + 'static>(
        result: Result<&T, &E>,
    ) -> Result<Self, StoreError> {
        let is_app_error = TypeId::of::<E>() == TypeId::of::<AppError>();
        let (kind, encoded) = match result {
            Ok(value) => (ResponseKind::Ok, Codec::Json.encode(value)),
            Err(error) if is_app_error => (ResponseKind::AppError, Codec::Json.encode(error)),
            Err(error) => (ResponseKind::TypedError, Codec::Json.encode(error)),
        };

        let encoded = encoded.map_err(|error| StoreError::EncodingFailed(error.to_string()))?;
        Ok(Self::new(&Response::new(kind, encoded)))
    }

    /// Returns the response that ends a durable request which an operator has cancelled. For `rpcnet-postgres`.
    #[doc(hidden)]
    pub fn cancellation() -> Self {
        Self { kind: ResponseKind::AppError, bytes: [Codec::JSON_PREFIX, CANCELLATION].concat().into() }
    }

    pub(crate) fn is_cancellation(&self) -> bool {
        self.kind == ResponseKind::AppError
            && self.bytes.strip_prefix(Codec::JSON_PREFIX) == Some(CANCELLATION)
    }

    /// Returns whether the method returned an error.
    pub(crate) fn is_error(&self) -> bool {
        self.kind != ResponseKind::Ok
    }

    /// Returns whether the response starts with [`Codec::JSON_PREFIX`]. Those that release 0.1 has stored do not.
    pub(crate) fn is_json(&self) -> bool {
        Codec::of_message(&self.bytes) == Codec::Json
    }

    pub(crate) fn to_response(&self) -> Response {
        /// Copying a small response is cheaper than allocating an owner for shared bytes.
        const COPIED_BYTES_MAX: usize = 512;
        let bytes = match self.bytes.len() {
            ..=COPIED_BYTES_MAX => Bytes::copy_from_slice(&self.bytes),
            _ => Bytes::from_owner(Arc::clone(&self.bytes)),
        };
        Response::new(self.kind, bytes)
    }

    /// Returns the size of the encoded response in bytes.
    #[expect(clippy::len_without_is_empty, reason = "an empty response is still a response")]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Encodes the response for a store: one byte for its kind, followed by its bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let kind = match self.kind {
            ResponseKind::Ok => 0,
            ResponseKind::TypedError => 1,
            ResponseKind::AppError => 2,
        };
        let mut bytes = Vec::with_capacity(1 + self.bytes.len());
        bytes.push(kind);
        bytes.extend_from_slice(&self.bytes);
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). Returns `None` if `bytes` is empty or starts with an unknown
    /// kind.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (kind, bytes) = bytes.split_first()?;
        let kind = match kind {
            0 => ResponseKind::Ok,
            1 => ResponseKind::TypedError,
            2 => ResponseKind::AppError,
            _ => return None,
        };
        Some(Self { kind, bytes: Arc::from(bytes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_response_round_trips() {
        for (kind, payload) in [
            (ResponseKind::Ok, Bytes::from_static(b"a")),
            (ResponseKind::TypedError, vec![7; 1000].into()),
            (ResponseKind::AppError, Bytes::new()),
        ] {
            let stored = StoredResponse::new(&Response::new(kind, payload.clone()));
            let response = stored.to_response();
            assert_eq!((response.kind, response.payload), (kind, payload));
            assert_eq!(
                StoredResponse::from_bytes(&stored.to_bytes()),
                Some(stored),
                "after encoding it for a store"
            );
        }
    }
}
