//! Starts the handler of a call that has passed all checks.

use std::sync::Arc;

use crate::{
    base::Status,
    descriptor::Idempotency,
    server::{
        call::{detached::DetachedCalls, execution::Execution},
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
}

impl Launcher {
    pub(super) fn new(keyed: Arc<KeyedCalls>, detached: Arc<DetachedCalls>) -> Self {
        Self { keyed, detached }
    }

    #[inline]
    pub(super) fn start(
        &self,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        // A retry gets the response of its first attempt, and does not run.
        if route.idempotency == Idempotency::Keyed {
            return keyed::start(&self.keyed, &self.detached, route, request);
        }

        if route.no_cancel {
            return Ok(self.detached.start(route, request, |request| Execution::new(route, request)));
        }
        Ok(Box::pin(Execution::new(route, request)))
    }
}
