//! A response that a server has returned from the record of a request id.

use bytes::Bytes;

use super::{Code, Executed, Reason, ResponseKind, Status};

/// The encoded response to a call that did not run the method itself, and therefore shows nothing about the health of its server.
///
/// For the caller and for layers, it is a response. In between, it is the cause of a status, which costs other calls nothing.
#[derive(Debug, thiserror::Error)]
#[error("the server has returned the response to another call with this request id")]
pub(crate) struct ReplayedResponse {
    pub(crate) kind: ResponseKind,
    pub(crate) payload: Bytes,
}

impl ReplayedResponse {
    /// Returns the response that `status` was created from.
    pub(crate) fn of(status: &Status) -> Option<&Self> {
        status.cause()?.downcast_ref()
    }
}

impl From<ReplayedResponse> for Status {
    #[cold]
    fn from(response: ReplayedResponse) -> Self {
        Status::with_code(Code::Aborted, Reason::Unspecified, Executed::Yes, response.to_string())
            .caused_by(response)
    }
}
