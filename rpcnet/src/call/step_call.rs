//! The link between a generated client and the step that calls it.

use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;

use super::{PriorAttempt, Request, Response, nested_outcome::Attempts};
use crate::{
    base::{MethodId, OnBehalfOf, Status},
    transport::BoxFuture,
};

tokio::task_local! {
    /// `Some` while the function of a step runs.
    pub(crate) static STEP: Option<Arc<dyn StepInvoker>>;
}

pub(crate) type CallFuture<'a> = BoxFuture<'a, Result<Response, Status>>;

/// Sends a call with the invoker of its client.
pub(crate) type SendCall<'a> = Box<dyn FnOnce(Request) -> CallFuture<'a> + Send + 'a>;

/// A running step of a durable method.
pub(crate) trait StepInvoker: Send + Sync {
    /// Sends a call of the step. `is_id_generated` is true if the client has chosen its request id.
    fn invoke(self: Arc<Self>, request: Request, is_id_generated: bool, send: SendCall<'_>)
    -> CallFuture<'_>;

    /// Returns whether a call of `method` with the id of the step belongs to the step, although another task makes it.
    fn owns_call(&self, method: MethodId) -> bool;
}

/// Returns the step whose function runs in this task.
///
/// The function of a step calls ordinary generated clients, which have no parameter for the step. So the stub
/// finds it in a task local.
#[inline]
pub(crate) fn current_step() -> Option<Arc<dyn StepInvoker>> {
    STEP.try_with(Option::clone).ok()?
}

/// The keyed call of a step. It travels in the options, because layers can move a call to another task.
#[derive(Debug)]
pub(crate) struct StepCall {
    /// The caller in whose share the record counts. Empty for an anonymous one.
    pub(crate) caller: OnBehalfOf,
    /// No attempt before this time has taken effect.
    pub(crate) in_doubt_since: Instant,
    pub(crate) attempts: Mutex<Attempts>,
}

impl StepCall {
    /// Returns the earlier attempts that the records of the server must cover. The client can remember older ones, which an operator has
    /// checked.
    pub(crate) fn attempts_to_cover(request: &Request, prior: Option<PriorAttempt>) -> Option<PriorAttempt> {
        let mut prior = prior?;
        if let Some(call) = request.options.step() {
            prior.first_sent_at = prior.first_sent_at.max(call.in_doubt_since);
        }
        Some(prior)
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
