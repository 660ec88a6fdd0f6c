//! One attempt of a client with several servers: its terms, and its outcome.
//!
//! Programs construct [`Request`](super::Request) and [`Response`], so these cannot get further fields.

use std::time::Duration;

use super::Response;
use crate::base::{Code, Executed, FULL, Handover, HandoverNote, Reason, Sentence, Status, WaitLimit};

/// The terms that an attempt adds to its request. A plain call has the default.
#[derive(Debug, Clone, Copy, Default)]
pub struct AttemptTerms {
    /// Lets a full server refuse the attempt, so that the call can try another one.
    pub wait: Option<WaitLimit>,
    /// The step of a keyed call in the handover of its request id.
    pub handover: Option<Handover>,
}

impl AttemptTerms {
    /// Adds a wait in the client to the place that the call has earned at the server.
    pub(crate) fn add_wait(&mut self, time: Duration) {
        self.wait = self.wait.map(|limit| limit.after_waiting(time));
    }
}

impl From<Handover> for AttemptTerms {
    fn from(handover: Handover) -> Self {
        Self { handover: Some(handover), ..Self::default() }
    }
}

/// The outcome of an attempt whose request has run.
#[derive(Debug)]
pub struct Reply {
    /// The result of the method.
    pub response: Response,
    /// Whether another call with the same request id has run it. The attempt then shows nothing about the health of its server.
    pub is_replayed: bool,
}

/// The outcome of an attempt without the result of a run.
#[derive(Debug)]
pub struct Failure {
    /// The meaning of the attempt for its call.
    pub kind: FailureKind,
    /// The description for reports, spans and errors.
    pub status: Status,
}

/// Why an attempt has no result. Only after `Error` can the request have changed anything.
#[derive(Debug)]
pub enum FailureKind {
    /// The status has the cause.
    Error,
    /// The method has returned this error, and has marked it as not executed.
    NotExecuted(Box<Response>),
    /// The reply to a query, or to a call that may not run before a handover.
    Note(HandoverNote),
    /// The attempt has reached its wait limit.
    Full,
    /// The server has no record of a keyed HTTP call, and leaves the call to the worker that has sent it.
    RunsAtPort,
}

impl Failure {
    #[cold]
    pub(crate) fn not_executed(error: Response) -> Self {
        Self { kind: FailureKind::NotExecuted(Box::new(error)), status: Self::not_executed_status() }
    }

    pub(crate) fn not_executed_status() -> Status {
        let message = "the method has returned an error, and marked it as not executed";
        Status::with_code(Code::Aborted, Reason::Unspecified, Executed::No, message)
    }

    /// Returns the result of a call that ends with this attempt.
    ///
    /// # Errors
    ///
    /// Returns the status, unless the method has returned an error of its own.
    pub fn into_result(self) -> Result<Response, Status> {
        match self.kind {
            FailureKind::NotExecuted(error) => Ok(*error),
            _ => Err(self.status),
        }
    }
}

/// A server's refusals pass its layers as a status, and are recognized here.
impl From<Status> for Failure {
    #[cold]
    fn from(status: Status) -> Self {
        let kind = match (status.reason(), status.executed()) {
            _ if let Some(note) = HandoverNote::of(&status) => FailureKind::Note(note.clone()),
            (FULL, Executed::No) => FailureKind::Full,
            (Reason::PermissionDenied, Executed::No) if Sentence::RunsAtPort.is_in(&status) => {
                FailureKind::RunsAtPort
            }
            _ => FailureKind::Error,
        };
        Self { kind, status }
    }
}
