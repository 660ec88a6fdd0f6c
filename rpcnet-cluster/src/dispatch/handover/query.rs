//! Asks one worker for the record of a request id, and tells it where the request goes.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    CallOptions, Code, Executed, Reason, Request, Status,
    workspace::{CallSpan, Failure, FailureKind, Handover, ServerRecords},
};
use tokio::time::Instant;

use crate::{
    dispatch::{
        attempt::{may_be_draining, record_fault},
        attempt_recorder::now,
        call::Call,
        turn::Reply,
        verdict::{Cost, Verdict},
    },
    endpoint::Endpoint,
};

/// The time without a reply after which the worker gets a ping. Further calls then avoid a connection that may be dead.
const PING_DELAY: Duration = Duration::from_millis(250);
/// The time after the ping from which a new connection decides whether the worker is reachable.
const PONG_TIMEOUT: Duration = Duration::from_millis(500);
/// The time for which calls wait for a silent worker after the first failed connection. Gossip usually reports its failure earlier.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The time between two connections to such a worker.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A query contains arguments up to this size. Sending them costs less than a second query, which a layer that reads them would need.
const INCLUDED_BYTES_MAX: usize = 16 << 10;

/// A worker that has not replied, and the cause.
pub(super) type QueryFailure = (Arc<Endpoint>, Status);

/// Sends a query to a worker, unless it shares the records of `target`.
///
/// `target` is `None` if the query goes to the target itself. The status of a failure has [`Executed::No`].
pub(super) async fn ask(
    call: &Call<'_>,
    span: &CallSpan,
    worker: &Arc<Endpoint>,
    query: Handover,
    target: Option<&ServerRecords>,
) -> Result<Reply, Status> {
    let Some(records) = reach(call, worker, target).await? else { return Ok(Reply::Unreachable) };
    if target.is_some_and(|target| target.id == records.id) {
        return Ok(Reply::SameRecords);
    }

    let is_short = call.request.arguments_len() > INCLUDED_BYTES_MAX;
    let send = async {
        match send_query(call, span, worker, query, is_short).await {
            Err(failure) if is_short && failure.status.reason() == Reason::UndecodableArguments => {
                send_query(call, span, worker, query, false).await
            }
            result => result,
        }
    };

    let started_at = Instant::now();
    let result = tokio::select! {
        biased;
        result = send => result,
        () = left_registry(call, worker) => return Ok(Reply::Unreachable),
        () = found_unreachable(call, worker, target, started_at) => return Ok(Reply::Unreachable),
    };

    // A layer can respond in place of the method. It will do the same for the call.
    let Err(Failure { kind, status }) = result else { return Ok(Reply::Rejected) };
    match kind {
        FailureKind::Note(note) => Ok(Reply::Note(note)),
        // A draining worker replies to queries for as long as it has records.
        _ if status.reason() == Reason::Draining => Ok(Reply::Unreachable),
        _ if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => Ok(Reply::Denied),
        _ if is_rejection(&status) => Ok(Reply::Rejected),
        _ => Err(query_error(status)),
    }
}

/// Connects to a worker other than the target. Returns `None` if it cannot be reached.
///
/// Unless the target has a shared store, this waits for a worker that has just become silent. Its process can be paused or its
/// threads blocked, and it then still has its records.
pub(super) async fn reach(
    call: &Call<'_>,
    worker: &Arc<Endpoint>,
    target: Option<&ServerRecords>,
) -> Result<Option<ServerRecords>, Status> {
    match worker.open_records() {
        Some(records) => Ok(Some(records)),
        // Boxed, because each query would otherwise have room for several timers.
        None => Box::pin(reconnect(call, worker, target)).await,
    }
}

async fn reconnect(
    call: &Call<'_>,
    worker: &Arc<Endpoint>,
    target: Option<&ServerRecords>,
) -> Result<Option<ServerRecords>, Status> {
    let needs_records = target.is_some_and(|target| !target.is_shared);
    let may_be_paused =
        || needs_records && worker.silent_since().is_some_and(|since| now() < since + PAUSE_MAX);
    let may_be_draining = || worker.last_connect_error().is_some_and(|error| error.may_be_draining());
    if worker.is_unreachable(now()) && !may_be_draining() && !may_be_paused() {
        return Ok(None);
    }

    let deadline = call.deadline;
    loop {
        let connected = tokio::select! {
            biased;
            connected = connect(worker, deadline.into()) => connected,
            () = left_registry(call, worker), if may_be_paused() => return Ok(None),
        };

        match connected {
            Ok(records) => return Ok(Some(records)),
            Err(status) if worker.last_connect_error().is_none() => return Err(status),
            Err(_) if !may_be_paused() => return Ok(None),
            Err(status) if now() + RECONNECT_DELAY >= deadline => return Err(query_error(status)),
            Err(_) => tokio::time::sleep(RECONNECT_DELAY).await,
        }
    }
}

/// The query has the metadata of the call, so that the layers of the worker find the same caller.
async fn send_query(
    call: &Call<'_>,
    span: &CallSpan,
    worker: &Arc<Endpoint>,
    query: Handover,
    omits_arguments: bool,
) -> Result<(), Failure> {
    let timeout = call.time_left(now());
    let mut options = CallOptions::new().timeout(timeout).or(&call.request.options);
    if let Some(trace) = span.trace() {
        options = options.trace(trace);
    }
    let mut request = Request { options, wait_for_capacity: true, ..call.request.clone_without_items() };
    if omits_arguments {
        request.omit_arguments();
    }

    let _in_flight = worker.track_in_flight();
    let process_id = worker.connected_process();
    let result = worker.channel().invoke_attempt(&mut request, query.into()).await.map(drop);
    result.inspect_err(|failure| record_fault(worker, call.request.method, process_id, failure))
}

/// Completes when the registry no longer has this worker.
async fn left_registry(call: &Call<'_>, worker: &Endpoint) {
    let mut registry = call.shared.registry.watch();
    let has_left = registry
        .wait_for(|snapshot| snapshot.workers.iter().all(|other| other.instance() != worker.instance()));

    // If the source of the registry has ended, the last snapshot stays valid.
    if has_left.await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Completes if the worker is silent, and a new connection fails. A static list has no other way to find this out.
async fn found_unreachable(
    call: &Call<'_>,
    worker: &Arc<Endpoint>,
    target: Option<&ServerRecords>,
    since: Instant,
) {
    tokio::time::sleep_until(since + PING_DELAY).await;
    worker.channel().ping_if_silent_since(since);
    tokio::time::sleep(PONG_TIMEOUT).await;

    if !matches!(reach(call, worker, target).await, Ok(None)) {
        std::future::pending::<()>().await;
    }
}

/// Connects to a worker, also if it is draining, and returns what it has announced about its records.
pub(super) async fn connect(worker: &Arc<Endpoint>, deadline: Instant) -> Result<ServerRecords, Status> {
    worker.handle_picked(Instant::now());

    match worker.ready(deadline).await {
        Ok(()) => worker.channel().server_records().ok_or_else(|| {
            Status::new(
                Reason::ConnectionLost,
                Executed::No,
                format!("the connection to {worker} was closed"),
            )
        }),
        Err(status) if may_be_draining(&status) => {
            let records = tokio::time::timeout_at(deadline, worker.channel().draining_server_records()).await;
            records.ok().flatten().ok_or(status)
        }
        Err(status) => Err(status),
    }
}

/// Returns whether a status shows that the worker does not run this call: it lacks the method or does not accept the caller, or it
/// drains and has no record.
pub(super) fn is_rejection(status: &Status) -> bool {
    // A worker that cannot verify the HTTP client of a gateway can have its record from another gateway.
    let is_final = status.code() == Code::FailedPrecondition && status.reason() == Reason::PermissionDenied;
    let is_refused = matches!(Verdict::of(status).cost, Cost::Refusal | Cost::UnknownField) && !is_final;

    let rejects_all =
        matches!(status.reason(), Reason::Draining | Reason::UnknownMethod | Reason::RequestIdReused);
    status.executed() == Executed::No && (is_refused || rejects_all)
}

/// Returns the error of an attempt whose query has failed. A query runs nothing, so its outcome is never unknown.
fn query_error(status: Status) -> Status {
    let message = format!("cannot check whether this worker has run the request id: {}", status.message());
    let error = Status::with_code(status.code(), status.reason(), Executed::No, message);
    match status.retry_after() {
        Some(delay) => error.with_retry_after(delay),
        None => error,
    }
}
