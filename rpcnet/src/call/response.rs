//! The encoded response of a method.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::nested_outcome::NestedFailures;
use crate::{
    base::{AppError, Attachment, CallError, MethodId, ResponseKind, ResponseMark, align_start, error_text},
    codec::{Codec, named_to_json, plain_json::ErrorDetails},
    descriptor::{MethodLayout, PrintedError},
    streaming::Streaming,
};

/// The encoded response of a method.
#[derive(Debug)]
pub struct Response {
    /// Whether the method returned `Ok` or an error.
    pub kind: ResponseKind,
    /// The encoded value. Empty if the method returned a stream.
    ///
    /// If a typed method returns large `Bytes`, those are aligned in memory instead of the start of the payload.
    pub payload: Bytes,
    /// The encoded items of the stream, if the method returned one.
    pub items: Option<Streaming<Bytes>>,
}

impl Response {
    /// Creates a response without a stream.
    pub fn new(kind: ResponseKind, payload: impl Into<Bytes>) -> Self {
        Self { kind, payload: payload.into(), items: None }
    }

    /// Returns the error of the method for a log or a report. `layout` is that of the request.
    #[doc(hidden)]
    pub fn error_text(&self, layout: Option<&MethodLayout>) -> String {
        error_text::of_program(self.print_error(layout).text)
    }

    pub(crate) fn print_error(&self, layout: Option<&MethodLayout>) -> PrintedError {
        let codec = Codec::of_message(&self.payload);
        let (payload, _) = ErrorDetails::split(&self.payload);

        let printed = if self.kind == ResponseKind::AppError {
            codec
                .decode::<AppError>(payload)
                .ok()
                .map(|error| PrintedError::new(&(), &format_args!("{error:?}")))
        } else {
            // This runs code of the user, which must not fail the call.
            let print = || layout.and_then(|layout| layout.print_error.get()?(&layout.err, payload));
            catch_unwind(AssertUnwindSafe(print)).ok().flatten()
        };
        printed.unwrap_or_else(|| PrintedError::new(&(), &"an error of a type that this process cannot read"))
    }

    /// Converts the response for a caller that does not know the types of the method.
    ///
    /// # Errors
    ///
    /// Returns the error of the method as [`CallError::App`]. If it is not an [`AppError`], the message contains its JSON, or
    /// only its size if it is in bincode.
    pub fn into_result(self) -> Result<Bytes, CallError> {
        match self.kind {
            ResponseKind::Ok => Ok(align_start(self.payload)),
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

/// The parts of a response that wait in the context of its call. Layers pass on only a [`Response`], and programs construct that.
#[derive(Debug, Default)]
pub(crate) struct ResponseExtras {
    /// Whether the handler has marked its error as not executed.
    pub(crate) is_not_executed: bool,
    /// Whether an earlier run of the request may have taken effect nevertheless.
    pub(crate) follows_unknown_run: bool,
    pub(crate) is_replayed: bool,
    /// Whether the handler has opened a stream with a start position.
    pub(crate) has_nested_position: bool,
    /// The method and the worker where the handler's error began. The response carries them to the log of the client.
    pub(crate) source: Option<Box<str>>,
    /// The source of the last nested call that has failed.
    pub(crate) nested_source: Option<Box<str>>,
    /// The source of the last failed attempt of a nested call. A further attempt can still succeed.
    pub(crate) attempt_source: Option<(MethodId, Box<str>)>,
    pub(crate) nested_failures: NestedFailures,
    /// The large `Bytes` of the response, until the connection takes them.
    pub(crate) attachments: Vec<Attachment>,
}

impl ResponseExtras {
    #[inline]
    pub(crate) fn mark_of(&self, response: &Response) -> Option<ResponseMark> {
        if self.is_not_executed && response.kind != ResponseKind::Ok {
            return Some(ResponseMark::NotExecuted);
        }
        (self.is_replayed && response.items.is_none()).then_some(ResponseMark::Replayed)
    }
}
