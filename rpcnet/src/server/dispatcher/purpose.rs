//! Classifies a received call. Only an ordinary one can run its method.

use std::sync::Arc;

use crate::{
    base::HandoverStep,
    call::Context,
    descriptor::Idempotency,
    server::routing::{route::Route, router::Router},
};

/// The reason for which a client has sent a call, with the method that it names.
pub(super) enum Purpose<'a> {
    /// Runs the method, or gets the recorded response of a keyed request.
    Ordinary(&'a Arc<Route>),
    /// Asks for the record of a keyed request that the client will send to another server.
    Query(&'a Arc<Route>),
    /// Comes from another worker, and asks whether a request of its HTTP client has a record.
    Lookup(&'a Arc<Route>),
    /// States that keyed requests have gone to other servers without a query to this one. It concerns all methods.
    Report,
}

impl<'a> Purpose<'a> {
    /// Returns `None` if the call needs a method that the server does not have.
    #[inline]
    pub(super) fn of(context: &Context, router: &'a Router) -> Option<Self> {
        let head = context.head();
        let step = head.handover.as_ref().map(|handover| &handover.step);
        if let Some(HandoverStep::Missed) = step {
            return Some(Self::Report);
        }

        let route = router.find(head.method)?;
        if context.is_lookup_only() {
            return Some(Self::Lookup(route));
        }

        // If the method is not keyed here, its query is rejected like any call that has a request id.
        match step {
            Some(HandoverStep::Query { .. }) if route.idempotency == Idempotency::Keyed => {
                Some(Self::Query(route))
            }
            _ => Some(Self::Ordinary(route)),
        }
    }
}
