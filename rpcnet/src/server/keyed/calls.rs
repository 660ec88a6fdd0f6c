//! The state that the keyed calls of a server share, and the search for their records.

use std::sync::{Arc, OnceLock};
#[cfg(feature = "tower")]
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::{node::ServerNode, request_name::RequestName};
use crate::{
    base::{HandoverStep, Status},
    call::Context,
    codec::original_message,
    descriptor::MethodLayout,
    idempotency::{
        IdempotencyCache, KeyedCall, KeyedCallAction, RequestKey, STEP_ARGUMENTS, Turn, store::RecordState,
    },
    server::{
        admission::Admission,
        call::gateways::TrustedGateways,
        routing::{handler::ReceivedRequest, route::Route},
    },
    wire::MethodVersions,
};

/// The records of a server, and all else that its keyed calls need.
#[derive(Debug)]
pub(crate) struct KeyedCalls {
    pub(crate) cache: Arc<IdempotencyCache>,
    pub(super) gateways: Arc<TrustedGateways>,
    pub(crate) admission: Arc<Admission>,
    node: Option<Arc<dyn ServerNode>>,
    /// Set by the first keyed call or query.
    is_used: OnceLock<()>,
    /// The time from which the server has accepted connections.
    opened_at: OnceLock<Instant>,
}

impl KeyedCalls {
    pub(crate) fn new(
        cache: Arc<IdempotencyCache>,
        gateways: Arc<TrustedGateways>,
        admission: Arc<Admission>,
        node: Option<Arc<dyn ServerNode>>,
    ) -> Self {
        Self { cache, gateways, admission, node, is_used: OnceLock::new(), opened_at: OnceLock::new() }
    }

    pub(crate) fn handle_port_opened(&self) {
        self.opened_at.get_or_init(Instant::now);
    }

    /// Adds the properties of the records to the methods in the hello of a new connection.
    pub(crate) fn describe_records(&self, methods: MethodVersions) -> MethodVersions {
        let node = self.node.as_deref().map(ServerNode::id);
        let mut terms = self.cache.handovers.handover_terms(Instant::now().into_std(), node);

        // Until the port has opened, other workers have had the request ids of this one.
        if let Some(opened_at) = self.opened_at.get() {
            terms.uptime = opened_at.elapsed();
        }

        methods.with_handover(terms).with_shared_records(self.cache.records.is_shared())
    }

    /// Returns whether there can be retries of keyed calls that no other server can answer.
    pub(crate) fn has_exclusive_records(&self) -> bool {
        self.is_used.get().is_some() && !self.cache.records.is_shared()
    }

    #[inline]
    pub(crate) fn mark_used(&self) {
        self.is_used.get_or_init(|| ());
    }

    #[inline]
    pub(crate) fn identify(&self, route: &Route, context: &Context) -> Result<RequestName, Status> {
        RequestName::of(route, context, &self.gateways)
    }

    /// Looks up the record of a request, and claims its id if it has none.
    #[inline]
    pub(crate) fn find_or_claim(
        &self,
        route: &Route,
        key: RequestKey<'_>,
        request: &ReceivedRequest,
    ) -> KeyedCallAction {
        // Without an unknown field, the decoded arguments could equal those of another request. Only their bytes count then.
        let method = if request.unknown_field_error().is_some() { None } else { route.method };

        let mut action = self.with_call(route, method, key, &request.context, &request.payload, |call| {
            self.check_absence();
            self.cache.begin(Instant::now().into_std(), call)
        });
        if let (KeyedCallAction::ClaimFromStore(claim), Some(method)) = (&mut action, method) {
            claim.include_former_records(
                key,
                request.context.connection_identity(),
                method,
                &request.payload,
            );
        }
        action
    }

    /// Returns the note that sends a call without a record to the server that has got its request id.
    pub(crate) fn check_not_moved(&self, key: RequestKey<'_>, context: &Context) -> Result<(), Status> {
        let Some(turn) = turn_of(context) else { return Ok(()) };
        self.check_absence();

        let note = self.cache.handovers.blocking_note(Instant::now().into_std(), key, turn);
        note.map_or(Ok(()), |note| Err(note.into()))
    }

    /// Returns true also if the store cannot be read, so that the claim reports the error.
    pub(super) async fn may_be_in_store(
        &self,
        route: &Route,
        key: RequestKey<'_>,
        context: &Context,
        message: &Bytes,
    ) -> bool {
        let records = &self.cache.records;
        if !records.has_store() {
            return false;
        }

        let claim = self.with_call(route, route.method, key, context, message, |call| {
            records.store_claim(Instant::now().into_std(), call)
        });
        !matches!(records.read_record(&claim).await, Ok(RecordState::Missing))
    }

    /// Returns whether the request of a call that a layer has rejected has a record, or whether that cannot be found out quickly.
    #[cfg(feature = "tower")]
    pub(crate) async fn may_have_record(&self, route: &Route, context: &Context, message: &Bytes) -> bool {
        /// A rejection must stay quick while the store is slow.
        const READ_TIMEOUT: Duration = Duration::from_millis(500);

        let Ok(name) = self.identify(route, context) else { return false };
        let records = &self.cache.records;
        let now = Instant::now().into_std();

        let is_in_memory = records.has_record(records.secret().record_id(name.key()));
        if is_in_memory || !records.has_store() {
            return is_in_memory;
        }

        let claim = self.with_call(route, route.method, name.key(), context, message, |call| {
            records.store_claim(now, call)
        });
        let time_left =
            context.deadline().map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(now));
        let read = tokio::time::timeout(READ_TIMEOUT.min(time_left / 2), records.read_for_rejection(claim));
        read.await != Ok(Some(RecordState::Missing))
    }

    /// If the node was paused or cut off, clients may have run request ids at other servers without a query to this one. The calls
    /// that have waited here meanwhile would run before any client reports that, so the server acts as if it had that report.
    pub(super) fn check_absence(&self) {
        if let Some(node) = &self.node
            && !self.cache.records.is_shared()
            && let Some(age) = node.time_since_absence()
        {
            self.cache.handovers.handle_absence(Instant::now().into_std(), age);
        }
    }

    /// Passes a call to `use_call` with the forms of its arguments that identify it. Without `method`, these are only their bytes.
    fn with_call<T>(
        &self,
        route: &Route,
        method: Option<&MethodLayout>,
        key: RequestKey<'_>,
        context: &Context,
        message: &Bytes,
        use_call: impl FnOnce(&KeyedCall<'_>) -> T,
    ) -> T {
        let method = if key.is_step() { None } else { method };
        let canonical = method.and_then(|method| {
            // The portable form takes longer, and records in memory never meet another version of the types.
            let has_store = self.cache.records.has_store();
            let portable = if has_store { method.arguments.portable_message(message) } else { None };
            portable.or_else(|| method.arguments.canonical_message(message))
        });

        use_call(&KeyedCall {
            key,
            arguments: &original_message(message),
            canonical_arguments: if key.is_step() { Some(STEP_ARGUMENTS) } else { canonical.as_deref() },
            retry: context.retry(),
            rerun_on_unknown: route.rerun_on_unknown,
            turn: turn_of(context),
        })
    }
}

/// Returns the turn of a client that takes part in handovers.
#[inline]
pub(super) fn turn_of(context: &Context) -> Option<Turn> {
    let handover = context.head().handover.as_ref()?;
    Some(Turn {
        number: handover.turn,
        has_searched: handover.step == HandoverStep::Run { has_searched: true },
        is_remote: context.has_connection(),
    })
}
