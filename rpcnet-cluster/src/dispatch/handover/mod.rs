//! Hands a request id over to the worker that will run it, so that no other worker runs it too.
//!
//! Workers that do not share a store each have their own records. The worker of a request id changes when it is ejected, drains or
//! refuses the call, and when another worker joins. Before such an attempt, the client therefore sends a query to each other worker
//! that can have the record, or that a later call can select. `owners` finds these workers, and `query` asks one of them.
//!
//! | reply | consequence |
//! |---|---|
//! | the worker has the record | the attempt goes there |
//! | it has noted the target, and names further targets | the client asks those too |
//! | it has accepted a later turn | the client starts again with a later one |
//! | it was missed by another client | the client also asks the next worker |
//! | it never runs this call | the client continues without it |
//! | it has just become silent | the client waits a few seconds, or until gossip reports its failure |
//! | it cannot be reached, or denies access | the client continues without it, and `missed` reports this to it later |
//! | it fails in another way, for example in its store, or it has no handovers | the attempt fails |
//!
//! Two clients cannot both run the request if they contact one common worker. That worker names the target of the earlier turn to the
//! later turn. The later turn then finds the record there, or leaves a note that blocks the earlier one. See `rpcnet::workspace::Handover`.

mod missed;
mod owners;
mod query;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rpcnet::{
    Executed,
    workspace::{CallSpan, Handover, HandoverNote, HandoverStep, ServerRecords, text::Printable},
};

use self::{
    missed::report_missed,
    owners::{is_only_owner, possible_owners},
    query::QueryFailure,
};
use super::{
    attempt::connect_deadline,
    attempt_recorder::now,
    call::Call,
    plan::Plan,
    turn::{Release, Turn, TurnEnd, name_of},
};
use crate::{
    base::{NodeId, jittered_backoff},
    endpoint::Endpoint,
    registry::FailedWorker,
};

/// The time after its start until which a call waits for a worker that a note names and the registry lacks. Gossip announces a new
/// worker within one second.
const UNKNOWN_WORKER_WAIT: Duration = Duration::from_secs(2);

/// The handover before one attempt.
pub(super) struct HandoverRun<'a> {
    plan: &'a Plan<'a>,
    call: &'a Call<'a>,
    span: &'a CallSpan,
}

impl<'a> HandoverRun<'a> {
    pub(super) fn new(plan: &'a Plan<'a>, span: &'a CallSpan) -> Self {
        Self { plan, call: plan.call(), span }
    }

    /// Returns the first turn of a call if its target is connected and it has no worker to ask.
    /// Most keyed calls then need no [`run`](Self::run).
    pub(super) fn turn_without_queries(
        &self,
        now: Instant,
        target: &Arc<Endpoint>,
        is_id_unsent: bool,
    ) -> Option<Handover> {
        if !self.plan.is_new() || self.plan.schedule().pinned_to().is_some() {
            return None;
        }

        let records = target.channel().server_records()?;

        // No worker has the record of an unsent id. It needs no notes either, because only this call can repeat it.
        if !is_id_unsent {
            let snapshot = self.call.shared.registry.snapshot();
            if !is_only_owner(now, self.plan, &snapshot, target, &records) {
                return None;
            }
            report_missed(
                self.call,
                snapshot.failed_workers.iter().map(FailedWorker::id).collect(),
                &records,
            );
        }
        Some(Handover { turn: turn_after(0), step: HandoverStep::Run { has_searched: is_id_unsent } })
    }

    /// Takes turns until the attempt can go to `target`, or to the worker that keeps the request id.
    pub(super) async fn run(
        &self,
        target: Arc<Endpoint>,
        is_id_unsent: bool,
    ) -> Result<Release, QueryFailure> {
        if is_id_unsent {
            // The attempt depends on the store of its worker.
            self.connect(&target).await?;
            return Ok(Release { has_searched: true, ..Release::to_record(target, turn_after(0)) });
        }

        let mut turn =
            turn_after(self.notes().map(|(_, note)| note.turn).fold(self.plan.past_turns.last, u64::max));
        // The handover has preceded the first attempt there. A client that has moved the id since then has left a note.
        if self.plan.schedule().pinned_to() == Some(target.instance()) && !self.plan.log().has_new_note {
            return Ok(Release::to_record(target, turn));
        }

        let mut conflicts = self.notes().count();
        loop {
            // The first conflict is usually with a turn that has ended.
            if conflicts > 1 {
                tokio::time::sleep(conflict_pause(conflicts).min(self.call.time_left(now()))).await;
            }

            match self.take_turn(&target, turn, conflicts == 0).await? {
                TurnEnd::Released { release, missed, records } => {
                    report_missed(self.call, missed, &records);
                    return Ok(release);
                }
                TurnEnd::Found(worker) => {
                    tracing::debug!(call = %Printable(&self.call.request.name), %worker, "request id stays with its record");
                    // The turn is not complete, so it must not permit a run.
                    return Ok(Release {
                        has_found_record: true,
                        ..Release::to_record(worker, turn_after(turn))
                    });
                }
                TurnEnd::Untraceable => {
                    // A further search would end here again.
                    return Ok(Release {
                        has_searched: true,
                        is_untraceable: true,
                        ..Release::to_record(target, turn)
                    });
                }
                TurnEnd::Lost(later) => (turn, conflicts) = (turn_after(later), conflicts + 1),
            }
        }
    }

    /// Records what the attempt after the handover has shown.
    pub(super) fn finish(&self, release: Release, has_response: bool) {
        let Release { worker, denied, .. } = release;
        // A caller that all workers deny has no record anywhere, and must not slow the calls of other callers.
        if !denied.is_empty()
            && (has_response || self.plan.schedule().executed() != Executed::No)
            && let Some(records) = worker.channel().server_records()
        {
            // A worker that has denied a query denies the next attempt too, before it can reply that it was missed.
            let snapshot = self.call.shared.registry.snapshot();
            for worker in snapshot.workers.iter().filter(|worker| denied.contains(&worker.id)) {
                worker.endpoint().handle_missed(now());
            }

            report_missed(self.call, denied, &records);
        }
    }

    async fn connect(&self, target: &Arc<Endpoint>) -> Result<ServerRecords, QueryFailure> {
        if let Some(records) = target.open_records() {
            return Ok(records);
        }

        let deadline = connect_deadline(self.call.deadline.into());
        Box::pin(query::connect(target, deadline)).await.map_err(|status| (Arc::clone(target), status))
    }

    /// Asks the possible owners of the request id, and then the workers that their notes name.
    async fn take_turn(
        &self,
        target: &Arc<Endpoint>,
        turn: u64,
        is_first: bool,
    ) -> Result<TurnEnd, QueryFailure> {
        let records = self.connect(target).await?;

        let noted_target = self.plan.past_turns.asked.get(&name_of(target.instance().id)).copied();
        let named = self.notes().map(|(worker, _)| name_of(worker)).chain(noted_target).collect();
        let mut state = Turn::new(now(), turn, target, records, named, is_first);

        loop {
            if state.open_names().next().is_some() {
                self.permit_reconnects(&state);
            }

            let mut workers = possible_owners(self.call, &mut state).await?;
            state.translate_names();
            workers.retain(|worker| !state.has_asked(worker.instance().id));
            if workers.is_empty() {
                workers = self.find_named(&state).await;
            }

            if workers.is_empty() {
                break;
            }
            if let Some(end) = self.ask_all(workers, &mut state).await? {
                return Ok(end);
            }
        }

        let is_pinned = self.plan.schedule().pinned_to().is_some();
        Ok(state.end(&self.call.shared.registry.snapshot(), is_pinned))
    }

    /// Ends the backoff of the workers that a note can name. Another client can have reached them since this one last tried.
    ///
    /// In a list, only its hello shows the name of a worker. A silent one delays the call, so it must be known by that name.
    fn permit_reconnects(&self, turn: &Turn<'_>) {
        for worker in &self.call.shared.registry.snapshot().workers {
            if worker.endpoint().silent_since().is_none() || turn.is_named(worker.endpoint()) {
                worker.endpoint().permit_reconnect();
            }
        }
    }

    /// Asks these workers at the same time. Returns `None` if the turn goes on.
    async fn ask_all(
        &self,
        workers: Vec<Arc<Endpoint>>,
        turn: &mut Turn<'_>,
    ) -> Result<Option<TurnEnd>, QueryFailure> {
        let ask = |worker: Arc<Endpoint>| {
            let query = turn.start_query(worker.instance().id);
            let of_target = (!Arc::ptr_eq(&worker, turn.target)).then_some(turn.records);
            async move { (query::ask(self.call, self.span, &worker, query, of_target.as_ref()).await, worker) }
        };
        let mut replies: FuturesUnordered<_> = workers.into_iter().map(ask).collect();

        // A record ends the turn at once. Any other end waits for the remaining replies, which can still have a record.
        let mut end = Ok(None);
        while let Some((reply, worker)) = replies.next().await {
            let rejects_call = self.was_rejected_by(&worker);
            let snapshot = self.call.shared.registry.snapshot();

            end = match reply
                .map(|reply| turn.handle_reply(Arc::clone(&worker), reply, rejects_call, &snapshot))
            {
                Ok(found @ Some(TurnEnd::Found(_))) => return Ok(found),
                Ok(other) => end.map(|end| end.or(other)),
                Err(status) => Err((worker, status)),
            };
        }
        end
    }

    /// Returns the named workers that were not asked yet. Waits briefly if the registry has none of them: they can have just joined.
    async fn find_named(&self, turn: &Turn<'_>) -> Vec<Arc<Endpoint>> {
        let mut registry = self.call.shared.registry.watch();
        let until = connect_deadline(self.call.deadline.into())
            .min((self.call.started_at + UNKNOWN_WORKER_WAIT).into());

        loop {
            let snapshot = Arc::clone(&registry.borrow_and_update());
            let is_due = |name| turn.open_names().any(|open| *open == name);
            let found = snapshot.workers.iter().filter(|worker| is_due(name_of(worker.id)));
            let found: Vec<_> = found.map(|worker| Arc::clone(worker.endpoint())).collect();

            if !found.is_empty() || !turn.names_unknown_worker(&snapshot) {
                return found;
            }
            drop(snapshot);
            if !matches!(tokio::time::timeout_at(until, registry.changed()).await, Ok(Ok(()))) {
                return found;
            }
        }
    }

    /// Returns the workers that have replied to an attempt of this call with a note, and their notes.
    fn notes(&self) -> impl Iterator<Item = (NodeId, &HandoverNote)> {
        self.plan.log().notes.iter().map(|(worker, note)| (*worker, note))
    }

    /// Returns whether an attempt has shown that this worker does not serve the call.
    fn was_rejected_by(&self, worker: &Endpoint) -> bool {
        self.plan
            .log()
            .failures()
            .any(|(id, status)| id == worker.instance().id && query::is_rejection(status))
    }
}

/// Returns a random pause after this many conflicts with other clients, so that one of them completes its turn.
fn conflict_pause(conflicts: usize) -> Duration {
    jittered_backoff(Duration::from_millis(5), conflicts as u32, Duration::from_millis(400), fastrand::f64())
}

/// Returns a turn that is later than `turn`. Its lower half is random, so that no two clients have the same.
fn turn_after(turn: u64) -> u64 {
    (turn | u64::from(u32::MAX)).saturating_add(1) | u64::from(fastrand::u32(..))
}
