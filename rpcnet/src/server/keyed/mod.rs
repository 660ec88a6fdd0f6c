//! Serves a keyed call: joins the running request with its id, or claims the id, runs the method and records the result.
//!
//! The method continues if its client disconnects, so that a retry finds the result.

pub(crate) mod node;

use std::{
    future::ready,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    admission::{Admission, RunPermit},
    call::{
        execution::Execution,
        gateways::{hidden_record_error, runs_at_port_error},
    },
    dispatcher::RequestDispatcher,
    routing::{
        handler::{HandlerFuture, ReceivedRequest},
        route::Route,
    },
};
use crate::{
    base::{
        Executed, FULL, Handover, HandoverNote, HandoverStep, Reason, ResponseKind, Sentence::NotKeyed,
        Status, scheduling::requeue,
    },
    call::{Context, Response},
    codec::{Codecs, original_message},
    descriptor::{Idempotency, MethodLayout},
    idempotency::{
        Alias, AttachedCall, ExecutionLease, HandoverQuery, KeyedCall, KeyedCallAction, RequestKey,
        RequestWithSteps, Steps, Turn, http_record_owner,
        store::{RecordState, StoredResponse},
    },
    wire::Reservation,
};

impl RequestDispatcher {
    /// Starts a keyed call, unless the same request is running or has run.
    pub(super) fn dispatch_keyed(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        let context = &request.context;
        let request_id = require_request_id(context)?;
        let owner = self.gateways.record_owner(context)?;
        let key = RequestKey { caller: owner.as_ref(), method: route.id, request_id };
        let alias = self.alias_of(key, context);
        let steps = route.rerun_on_unknown.then(|| Steps::new(key, &route.name, &self.cache.local_journals));

        self.has_keyed_calls.get_or_init(|| ());
        if !context.is_in_process() {
            self.cache.records.warn_if_not_shared(&route.name);
        }

        // A stored response can be replayed by a server of another version, which could not convert it from bincode.
        if self.cache.records.has_store() {
            request.response_codecs = Codecs::ONLY_JSON;
        }
        let convert_with = route.method.map(|method| (method, request.response_codecs));
        let deadline = context.deadline().filter(|_| self.cache.records.is_shared());

        let response: HandlerFuture = match self.look_up(route, key, &request) {
            // Detached, because the outcome of a claimed request must be recorded even if the client gives up.
            KeyedCallAction::ClaimFromStore(claim) => {
                let (claimed_route, admission) = (Arc::clone(route), Arc::clone(&self.admission));

                self.detach(route, request, |mut request| async move {
                    // A call that waits for another process must not keep others from running.
                    let claimed = claim.resolve_with(|| request.permits.server = None).await;
                    match claimed {
                        Ok(lease) => execute(claimed_route, request, admission, lease, alias, steps).await,
                        Err(recorded) => replay(&recorded?, &request.context, None),
                    }
                })
            }
            KeyedCallAction::Run(lease) => self.detach(route, request, |request| {
                execute(Arc::clone(route), request, Arc::clone(&self.admission), lease, alias, steps)
            }),
            KeyedCallAction::Wait(response) => Box::pin(await_attached(
                response,
                request.context.clone(),
                convert_with,
                request.permits.memory,
            )),
            KeyedCallAction::Return(recorded) => {
                Box::pin(ready(replay(&recorded?, &request.context, convert_with)))
            }
        };

        let Some(deadline) = deadline else { return Ok(response) };
        let timeout = self.cache.records.lease_timeout(key, deadline);
        Ok(Box::pin(async move {
            tokio::select! {
                biased;
                result = response => result,
                status = timeout => Err(status),
            }
        }))
    }

    /// Replies to a worker whose HTTP client this server cannot verify. The reply shows only whether the request has a record.
    #[cold]
    pub(super) async fn dispatch_lookup(
        self: Arc<Self>,
        route: Arc<Route>,
        context: Context,
    ) -> Result<Response, Status> {
        let (route, context) = (&route, &context);
        self.gateways.check_lookup(route, context).await?;
        if context.head().is_query() {
            return self.dispatch_query(route, context, false)?.await;
        }

        let owner = self.gateways.record_owner(context)?;
        let key =
            RequestKey { caller: owner.as_ref(), method: route.id, request_id: require_request_id(context)? };
        let query = HandoverQuery {
            key,
            turn: Handover::LOOKUP.turn,
            target: 0,
            is_note_optional: true,
            is_unverified: false,
            worker: context.identity(),
            timeout: Duration::ZERO,
        };
        let note = self.cache.handovers.handle_query(Instant::now().into_std(), query).await?;

        Err(if note.has_record { hidden_record_error() } else { runs_at_port_error() })
    }

    /// Returns the name under which lookups must find a request, if a layer has replaced its HTTP client.
    fn alias_of(&self, key: RequestKey<'_>, context: &Context) -> Option<Box<Alias>> {
        let gets_lookups = self.gateways.workers.is_some() && !self.cache.records.is_shared();
        let client = context.http_caller().filter(|_| gets_lookups)?.identity.as_ref().map(http_record_owner);
        let timeout = context.head().timeout.unwrap_or(Duration::MAX);

        (client.as_ref() != key.caller)
            .then(|| Box::new(Alias::new(&self.cache.handovers, key, client, timeout)))
    }

    /// Waits until a keyed call may run, unless it has a record. Returns its permit, or the refusal for which it must not run.
    pub(super) async fn admit_keyed(
        &self,
        route: &Route,
        method: usize,
        context: &Context,
        message: &Bytes,
    ) -> Result<(Option<RunPermit>, Option<Status>), Status> {
        let owner = self.gateways.record_owner(context)?;
        let key =
            RequestKey { caller: owner.as_ref(), method: route.id, request_id: require_request_id(context)? };

        self.check_absence();
        let (wait, turn) = (context.head().queue.wait, turn_of(context));
        let now = || Instant::now().into_std();
        let has_answer = |reads_store: bool| async move {
            self.cache.handovers.has_answer_in_memory(now(), key, turn)
                || reads_store && self.may_be_in_store(route, key, context, message).await
        };

        // A call that does not wait here finds a shared record at the next server.
        let reads_store = !self.cache.records.is_shared() || wait.is_none_or(|wait| !wait.max().is_zero());
        if context.is_replay_only() || has_answer(reads_store).await {
            return Ok((None, None));
        }

        // A repeat can overtake this call. Its record must be found before it expires.
        let answered = async {
            loop {
                tokio::time::sleep(self.cache.records.recheck_interval()).await;
                if has_answer(true).await {
                    return;
                }
            }
        };
        let status = tokio::select! {
            biased;
            admitted = self.admission.admit(method, context, wait) => match admitted {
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

    /// Returns an error if a call has no record, and a note or a drain sends it to another server.
    #[cfg(feature = "tower")]
    pub(super) async fn check_stays(
        &self,
        route: &Route,
        context: &Context,
        message: &Bytes,
    ) -> Result<(), Status> {
        let Some(turn) = turn_of(context) else { return Ok(()) };
        let owner = self.gateways.record_owner(context)?;
        let key =
            RequestKey { caller: owner.as_ref(), method: route.id, request_id: require_request_id(context)? };

        self.check_absence();
        let now = Instant::now().into_std();
        let is_drained = context.is_replay_only()
            && context.retry().is_none()
            && !self.cache.handovers.has_answer_in_memory(now, key, Some(turn));
        let note = self.cache.handovers.blocking_note(now, key, turn).map(Status::from);
        match note.or_else(|| is_drained.then(draining_error)) {
            Some(refusal) if !self.may_be_in_store(route, key, context, message).await => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Replies to the query of a handover, for the caller in `context`. `is_rejected` is true if it has not passed all layers.
    pub(super) fn dispatch_query(
        &self,
        route: &Route,
        context: &Context,
        is_rejected: bool,
    ) -> Result<HandlerFuture, Status> {
        let head = context.head();
        let Some(&Handover { turn, step: HandoverStep::Query { target, is_note_optional } }) =
            head.handover.as_deref()
        else {
            unreachable!("`dispatch` has handled the other calls that never run their method")
        };

        let owner = self.gateways.record_owner(context)?;
        let key =
            RequestKey { caller: owner.as_ref(), method: route.id, request_id: require_request_id(context)? };
        self.has_keyed_calls.get_or_init(|| ());
        self.check_absence();

        let timeout = head.timeout.unwrap_or(Duration::MAX);
        let is_unverified = is_rejected && context.request_id_owner().is_none();
        let worker = context.identity().filter(|_| context.is_lookup_only());
        let query = HandoverQuery { key, turn, target, is_note_optional, is_unverified, worker, timeout };
        let note = self.cache.handovers.handle_query(Instant::now().into_std(), query);
        Ok(Box::pin(async move { Err(note.await?.into()) }))
    }

    /// Returns the reply to a query as an error, if it needs neither code of the user nor a store. The query then gets no task.
    pub(super) fn reply_from_memory(&self, route: &Route, context: &Context) -> Result<(), Status> {
        let may_wait = self.has_layers() || self.cache.records.has_store() || context.is_lookup_only();
        if may_wait || route.idempotency != Idempotency::Keyed {
            return Ok(());
        }

        let mut reply = self.dispatch_query(route, context, false)?;
        match reply.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())) {
            Poll::Ready(Err(note)) => Err(note),
            _ => Ok(()),
        }
    }

    /// Replies to a client which reports that requests have passed this server by. The report has no credentials, because the cause
    /// can be that the server rejects them. Its only effect is that keyed calls ask another server first.
    #[inline]
    pub(super) fn handle_missed(&self, context: &Context) -> Result<(), Status> {
        let head = context.head();
        if head.handover.as_ref().is_none_or(|handover| handover.step != HandoverStep::Missed) {
            return Ok(());
        }

        let timeout = head.timeout.unwrap_or(Duration::MAX).min(Handover::UNVERIFIED_TIMEOUT_MAX);
        self.cache.handovers.handle_missed(Instant::now().into_std(), Some(timeout));
        Err(HandoverNote { was_missed: true, ..HandoverNote::default() }.into())
    }

    /// Counts this server as missed if its node was absent. The calls that have waited in its connections or in its queue
    /// meanwhile would otherwise run before the report of any client.
    fn check_absence(&self) {
        let Some(node) = self.node.as_ref().filter(|_| !self.cache.records.is_shared()) else { return };

        if let Some(age) = node.time_since_absence() {
            self.cache.handovers.handle_absence(Instant::now().into_std(), age);
        }
    }

    /// Returns whether the request of a call that a layer has rejected has a record, or whether that cannot be found out quickly.
    #[cfg(feature = "tower")]
    pub(super) async fn may_have_record(&self, route: &Route, context: &Context, message: &Bytes) -> bool {
        /// A rejection must stay quick while the store is slow.
        const READ_TIMEOUT: Duration = Duration::from_millis(500);

        let (Ok(owner), Some(request_id)) = (self.gateways.record_owner(context), context.request_id())
        else {
            return false;
        };
        let key = RequestKey { caller: owner.as_ref(), method: route.id, request_id };

        let (records, now) = (&self.cache.records, Instant::now().into_std());
        let is_in_memory = records.has_record(records.secret().record_id(key));
        if is_in_memory || !records.has_store() {
            return is_in_memory;
        }

        let claim = self.with_call(route, key, context, message, |call| records.store_claim(now, call));
        let time_left =
            context.deadline().map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(now));
        let read = tokio::time::timeout(READ_TIMEOUT.min(time_left / 2), records.read_for_rejection(claim));
        read.await != Ok(Some(RecordState::Missing))
    }

    /// Returns true also if the store cannot be read, so that the claim reports the error.
    async fn may_be_in_store(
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

        let claim = self.with_call(route, key, context, message, |call| {
            records.store_claim(Instant::now().into_std(), call)
        });
        !matches!(records.read_record(&claim).await, Ok(RecordState::Missing))
    }

    /// Looks up the record of a request, and claims its id if it has none.
    fn look_up(&self, route: &Route, key: RequestKey<'_>, request: &ReceivedRequest) -> KeyedCallAction {
        let mut action = self.with_call(route, key, &request.context, &request.payload, |call| {
            self.check_absence();
            self.cache.begin(Instant::now().into_std(), call)
        });
        if let (KeyedCallAction::ClaimFromStore(claim), Some(method)) = (&mut action, route.method) {
            claim.include_legacy_records(
                key,
                request.context.connection_identity(),
                method,
                &request.payload,
            );
        }
        action
    }

    /// Passes a call to `use_call` with the forms of its arguments that identify it.
    fn with_call<T>(
        &self,
        route: &Route,
        key: RequestKey<'_>,
        context: &Context,
        message: &Bytes,
        use_call: impl FnOnce(&KeyedCall<'_>) -> T,
    ) -> T {
        let canonical = route.method.and_then(|method| {
            // The portable form takes longer, and records in memory never meet another version of the types.
            let has_store = self.cache.records.has_store();
            let portable = if has_store { method.arguments.portable_message(message) } else { None };
            portable.or_else(|| method.arguments.canonical_message(message))
        });

        use_call(&KeyedCall {
            key,
            arguments: &original_message(message),
            canonical_arguments: canonical.as_deref(),
            retry: context.retry(),
            rerun_on_unknown: route.rerun_on_unknown,
            turn: turn_of(context),
        })
    }
}

fn turn_of(context: &Context) -> Option<Turn> {
    let handover = context.head().handover.as_ref()?;
    Some(Turn {
        number: handover.turn,
        has_searched: handover.step == HandoverStep::Run { has_searched: true },
        is_remote: context.has_connection(),
    })
}

fn draining_error() -> Status {
    let message = "the server is draining and accepts no new calls: it has no result for this request id";
    Status::new(Reason::Draining, Executed::No, message)
}

/// Checks that a request which holds its lease may run. It waits here only if it was expected to have a result.
async fn confirm_admission(
    route: &Route,
    request: &mut ReceivedRequest,
    admission: &Arc<Admission>,
) -> Result<(), Status> {
    let ReceivedRequest { context, permits, .. } = request;
    if context.is_replay_only() {
        return Err(draining_error());
    }
    if let Some(refusal) = permits.refusal.take().filter(|refusal| refusal.reason() != FULL) {
        return Err(refusal);
    }

    let Some(&method) = route.admission_index.get().filter(|_| permits.server.is_none()) else {
        return Ok(());
    };
    let wait = async {
        tokio::select! {
            biased;
            permit = admission.admit(method, context, None) => permit,
            () = context.cancelled() => {
                let message = "call rejected: it was cancelled or its deadline passed while it was queued on the server";
                Err(Status::new(Reason::DeadlineExceeded, Executed::No, message))
            }
        }
    };
    // Boxed, because few calls need it.
    permits.server = Some(Box::pin(wait).await?);
    Ok(())
}

/// Fixes the order in which an aborted call drops its parts. A retry must not run before the destructors of the handler have.
struct ClaimedExecution {
    execution: Execution,
    lease: ExecutionLease,
}

/// Runs a request, and records its response before returning it.
///
/// A request that did not run, because it was not admitted or its callers gave up while it was queued, leaves no record.
///
/// It is not an `async fn`, whose future would have room for each argument twice.
#[inline]
fn execute(
    route: Arc<Route>,
    request: ReceivedRequest,
    admission: Arc<Admission>,
    lease: ExecutionLease,
    alias: Option<Box<Alias>>,
    steps: Option<Box<Steps>>,
) -> impl Future<Output = Result<Response, Status>> {
    let execution = Execution::new(&route, request);
    let request = lease.running_request();
    match steps {
        Some(steps) => execution.request.context.set_running_request(RequestWithSteps { request, steps }),
        None => execution.request.context.set_running_request(request),
    }

    let mut claimed = ClaimedExecution { execution, lease };
    async move {
        let ClaimedExecution { execution, lease } = &mut claimed;
        lease.start_renewal();

        let mut is_released = false;
        let run = async {
            // Before the admission, because a rejected rerun renews the record of the request too.
            if execution.request.context.is_rerun() {
                Box::pin(Steps::load(&execution.request.context)).await?;
            }
            confirm_admission(&route, &mut execution.request, &admission).await?;
            // Only now, so that a request which this server has refused can run at another port.
            if let Some(alias) = alias
                && !Box::pin(alias.try_add(Instant::now().into_std())).await?
            {
                is_released = true;
                return Err(hidden_record_error().with_executed(Executed::No));
            }
            if lease.is_in_store() {
                // The store has woken this task, and the handler can block the only thread that polls sockets and timers.
                requeue().await;
            }
            (&mut *execution).await
        };
        let mut result = run.await;

        if lease.is_in_store() {
            result = Box::pin(lease.apply_report(&execution.request.context, result)).await;
        }
        if Steps::are_used(&execution.request.context) {
            lease.stays_unfinished = Box::pin(Steps::end_run(&execution.request.context, &mut result)).await;
        }
        if execution.request.context.response_extras().is_not_executed {
            lease.mark_not_executed();
            execution.request.context.response_extras().follows_unknown_run |= lease.is_rerun;
        }
        drop(claimed.execution);

        let result = result.map_err(|status| match status.reason() {
            // Unchanged, so that the client continues with another server.
            Reason::Draining => status,
            _ => claimed.lease.rejected_status(status),
        });
        let stored = result.as_ref().map(StoredResponse::new);
        if claimed.lease.is_in_store() {
            // Boxed, so that a record in memory needs no room for the operations of a store.
            Box::pin(claimed.lease.finish(stored)).await;
        } else {
            claimed.lease.complete(Instant::now().into_std(), stored);
        }

        // It has left no record here, but may have run at another port.
        if is_released { Err(hidden_record_error()) } else { result }
    }
}

/// Waits for the response of a request that another call has started.
async fn await_attached(
    response: AttachedCall,
    context: Context,
    convert_with: Option<(&MethodLayout, Codecs)>,
    _memory: Reservation,
) -> Result<Response, Status> {
    let aborted = |_| {
        let message = "the request was aborted while it ran, and it is not known what it did; check the data that the method \
                       changes before you send a new request id";
        Status::new(Reason::OutcomeUnknown, Executed::Unknown, message)
    };

    let (recorded, executed) = response.await.map_err(aborted)??;
    // Each client can then try another worker, and not only that of the first call.
    context.response_extras().is_not_executed |= executed != Executed::Yes;
    context.response_extras().follows_unknown_run = executed == Executed::Unknown;
    replay(&recorded, &context, convert_with)
}

/// Returns a response that this server has recorded. `convert_with` has the codecs of the client: the first call can have come
/// from a client of another version.
fn replay(
    recorded: &StoredResponse,
    context: &Context,
    convert_with: Option<(&MethodLayout, Codecs)>,
) -> Result<Response, Status> {
    context.response_extras().is_replayed = true;
    let response = recorded.to_response();
    let Some((method, codecs)) = convert_with else { return Ok(response) };
    let layout = if response.kind == ResponseKind::Ok { &method.ok } else { &method.err };
    let payload = layout.convert(&response.payload, codecs, false).map_err(|error| {
        Status::new(
            Reason::Unencodable,
            Executed::Yes,
            format!("cannot convert the recorded response for this client: {error}"),
        )
    })?;
    Ok(Response::new(response.kind, payload))
}

/// Rejects a call with a request id for a method that is not keyed: the client expects that the server recognizes a retry, and
/// this method would run again.
pub(super) fn not_keyed_error() -> Status {
    let message = format!(
        "call rejected: it has a request id, but {NotKeyed}, and a retry would run again; send it without a request id, or add \
         the parameter `request_id` to the server's method"
    );
    Status::new(Reason::RequestIdReused, Executed::No, message)
}

/// Returns the request id of a keyed call. Rejects the nil and the max UUID: they are defaults that programs forget to replace,
/// and the second request with such an id would get the response of the first.
fn require_request_id(context: &Context) -> Result<Uuid, Status> {
    let rejected = |message: String| {
        Status::new(Reason::UndecodableArguments, Executed::No, format!("call rejected: {message}"))
    };
    match context.request_id() {
        None => Err(rejected(
            "the method is keyed, but the call has no request id; send one, or compare both ends with `rpcnet schema check`"
                .to_owned(),
        )),
        Some(id) if id.is_nil() || id.is_max() => Err(rejected(format!(
            "the request id {id} is a placeholder; create an id for each request, such as `Uuid::new_v4()`"
        ))),
        Some(id) => Ok(id),
    }
}
