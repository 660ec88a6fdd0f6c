//! The link between a generated client and the step that calls it.

use std::{
    sync::{Arc, Weak},
    time::Instant,
};

use parking_lot::Mutex;

use super::{PriorAttempt, Request, Response, nested_outcome::Attempts};
use crate::{
    base::{OnBehalfOf, Status},
    transport::BoxFuture,
};

tokio::task_local! {
    /// `Some` while the function of a step runs.
    pub(crate) static STEP: Option<Arc<dyn StepInvoker>>;
}

pub(crate) type CallFuture<'a> = BoxFuture<'a, Result<Response, Status>>;

/// Sends a call with the invoker of its client.
pub(crate) type SendCall<'a> = Box<dyn FnOnce(Request) -> CallFuture<'a> + Send + 'a>;

/// A running step. `idempotency` implements it.
pub(crate) trait StepInvoker: Send + Sync {
    /// Replays a call from the journal, or sends and records it. `is_id_generated` is true if the client has chosen its request id.
    fn invoke(self: Arc<Self>, request: Request, is_id_generated: bool, send: SendCall<'_>)
    -> CallFuture<'_>;

    /// Writes to the journal whether the keyed call of the step is only waiting for a worker.
    fn set_waiting(&self, is_waiting: bool) -> BoxFuture<'_, Result<(), Status>>;
}

/// Returns the step whose function runs in this task.
///
/// The function of a step calls ordinary generated clients, which have no parameter for the step. So the stub
/// finds it in a task local.
#[inline]
pub(crate) fn current_step() -> Option<Arc<dyn StepInvoker>> {
    STEP.try_with(Option::clone).ok()?
}

/// One call of a step. It travels in the options, because layers can move a call to another task.
#[derive(Debug)]
pub(crate) struct StepCall {
    /// The caller in whose share the record counts. Empty for an anonymous one.
    pub(crate) caller: OnBehalfOf,
    /// The last time at which the called method has rejected the call as not executed.
    pub(crate) rejected_at: Option<Instant>,
    pub(crate) attempts: Mutex<Attempts>,
    /// `Some` for a keyed call whose request id has not run before.
    pub(crate) step: Option<Weak<dyn StepInvoker>>,
}

impl StepCall {
    /// Returns the earlier attempts that the records of the server must cover. None had completed before the last rejection, so a step
    /// outlasts an outage that is longer than the window.
    pub(crate) fn attempts_to_cover(request: &Request, prior: Option<PriorAttempt>) -> Option<PriorAttempt> {
        let mut prior = prior?;
        if let Some(rejected_at) = request.options.step().and_then(|call| call.rejected_at) {
            prior.first_sent_at = prior.first_sent_at.max(rejected_at);
        }
        Some(prior)
    }
}

impl Request {
    /// Awaits `wait`, for a call that has not run and has no running attempt. If it belongs to a step, its journal shows that meanwhile,
    /// so a crash leaves no unknown outcome. For `rpcnet-cluster`.
    ///
    /// # Errors
    ///
    /// Returns an error if the call must not be sent.
    #[doc(hidden)]
    pub fn wait_unsent<'a>(&self, wait: BoxFuture<'a, ()>) -> BoxFuture<'a, Result<(), Status>> {
        let call = self.options.step().filter(|call| !call.attempts.lock().may_have_run);
        let step = call.and_then(|call| call.step.as_ref()?.upgrade());

        Box::pin(async move {
            let Some(step) = step else {
                wait.await;
                return Ok(());
            };
            step.set_waiting(true).await?;
            wait.await;
            step.set_waiting(false).await
        })
    }
}

impl PartialEq for StepCall {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for StepCall {}

// `CallOptions` has this trait. No code panics while it holds the lock.
impl std::panic::RefUnwindSafe for StepCall {}
