//! Starts the handler of a call that has passed all checks.

use std::sync::Arc;

use crate::{
    base::Status,
    descriptor::Idempotency,
    server::{
        call::{detached::DetachedCalls, execution::Execution},
        durable::{self, DurableCalls},
        keyed::{self, KeyedCalls},
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

/// The last part of the path of a call. It selects how a method runs.
#[derive(Debug, Clone)]
pub(super) struct Launcher {
    keyed: Arc<KeyedCalls>,
    detached: Arc<DetachedCalls>,
    durable: Arc<DurableCalls>,
}

impl Launcher {
    pub(super) fn new(
        keyed: Arc<KeyedCalls>,
        detached: Arc<DetachedCalls>,
        durable: Arc<DurableCalls>,
    ) -> Self {
        Self { keyed, detached, durable }
    }

    pub(super) fn read_status(
        &self,
        route: &Route,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        durable::status(&self.durable, route, request)
    }

    #[inline]
    pub(super) fn start(
        &self,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        // A retry gets the response of its first attempt, and does not run.
        if route.idempotency == Idempotency::Keyed {
            return match route.durable_method() {
                Some(method) => durable::start(&self.durable, route, method, request),
                None => keyed::start(&self.keyed, &self.detached, route, request),
            };
        }

        if route.is_unmarked_write || route.no_cancel {
            return Ok(self.detached.run_to_end(route, request));
        }
        Ok(Box::pin(Execution::new(route, request)))
    }
}
