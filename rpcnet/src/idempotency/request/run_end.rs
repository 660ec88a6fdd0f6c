//! The end of a keyed run. It decides the record, the result of its caller, and that of the repeats that have waited. Pure.

use uuid::Uuid;

use super::{call::AttachedResult, statuses};
use crate::{
    base::{Executed, Reason, Status},
    call::Response,
    idempotency::values::{RequestOutcome, StoredResponse},
};

/// How a run has ended, with the result for its caller.
#[derive(Debug)]
pub(crate) enum RunEnd {
    /// This response is recorded, and each retry gets it.
    Responded(Response),
    /// The transaction of the handler has recorded this response.
    Committed(Response),
    /// The handler has returned this error, and has changed nothing. A retry runs as a new request.
    NotExecuted(Response),
    /// The handler has returned this error, and the request has no result. A retry runs only with `on_unknown = "rerun"`.
    Undecided(Response),
    /// The handler has not started. A retry runs as a new request.
    Rejected(Status),
    /// The handler has started, and has no response. A retry runs only with `on_unknown = "rerun"`.
    Unknown(Status),
}

impl RunEnd {
    /// Returns the end of a run without a response. If an earlier run may have taken effect, the caller must not conclude that nothing did.
    pub(crate) fn of_status(status: Status, is_rerun: bool) -> Self {
        match status.executed() {
            // `Draining` stays as it is, so that the client continues with another server.
            Executed::No if !is_rerun || status.reason() == Reason::Draining => Self::Rejected(status),
            Executed::No => Self::Unknown(status.with_executed(Executed::Unknown)),
            _ => Self::Unknown(status),
        }
    }

    /// Returns the outcome to record, and the result for the repeats that wait in this process.
    pub(super) fn to_record(&self, request_id: Uuid, is_rerun: bool) -> (RequestOutcome, AttachedResult) {
        // A rerun that changes nothing leaves the outcome of the earlier run unknown.
        let unchanged = if is_rerun { RequestOutcome::Unknown } else { RequestOutcome::NotExecuted };

        match self {
            Self::Responded(response) | Self::Committed(response) => {
                let stored = StoredResponse::new(response);
                (RequestOutcome::Responded(stored.clone()), Ok((stored, Executed::Yes)))
            }
            // The error keeps its mark also in a rerun: a step would otherwise take it for the recorded result.
            Self::NotExecuted(error) => {
                let executed = if is_rerun { Executed::Unknown } else { Executed::No };
                (unchanged, Ok((StoredResponse::new(error), executed)))
            }
            Self::Undecided(error) => {
                (RequestOutcome::Unknown, Ok((StoredResponse::new(error), Executed::Yes)))
            }
            Self::Rejected(_) => (unchanged, Err(statuses::original_rejected())),
            Self::Unknown(status) => (RequestOutcome::Unknown, Err(status_for_repeats(status, request_id))),
        }
    }

    #[inline]
    pub(crate) fn into_result(self) -> Result<Response, Status> {
        match self {
            Self::Responded(response)
            | Self::Committed(response)
            | Self::NotExecuted(response)
            | Self::Undecided(response) => Ok(response),
            Self::Rejected(status) | Self::Unknown(status) => Err(status),
        }
    }
}

fn status_for_repeats(status: &Status, request_id: Uuid) -> Status {
    match status.reason() {
        // A retry can still find the response in the store, or continue the request. The status names the cause.
        Reason::StoreUnavailable | Reason::StepIncomplete | Reason::OutcomeUnknown => status.clone(),
        _ => statuses::outcome_unknown(request_id),
    }
}
