//! The encoded response of a method.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;

use super::nested_outcome::NestedFailures;
use crate::{
    base::{AppError, Attachment, CallError, MethodId, ResponseKind, ResponseMark, align_start},
    codec::{Codec, named_to_json, plain_json::ErrorDetails},
    descriptor::MethodLayout,
    streaming::Streaming,
};

static HIDES_ERROR_TEXTS: AtomicBool = AtomicBool::new(false);

/// Keeps the texts of the errors that methods return out of the log, the live page and the reports of this process.
///
/// Call it at the start of each program if these texts can contain personal data. The log still names the method and the worker where
/// an error began, and callers still get the error.
///
/// ```
/// rpcnet::hide_error_texts();
/// ```
pub fn hide_error_texts() {
    HIDES_ERROR_TEXTS.store(true, Relaxed);
}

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

    /// Returns the error of the method with its causes, for logs. `layout` is that of the request.
    #[doc(hidden)]
    pub fn error_text(&self, layout: Option<&MethodLayout>) -> String {
        if HIDES_ERROR_TEXTS.load(Relaxed) {
            return "(hidden)".to_owned();
        }
        format!("{:?}", self.to_app_error(layout))
    }

    pub(crate) fn to_app_error(&self, layout: Option<&MethodLayout>) -> AppError {
        let layout = layout.filter(|_| Codec::of_message(&self.payload) != Codec::Json);
        let as_json = layout.and_then(|layout| layout.err.write_as_json(&self.payload).ok());
        let without_details = || self.payload.slice_ref(ErrorDetails::split(&self.payload).0);
        let payload = as_json.map_or_else(without_details, Bytes::from);
        match Self::new(self.kind, payload).into_result() {
            Err(CallError::App(error)) => error,
            _ => AppError::msg(""),
        }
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
