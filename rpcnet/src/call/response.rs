//! The encoded response of a method.

use bytes::Bytes;

use crate::{
    base::{AppError, CallError, NotExecutedError, ReplayedResponse, ResponseKind, Status},
    codec::{Codec, named_to_json, plain_json::ErrorDetails},
    descriptor::MethodLayout,
    streaming::Streaming,
};

/// The encoded response of a method.
#[derive(Debug)]
pub struct Response {
    /// Whether the method returned `Ok` or an error.
    pub kind: ResponseKind,
    /// The encoded value. Empty if the method returned a stream.
    pub payload: Bytes,
    /// The encoded items of the stream, if the method returned one.
    pub items: Option<Streaming<Bytes>>,
}

impl Response {
    /// Creates a response without a stream.
    pub fn new(kind: ResponseKind, payload: impl Into<Bytes>) -> Self {
        Self { kind, payload: payload.into(), items: None }
    }

    /// Returns the error of the method, if the attempt has failed because the method marked it as not executed. For
    /// `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn from_not_executed(status: &Status) -> Option<Self> {
        NotExecutedError::of(status).map(|error| Self::new(error.kind, error.payload.clone()))
    }

    /// Returns the response of an attempt that the server has answered from a record. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn from_replay(status: &Status) -> Option<Self> {
        ReplayedResponse::of(status).map(|response| Self::new(response.kind, response.payload.clone()))
    }

    /// Returns the error of the method as text, for the logs of `rpcnet-cluster`. `layout` is that of the request.
    #[doc(hidden)]
    pub fn error_text(&self, layout: Option<&MethodLayout>) -> String {
        let layout = layout.filter(|_| Codec::of_message(&self.payload) != Codec::Json);
        let as_json = layout.and_then(|layout| layout.err.write_as_json(&self.payload).ok());
        let without_details = || self.payload.slice_ref(ErrorDetails::split(&self.payload).0);
        let payload = as_json.map_or_else(without_details, Bytes::from);
        Self::new(self.kind, payload).into_result().err().map(|error| error.to_string()).unwrap_or_default()
    }

    /// Converts the response for a caller that does not know the types of the method.
    ///
    /// # Errors
    ///
    /// Returns the error of the method as [`CallError::App`]. If it is not an [`AppError`], the message contains its JSON, or
    /// only its size if it is in bincode.
    pub fn into_result(self) -> Result<Bytes, CallError> {
        match self.kind {
            ResponseKind::Ok => Ok(self.payload),
            ResponseKind::AppError => Err(CallError::App(
                Codec::of_message(&self.payload).decode(&self.payload).unwrap_or_else(AppError::from),
            )),
            ResponseKind::TypedError if let Ok(json) = named_to_json(&self.payload) => {
                Self::new(self.kind, json).into_result()
            }
            ResponseKind::TypedError if let Some(json) = self.payload.strip_prefix(Codec::JSON_PREFIX) => {
                Err(CallError::App(AppError::msg(String::from_utf8_lossy(json))))
            }
            ResponseKind::TypedError => {
                let size = self.payload.len();
                let message = format_args!(
                    "the method returned an error of {size} bytes, whose type is unknown to an untyped call"
                );
                Err(CallError::App(AppError::msg(message)))
            }
        }
    }
}
