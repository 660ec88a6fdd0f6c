//! Follows the steps of a request to the requests that they have called.

use rpcnet::requests::{RequestInfo, RequestState, StepState};
use uuid::Uuid;

use super::{situation::is_open, stores::Stores};

/// The maximum number of steps that are looked up. Each one is a query at each service.
const LOOKUPS_MAX: usize = 24;

/// The requests below one request. Each is followed by those that it has called.
#[derive(Default)]
pub(super) struct NestedRequests {
    pub(super) requests: Vec<Nested>,
    /// The number of steps beyond the bound.
    pub(super) omitted_steps: usize,
}

pub(super) struct Nested {
    pub(super) call: Call,
    pub(super) request: RequestInfo,
}

/// The keyed call of a step.
pub(super) struct Call {
    pub(super) step: String,
    /// The number of nested requests above it.
    pub(super) depth: usize,
    id: Uuid,
    /// Whether the outermost request waits for its result.
    is_awaited: bool,
}

impl NestedRequests {
    /// Looks at the steps of the request, and at those of each nested request that is open.
    pub(super) async fn find(stores: &mut Stores<'_>, request: &RequestInfo) -> Self {
        let mut nested = Self::default();
        let mut pending = calls_of(request, 0, true);

        for _ in 0..LOOKUPS_MAX {
            let Some(call) = pending.pop() else { break };
            // Only a durable method has a request.
            let Ok(Some(found)) = stores.locate(call.id).await else { continue };

            if is_open(&found.request) {
                pending.extend(calls_of(&found.request, call.depth + 1, call.is_awaited));
            }
            nested.requests.push(Nested { call, request: found.request });
        }

        nested.omitted_steps = pending.len();
        nested
    }

    /// Returns the deepest open request for which the outermost one waits.
    pub(super) fn root_cause(&self) -> Option<&RequestInfo> {
        // The caller of a cancelled request does not wait for its undo.
        let awaited = self
            .requests
            .iter()
            .filter(|Nested { call, request }| call.is_awaited && is_open(request) && request.undo.is_none());
        awaited.rev().max_by_key(|nested| nested.call.depth).map(|nested| &nested.request)
    }
}

/// Returns the calls as a stack, with those on top for which the request waits.
fn calls_of(request: &RequestInfo, depth: usize, is_awaited: bool) -> Vec<Call> {
    let can_continue =
        matches!(request.state, RequestState::Running | RequestState::Waiting) && request.obstacle.is_none();

    let steps = request.steps.iter().rev().filter(|step| step.has_keyed_call);
    let mut calls = Vec::from_iter(steps.filter_map(|step| {
        let is_awaited = is_awaited && can_continue && step.state == StepState::Unanswered;
        Some(Call { step: step.name.clone(), depth, id: step.id?, is_awaited })
    }));

    calls.sort_by_key(|call| call.is_awaited);
    calls
}
