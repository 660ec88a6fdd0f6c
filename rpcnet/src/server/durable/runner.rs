//! The runner of a worker: it claims the open requests that are due, and runs them without their callers.
//!
//! The runners of a cluster need no leader, because the fence of each claim excludes the others.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    arguments,
    execute::{Origin, execute},
    held_request::HeldRequest,
    pace::START_TIME_MIN,
    report, schedule,
    state::{DurableCalls, Engine},
    steps::unreadable,
};
use crate::{
    base::{Status, lasting::LastingFault, task},
    call::{Context, DrainNotice, PeerInfo},
    codec::Codecs,
    descriptor::MethodLayout,
    idempotency::{ClaimedRequest, Demand, DurableRequest, Lane, NextRun, WriteKind, store::StoreError},
    server::{
        keyed::confirm_admission,
        routing::{
            handler::{CallPermits, ReceivedRequest},
            route::Route,
        },
    },
    wire::CallHead,
};

/// The time between two queries of an idle runner.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of runs of one lane that this worker starts at once. After an outage, its backlog must not take down the service that has
/// just returned. `pace.rs` has the time for which a run counts as starting.
const STARTS_PER_LANE_MAX: usize = 16;

/// The maximum number of runs of one lane. The three lanes of a method stay below the number of calls at which it counts as hanging.
const RUNS_PER_LANE_MAX: usize = 512;

/// The runs of one lane of one method on this worker.
struct LaneRuns {
    route: Arc<Route>,
    method: &'static MethodLayout,
    lane: Lane,
    starts: Arc<Semaphore>,
    runs: Arc<Semaphore>,
    /// Whether the last query has used all of its room, so that more requests can be due.
    has_backlog: bool,
}

struct Runner {
    calls: Arc<DurableCalls>,
    drain_notice: Option<DrainNotice>,
    lanes: Vec<LaneRuns>,
    runs: JoinSet<()>,
    start_ended: Arc<Notify>,
    /// The time since which this runner leaves the expired claims to their holders.
    defers_since: Option<Instant>,
}

/// The place of a run among the starts of its lane.
struct Start {
    _permit: OwnedSemaphorePermit,
    ended: Arc<Notify>,
}

impl Drop for Start {
    fn drop(&mut self) {
        self.ended.notify_one();
    }
}

/// Continues the open requests of these methods while the future is polled. A run that has started also continues afterwards, as a
/// detached call.
pub(crate) async fn continue_requests(
    calls: Arc<DurableCalls>,
    routes: Vec<Arc<Route>>,
    drain_notice: Option<DrainNotice>,
) -> Infallible {
    if routes.is_empty() {
        return pending().await;
    }

    let lanes =
        routes.iter().flat_map(|route| Lane::ALL.map(|lane| LaneRuns::new(route, lane))).flatten().collect();
    let mut runner = Runner {
        calls,
        drain_notice,
        lanes,
        runs: JoinSet::new(),
        start_ended: Arc::default(),
        defers_since: None,
    };
    let mut fault = LastingFault::default();

    loop {
        let result = runner.start_due().await;

        let now = Instant::now();
        match result {
            Err(error) if let Some(seconds) = fault.handle_failure(now.into_std()) => {
                tracing::warn!(%error, seconds, "cannot read the open requests of durable methods");
            }
            Ok(()) if let Some(seconds) = fault.handle_success(now.into_std()) => {
                tracing::info!(seconds, "the open requests of durable methods are read again");
            }
            _ => {}
        }
        runner.wait_for_room(now + POLL_INTERVAL).await;
    }
}

impl LaneRuns {
    fn new(route: &Arc<Route>, lane: Lane) -> Option<Self> {
        Some(Self {
            route: Arc::clone(route),
            method: route.durable_method()?,
            lane,
            starts: Arc::new(Semaphore::new(STARTS_PER_LANE_MAX)),
            runs: Arc::new(Semaphore::new(RUNS_PER_LANE_MAX)),
            has_backlog: false,
        })
    }

    fn room(&self) -> usize {
        self.starts.available_permits().min(self.runs.available_permits())
    }

    fn includes(&self, claimed: &ClaimedRequest) -> bool {
        (self.route.id.to_bits(), self.lane) == (claimed.request.method_id, claimed.history.lane)
    }
}

impl Runner {
    /// Starts as many due requests as the lanes have room for.
    async fn start_due(&mut self) -> Result<(), StoreError> {
        let takes_expired = self.may_take_expired();
        let Self { calls, drain_notice, lanes, runs, start_ended, .. } = self;

        for lane in lanes.iter_mut() {
            lane.has_backlog = false;
        }
        let lanes = Vec::from_iter(lanes.iter_mut().filter(|lane| calls.may_continue(&lane.route.name)));
        if lanes.is_empty() {
            return Ok(());
        }

        let demand_of = |lane: &LaneRuns| Demand {
            method_id: lane.route.id.to_bits(),
            lane: lane.lane,
            room: lane.room(),
        };
        let demands = Vec::from_iter(lanes.iter().map(|lane| demand_of(lane)));
        let mut due = calls.engine.take_due(calls.cluster_name(), &demands, takes_expired).await?;

        for (lane, demand) in lanes.into_iter().zip(demands) {
            let taken = Vec::from_iter(due.extract_if(.., |claimed| lane.includes(claimed)));
            lane.has_backlog = taken.len() >= demand.room;

            for claimed in taken {
                let take = |permits: &Arc<Semaphore>| {
                    Arc::clone(permits).try_acquire_owned().expect("the lane has room")
                };
                let start = Start { _permit: take(&lane.starts), ended: Arc::clone(start_ended) };
                let run_permit = take(&lane.runs);

                // Without a backlog, a move would only delay the request, as after an operator's retry.
                let leaves_lane =
                    lane.has_backlog && !claimed.has_crashed && schedule::is_overdue(claimed.history);

                let request = receive(lane.method, &claimed.request, drain_notice.clone());
                let (engine, route, method) =
                    (Arc::clone(&calls.engine), Arc::clone(&lane.route), lane.method);
                let running = calls.detached.start(&lane.route, request, |request| async move {
                    if leaves_lane {
                        move_to_lasting(&engine, claimed, start).await;
                    } else {
                        resume(&engine, &route, method, request, claimed, start).await;
                    }
                    Err(has_no_caller())
                });

                task::spawn_in(runs, async move {
                    let _ = running.await;
                    drop(run_permit);
                });
            }
        }
        Ok(())
    }

    /// After a stall of the store, all claims have expired, and their holders need a moment to renew them.
    fn may_take_expired(&mut self) -> bool {
        let records = self.calls.engine.records();
        if !records.may_have_delayed_renewals(Instant::now()) {
            self.defers_since = None;
            return true;
        }

        // The wait has a limit, and starts only when the store works again.
        if records.store_health().is_some_and(|health| health.error.is_some()) {
            self.defers_since = None;
        }
        !records.may_have_delayed_renewals(*self.defers_since.get_or_insert_with(Instant::now))
    }

    /// Waits until `next_poll`, or until a lane with a backlog has room for half of its starts.
    async fn wait_for_room(&mut self, next_poll: Instant) {
        let can_refill = |lane: &LaneRuns| lane.has_backlog && lane.room() >= STARTS_PER_LANE_MAX / 2;

        while !self.lanes.iter().any(can_refill) {
            tokio::select! {
                biased;
                () = sleep_until(next_poll) => return,
                () = self.calls.engine.runner_needed.notified() => return,
                () = self.start_ended.notified() => {}
                Some(_) = self.runs.join_next() => {}
            }
        }
        while self.runs.try_join_next().is_some() {}
    }
}

/// Runs a request that the `start` in `call` has just stored. The run takes over its permit and its memory, and has no caller.
pub(super) fn run_started(
    calls: &DurableCalls,
    route: &Arc<Route>,
    call: ReceivedRequest,
    held: HeldRequest,
    origin: Origin,
) {
    let Some(method) = route.durable_method() else { return };
    let mut request = receive(method, &held.request, call.context.drain_notice().cloned());
    request.permits = CallPermits { _connection: None, ..call.permits };

    let origin = if origin == Origin::NewRequest { Origin::Start } else { Origin::Runner };
    let (engine, run_route) = (Arc::clone(&calls.engine), Arc::clone(route));
    let running = calls.detached.start(route, request, |request| async move {
        execute(&engine, &run_route, request, held, origin).await;
        Err(has_no_caller())
    });

    // A call whose response is dropped would count as abandoned.
    task::spawn(running);
}

fn has_no_caller() -> Status {
    report::incomplete(report::Outlook::Retried, "its run has no caller")
}

/// Releases a request to the end of [`Lane::Lasting`] without running it.
async fn move_to_lasting(engine: &Engine, claimed: ClaimedRequest, _start: Start) {
    let held = HeldRequest::new(engine.records(), claimed);
    let mut next = held.unchanged_run(Duration::ZERO);

    next.history.lane = Lane::Lasting;
    let _ = held.end(WriteKind::Release(next)).await;
}

/// Runs an open request once. Its end is in the store and in the log, because it has no caller.
async fn resume(
    engine: &Engine,
    route: &Arc<Route>,
    method: &MethodLayout,
    mut request: ReceivedRequest,
    claimed: ClaimedRequest,
    start: Start,
) {
    let has_crashed = claimed.has_crashed;
    let held = HeldRequest::new(engine.records(), claimed);

    if let Some(next) = postponement(method, &held, has_crashed) {
        report::log_postponed(&held.request, &next);
        let _ = held.end(WriteKind::Release(next)).await;
        return;
    }

    // The run keeps its start while it waits, so a full method takes no further requests from other workers.
    if confirm_admission(route, &mut request, &engine.keyed.admission).await.is_err() {
        let next = held.unchanged_run(POLL_INTERVAL);
        let _ = held.end(WriteKind::Release(next)).await;
        return;
    }

    // The requests of a crashed worker wait in this lane, and must continue soon. Undos share it, so a slow start of theirs would
    // delay those requests.
    let is_urgent = held.history.lane == Lane::Unfailed;
    let start_time = || if is_urgent { START_TIME_MIN } else { engine.pace(route).start_time() };

    let started_at = Instant::now();
    let mut run = std::pin::pin!(execute(engine, route, request, held, Origin::Runner));

    // The runs that end meanwhile can extend the time.
    loop {
        let start_ends_at = started_at + start_time();
        if start_ends_at <= Instant::now() {
            break;
        }
        if timeout_at(start_ends_at, &mut run).await.is_ok() {
            return;
        }
    }
    drop(start);
    run.await;
}

/// Returns the next run of a request that must not run now.
fn postponement(method: &MethodLayout, held: &HeldRequest, has_crashed: bool) -> Option<NextRun> {
    if has_crashed && let Some(next) = schedule::after_crash(held.claim.record, held.history) {
        return Some(next);
    }

    // A worker that lacks an argument or a field, as after a rollback, leaves the request to one that knows it.
    let error =
        arguments::check_stored(method, &held.request.arguments, held.facts.accepts_dropped_fields).err()?;
    Some(schedule::after_failure(held.claim.record, held.history, unreadable(None, &error).to_stop()))
}

/// Returns the call that the handler of a stored request sees.
fn receive(
    method: &MethodLayout,
    stored: &DurableRequest,
    drain_notice: Option<DrainNotice>,
) -> ReceivedRequest {
    let head = CallHead {
        request_id: Some(stored.request_id),
        trace: stored.trace.map(Box::new),
        ..CallHead::plain(method.descriptor.path)
    };
    let peer = PeerInfo {
        identity: stored.identity.clone(),
        accepted_at: Some(Instant::now().into_std()),
        drain_notice,
        ..PeerInfo::default()
    };

    ReceivedRequest {
        context: Context::new(head, None, &Arc::new(peer)),
        payload: Bytes::new(),
        items: None,
        response_codecs: Codecs::ONLY_JSON,
        permits: CallPermits::default(),
    }
}
