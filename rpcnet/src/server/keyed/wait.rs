//! Lets a keyed call wait in the queue. A retry needs no permit for its recorded response, so it does not wait.

use bytes::Bytes;
use tokio::time::Instant;

use super::calls::{KeyedCalls, turn_of};
use crate::{
    base::{FULL, Status},
    call::Context,
    server::{admission::RunPermit, routing::route::Route},
};

/// Waits until a keyed call may run, unless it has a record. Returns its permit, or the refusal for which it must not run.
pub(crate) async fn wait_for_permit(
    calls: &KeyedCalls,
    route: &Route,
    method: usize,
    context: &Context,
    message: &Bytes,
) -> Result<(Option<RunPermit>, Option<Status>), Status> {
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
        return Ok((None, None));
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
            Ok(permit) => return Ok((Some(permit), None)),
            Err(status) => status,
        },
        () = answered => return Ok((None, None)),
    };

    // The claim also rejects a retry that is older than the records.
    let is_final = status.reason() != FULL;
    if is_final && context.retry().is_some() || has_answer(is_final && !reads_store).await {
        return Ok((None, Some(status)));
    }
    Err(status)
}
