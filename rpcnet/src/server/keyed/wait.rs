//! Lets a keyed call wait in the queue. If its request has a record, it needs no permit, and does not wait.

use bytes::Bytes;
use tokio::time::Instant;

use super::calls::{KeyedCalls, turn_of};
use crate::{
    base::{FULL, Status},
    call::Context,
    server::{admission::RunPermit, routing::route::Route},
};

/// The state in which a keyed call leaves the queue, and goes on to its record.
pub(crate) enum WaitEnd {
    Admitted(RunPermit),
    /// The call is not expected to run: its request has a record or a note, or the server only replays responses.
    NeedsNoPermit,
    /// Admission has rejected the call, but its request may have run before. The record decides which result it gets.
    Refused(Status),
}

/// Returns whether the request of a call has a record or a note.
pub(crate) async fn has_answer(
    calls: &KeyedCalls,
    route: &Route,
    context: &Context,
    message: &Bytes,
) -> Result<bool, Status> {
    let name = calls.identify(route, context)?;
    calls.check_absence();

    let now = Instant::now().into_std();
    Ok(calls.cache.handovers.has_answer_in_memory(now, name.key(), turn_of(context))
        || calls.may_be_in_store(route, name.key(), context, message).await)
}

/// Waits until a keyed call may run, unless it has a record. Returns an error if it is rejected, and no record can change that.
pub(crate) async fn wait_for_permit(
    calls: &KeyedCalls,
    route: &Route,
    method: usize,
    context: &Context,
    message: &Bytes,
) -> Result<WaitEnd, Status> {
    let name = calls.identify(route, context)?;
    let key = name.key();
    let wait = context.head().queue.wait;
    calls.check_absence();

    let has_answer = |reads_store: bool| async move {
        calls.cache.handovers.has_answer_in_memory(Instant::now().into_std(), key, turn_of(context))
            || reads_store && calls.may_be_in_store(route, key, context, message).await
    };

    // A call that does not wait here finds a shared record at the next server.
    let reads_store = !calls.cache.records.is_shared() || wait.is_none_or(|wait| !wait.max().is_zero());
    if context.is_replay_only() || has_answer(reads_store).await {
        return Ok(WaitEnd::NeedsNoPermit);
    }

    // A repeat can overtake this call. Its record must be found before it expires.
    let answered = async {
        loop {
            tokio::time::sleep(calls.cache.records.recheck_interval()).await;
            if has_answer(true).await {
                return;
            }
        }
    };
    let status = tokio::select! {
        biased;
        admitted = calls.admission.admit(method, context, wait) => match admitted {
            Ok(permit) => return Ok(WaitEnd::Admitted(permit)),
            Err(status) => status,
        },
        () = answered => return Ok(WaitEnd::NeedsNoPermit),
    };

    // After `FULL`, the client tries another worker. Each other rejection reaches the caller.
    let is_final = status.reason() != FULL;

    // A retry can be older than the records. Its claim then reports that the outcome is not known.
    if is_final && context.retry().is_some() {
        return Ok(WaitEnd::Refused(status));
    }

    // The record can have appeared during the wait, or be in the store that was not read before it.
    if has_answer(is_final && !reads_store).await {
        return Ok(WaitEnd::Refused(status));
    }
    Err(status)
}
