//! The runner of a worker: it finds the open requests that are due, and runs them without their callers.
//!
//! The runners of a cluster need no leader. Each run starts with the claim of its record, whose fence excludes the others.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::state::DurableCalls;
use crate::{
    base::{Status, lasting::LastingFault, log_limit::error_due, task},
    call::{Context, DrainNotice, PeerInfo},
    codec::Codecs,
    descriptor::MethodLayout,
    idempotency::{
        Demand, DurableRequest, DurableRun, DurableStore, Lane, NextRun, OpenRequest, Steps, Stop, resume,
        schedule,
        store::{RecordId, StoreError},
    },
    server::{
        keyed::{
            execute::{execute, json_message},
            request_name::RequestName,
        },
        routing::{
            handler::{CallPermits, ReceivedRequest},
            route::Route,
            versions::{check_keyed_fields, undecodable_arguments},
        },
    },
    wire::CallHead,
};

/// The time between two queries of an idle runner.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of runs of one lane on this worker. After an outage, its backlog must not take down the service that has just
/// returned.
const RUNS_PER_LANE_MAX: usize = 16;

/// The runs of one lane of one method on this worker.
struct LaneRuns {
    route: Arc<Route>,
    lane: Lane,
    room: Arc<Semaphore>,
    /// Whether the last query has used all of its room, so that more requests can be due.
    has_backlog: bool,
}

struct Runner {
    calls: Arc<DurableCalls>,
    drain_notice: Option<DrainNotice>,
    lanes: Vec<LaneRuns>,
    runs: JoinSet<()>,
}

/// Continues the open requests of these methods while the future is polled. A run that has started also continues afterwards, as a
/// detached call.
pub(crate) async fn continue_requests(
    calls: Arc<DurableCalls>,
    routes: Vec<Arc<Route>>,
    drain_notice: Option<DrainNotice>,
) -> Infallible {
    let records = Arc::clone(&calls.keyed.cache.records);
    let (Some(store), false) = (records.durable_store(), routes.is_empty()) else { return pending().await };

    let lanes = routes.iter().flat_map(|route| Lane::ALL.map(|lane| LaneRuns::new(route, lane))).collect();
    let mut runner = Runner { calls, drain_notice, lanes, runs: JoinSet::new() };
    let mut fault = LastingFault::default();

    loop {
        let result = runner.start_due(store).await;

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
    fn new(route: &Arc<Route>, lane: Lane) -> Self {
        let room = Arc::new(Semaphore::new(RUNS_PER_LANE_MAX));
        Self { route: Arc::clone(route), lane, room, has_backlog: false }
    }

    fn demand(&self) -> Demand {
        Demand { method_id: self.route.id.to_bits(), lane: self.lane, room: self.room.available_permits() }
    }
}

impl Runner {
    /// Starts as many due requests as the lanes have room for.
    async fn start_due(&mut self, store: &dyn DurableStore) -> Result<(), StoreError> {
        for lane in &mut self.lanes {
            lane.has_backlog = false;
        }
        let lanes =
            Vec::from_iter(self.lanes.iter_mut().filter(|lane| self.calls.may_continue(&lane.route.name)));
        if lanes.is_empty() {
            return Ok(());
        }

        let demands = Vec::from_iter(lanes.iter().map(|lane| lane.demand()));
        let mut due = store.take_due(self.calls.cluster_name(), &demands).await?;

        for (lane, demand) in lanes.into_iter().zip(demands) {
            let taken = Vec::from_iter(due.extract_if(.., |open| demand.includes(open)));
            lane.has_backlog = taken.len() >= demand.room;

            for open in taken {
                let Ok(permit) = Arc::clone(&lane.room).try_acquire_owned() else { break };

                let run =
                    run(Arc::clone(&self.calls), Arc::clone(&lane.route), open, self.drain_notice.clone());
                task::spawn_in(&mut self.runs, async move {
                    run.await;
                    drop(permit);
                });
            }
        }
        Ok(())
    }

    /// Waits until `next_poll`, or until a lane with a backlog has room for half of its runs.
    async fn wait_for_room(&mut self, next_poll: Instant) {
        let can_refill =
            |lane: &LaneRuns| lane.has_backlog && lane.room.available_permits() >= RUNS_PER_LANE_MAX / 2;

        loop {
            tokio::select! {
                biased;
                Some(_) = self.runs.join_next() => {
                    if self.lanes.iter().any(can_refill) {
                        return;
                    }
                }
                () = sleep_until(next_poll) => return,
            }
        }
    }
}

/// Runs an open request once. Its end is in the store and in the log, because it has no caller.
async fn run(
    calls: Arc<DurableCalls>,
    route: Arc<Route>,
    open: OpenRequest,
    drain_notice: Option<DrainNotice>,
) {
    let Some(method) = route.method else { return };
    let name = RequestName::of_stored(&open.request);
    let records = &calls.keyed.cache.records;
    let record = records.secret().record_id(name.key());

    if open.has_new_crash
        && let Some(next) = schedule::after_crash(record, open.history)
    {
        return postpone(&calls, record, &open.request, next).await;
    }

    let request = match receive(method, &open.request, drain_notice) {
        Ok(request) => request,
        Err(status) => {
            let next = schedule::after_failure(record, open.history, Stop::without_step(status.error_text()));
            return postpone(&calls, record, &open.request, next).await;
        }
    };
    let Some(claim) = resume(records, name.key(), &open) else { return };

    let durable = DurableRun {
        request: Arc::new(open.request),
        history: Some(open.history),
        warned_calls: calls.warned_calls.clone(),
    };
    let steps =
        Steps::new(name.key(), &route.name, route.method, &calls.keyed.cache.local_journals, Some(durable));
    let claimed_route = Arc::clone(&route);
    let admission = Arc::clone(&calls.keyed.admission);

    let running = calls.detached.start(&route, request, |request| async move {
        match claim.resolve_with(|| {}).await {
            Ok(lease) => execute(claimed_route, request, admission, lease, None, Some(steps)).await,
            Err(recorded) => Ok(recorded?.to_response()),
        }
    });

    // A server that has stopped aborts its detached calls when it drops them.
    drop(calls);
    let _ = running.await;
}

/// Returns a stored request as if its caller had just sent it.
fn receive(
    method: &MethodLayout,
    stored: &DurableRequest,
    drain_notice: Option<DrainNotice>,
) -> Result<ReceivedRequest, Status> {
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

    let request = ReceivedRequest {
        context: Context::new(head, None, &Arc::new(peer)),
        payload: json_message(&stored.arguments),
        items: None,
        response_codecs: Codecs::ONLY_JSON,
        permits: CallPermits::default(),
    };

    // A worker that lacks an argument or a field, as after a rollback, leaves the request to one that knows it.
    let checked = method.arguments.check_argument_names(&request.payload);
    checked.map_err(|error| undecodable_arguments(method, &request, &error))?;
    check_keyed_fields(Some(method), &request)?;
    Ok(request)
}

/// Sets the next run of a request that does not run now.
async fn postpone(calls: &DurableCalls, record: RecordId, request: &DurableRequest, next: NextRun) {
    let DurableRequest { method, request_id, .. } = request;
    let (caller, error) = (request.caller(), next.stop.error.as_deref());

    if next.run_in.is_none() {
        tracing::error!(target: Steps::LOG_TARGET, method, caller, %request_id, error, "a durable request waits for an operator");
    } else if let Some(due) = error_due("postponed request", method, error.unwrap_or_default()) {
        tracing::warn!(target: Steps::LOG_TARGET, method, caller, %request_id, error, suppressed = due.suppressed, "a durable request runs again later");
    }

    // After an error, the request is due again after one lease.
    let records = &calls.keyed.cache.records;
    if let Some(store) = records.durable_store()
        && let Err(error) = store.schedule(record, &next).await
    {
        records.handle_side_error(&error);
    }
}
