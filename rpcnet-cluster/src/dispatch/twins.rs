//! Keeps a call from following another call with its request id while that one still searches for room.
//!
//! The second call would count as a retry of an attempt that a full worker is about to refuse. The worker that gets the id in the end
//! could not tell that no attempt has run, and would reject both.

use std::time::Duration;

use rpcnet::{
    Executed, Reason, Status,
    workspace::{TrackedCall, Twin},
};

use super::{call::Call, plan::Attempt};
use crate::base::Instance;

/// The time in which a refusal arrives. An attempt that exceeds its wait limit by this much has been accepted.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// Shows the waiting calls until when the worker can refuse this attempt.
pub(super) fn announce_attempt(call: &Call<'_>, tracked: &TrackedCall<'_, Instance>, attempt: &Attempt) {
    // The wait at the worker starts after the upload.
    let wait = attempt.terms.wait.map_or(Duration::ZERO, |wait| wait.max() + call.resend_cost());
    tracked.set_refusable_until(Some(attempt.started_at + (wait + REFUSAL_TIME_MAX)));
}

/// Waits until no other call of this process moves the request id.
pub(super) async fn wait_for_twin(
    call: &Call<'_>,
    tracked: &mut TrackedCall<'_, Instance>,
) -> Result<(), Status> {
    while let Some(Twin { refusable_until, mut changed }) = tracked.twin() {
        let until = refusable_until.map_or(call.deadline, |until| until.min(call.deadline));
        if tokio::time::timeout_at(until.into(), changed.changed()).await.is_ok() {
            continue;
        }
        if until < call.deadline {
            break;
        }

        let message = format!(
            "{}: the deadline has passed while another call with the same request id was in progress",
            call.request.name
        );
        return Err(Status::new(Reason::DeadlineExceeded, Executed::Unknown, message));
    }
    Ok(())
}
