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
//! | it is of a release without handovers | the client starts again, with that worker as the target |
//! | it was missed by another client | the client also asks the next worker |
//! | it never runs this call | the client continues without it |
//! | it has just become silent | the client waits a few seconds, or until gossip reports its failure |
//! | it cannot be reached, or denies access | the client continues without it, and `missed` reports this to it later |
//! | it fails in another way, for example in its store | the attempt fails |
//!
//! Two clients cannot both run the request if they contact one common worker. That worker names the target of the earlier turn to the
//! later turn. The later turn then finds the record there, or leaves a note that blocks the earlier one. See [`Handover`].

mod missed;
mod owners;
mod query;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rpcnet::{
    Executed, Response, Status,
    private::{Handover, HandoverNote, HandoverStep, ServerRecords, text::Printable},
};
use tokio::time::Instant;

use self::query::Reply;
use super::{
    attempt::connect_deadline,
    resilient_call::{ResilientCall, now},
};
use crate::{
    base::{NodeId, jittered_backoff},
    endpoint::Endpoint,
    registry::{FailedWorker, Snapshot, listed_node_id},
};

/// The time after its start until which a call waits for a worker that a note names and the registry lacks. Gossip announces a new
/// worker within one second.
const UNKNOWN_WORKER_WAIT: Duration = Duration::from_secs(2);
/// The number of skipped workers up to which a search continues behind those that were missed. After a partition, all have been.
const SKIPPED_MAX: usize = 8;
/// The time for which a client remembers that a worker was missed. The worker then rejects one more attempt, if this still holds.
const MISSED_DURATION: Duration = Duration::from_secs(60);

/// One try to hand the request id over. The sets of numbers contain the names of workers.
struct Turn<'a> {
    number: u64,
    target: &'a Arc<Endpoint>,
    /// The records of the target.
    records: ServerRecords,
    /// The workers that can have run the request according to a note.
    named: BTreeSet<u64>,
    /// The names that this client has for the connected workers, by the names of their nodes. They differ in a list of addresses.
    own_names: BTreeMap<u64, u64>,
    asked: BTreeSet<u64>,
    /// The asked workers whose note can be missing. The workers after them can then have owned the request id.
    skipped: BTreeSet<u64>,
    /// The workers before the target. A later call goes there without asking the target, so they need a note.
    preceding: BTreeSet<NodeId>,
    /// The workers that have returned a note, or need none.
    reached: BTreeSet<NodeId>,
    denied: BTreeSet<NodeId>,
    /// Whether the workers after the target can omit their notes: all clients know the target, and no other turn has shown up.
    allows_optional_notes: bool,
    has_optional_notes: bool,
    /// Whether the search continues behind the target, because it was missed.
    has_searched: bool,
}

impl Turn<'_> {
    /// Replaces the names of the workers that were connected after a note had named them.
    fn translate_names(&mut self) {
        self.named = self.named.iter().map(|name| *self.own_names.get(name).unwrap_or(name)).collect();
    }

    /// Returns whether a note names a worker that was not asked, and is not known to have departed. It can be alive and have the record.
    ///
    /// A departed worker does not count: it may only have refused the request, which could then not run anywhere.
    fn names_unknown_worker(&self, snapshot: &Snapshot) -> bool {
        let has_departed = |name: &u64| snapshot.departed.iter().any(|id| name_of(*id) == *name);
        !self.named.difference(&self.asked).all(has_departed)
    }
}

/// The result of a turn.
enum TurnEnd {
    /// The attempt can go to its target.
    Released(Release),
    /// This worker has the record.
    Found(Arc<Endpoint>),
    /// This worker cannot release the request id.
    Stays(Arc<Endpoint>),
    /// A worker has accepted this later turn.
    Lost(u64),
    /// The request can have run on a worker that this client cannot ask for its result.
    Untraceable,
}

/// The result of a handover.
struct Release {
    worker: Arc<Endpoint>,
    turn: u64,
    has_searched: bool,
    /// The preceding workers that have denied access.
    denied: Vec<NodeId>,
}

impl Release {
    /// Sends the attempt to a worker that can have its record. If it has none and was missed, it returns a note.
    fn to_record(worker: Arc<Endpoint>, turn: u64) -> Self {
        Self { worker, turn, has_searched: false, denied: Vec::new() }
    }
}

/// A worker that has not replied, and the cause.
type Failure = (Arc<Endpoint>, Status);

impl ResilientCall<'_> {
    /// Hands the request id over to `target`, and sends the call there or to the worker that has its record. Returns `None` if this
    /// fails; the schedule then decides how to go on.
    pub(super) async fn run_keyed_attempt(&mut self, target: Arc<Endpoint>) -> Option<Response> {
        let started_at = Instant::now();
        let selected = target.instance();

        match self.hand_over(target).await {
            Ok(Release { worker, turn, has_searched, denied }) => {
                let handover = Handover { turn, step: HandoverStep::Run { has_searched } };
                self.request.options = std::mem::take(&mut self.request.options).handover(handover);

                let is_only_worker = worker.instance() != selected || self.schedule.pinned_to().is_some();
                let response = self.run_attempt(Arc::clone(&worker), Instant::now(), is_only_worker).await;

                if !has_searched
                    && self.notes().any(|(id, note)| id == worker.instance().id && note.was_missed)
                {
                    worker.handle_missed(now());
                }
                // A caller that all workers deny has no record anywhere, and must not slow the calls of other callers.
                if !denied.is_empty()
                    && (response.is_some() || self.schedule.executed() != Executed::No)
                    && let Some(records) = worker.channel().server_records()
                {
                    self.report_missed(denied, &records);
                }
                response
            }
            Err((endpoint, status)) => {
                let is_target = endpoint.instance() == selected;
                self.fail_attempt(endpoint, started_at, status);
                if !is_target {
                    // Each other target needs the same query.
                    self.schedule.delay_untried_workers();
                }
                None
            }
        }
    }

    async fn hand_over(&mut self, mut target: Arc<Endpoint>) -> Result<Release, Failure> {
        let mut turn = turn_after(self.notes().map(|(_, note)| note.turn).max().unwrap_or(0));
        // The handover has preceded the first attempt there. A client that has moved the id since then has left a note.
        if self.schedule.pinned_to() == Some(target.instance()) {
            return Ok(Release::to_record(target, turn));
        }

        let mut conflicts = self.notes().count();
        let mut staying = BTreeSet::new();
        loop {
            // The first conflict is usually with a turn that has ended.
            if conflicts > 1 {
                tokio::time::sleep(conflict_pause(conflicts)).await;
            }

            match self.take_turn(&target, turn, conflicts == 0).await? {
                TurnEnd::Released(release) => {
                    if !staying.is_empty() {
                        self.schedule.pin(target.instance());
                    }
                    return Ok(release);
                }
                TurnEnd::Found(worker) => {
                    tracing::debug!(call = %Printable(&self.request.name), %worker, "request id stays with its record");
                    // The turn is not complete, so it must not permit a run.
                    return Ok(Release::to_record(worker, turn_after(turn)));
                }
                TurnEnd::Stays(worker) if staying.insert(worker.instance()) => {
                    (target, turn) = (worker, turn_after(turn));
                }
                // Two workers that cannot release the request id can each have its record.
                TurnEnd::Stays(_) | TurnEnd::Untraceable => {
                    self.mark_as_old_retry();
                    // A further search would end here again.
                    return Ok(Release { has_searched: true, ..Release::to_record(target, turn) });
                }
                TurnEnd::Lost(later) => (turn, conflicts) = (turn_after(later), conflicts + 1),
            }
        }
    }

    /// Asks the possible owners of the request id, and then the workers that their notes name.
    async fn take_turn(&self, target: &Arc<Endpoint>, turn: u64, is_first: bool) -> Result<TurnEnd, Failure> {
        let deadline = connect_deadline(self.schedule.deadline().into());
        let records =
            query::connect(target, deadline).await.map_err(|status| (Arc::clone(target), status))?;

        let mut state = Turn {
            number: turn,
            target,
            records,
            asked: BTreeSet::new(),
            named: BTreeSet::new(),
            own_names: BTreeMap::new(),
            skipped: BTreeSet::new(),
            preceding: BTreeSet::new(),
            reached: BTreeSet::new(),
            denied: BTreeSet::new(),
            allows_optional_notes: is_first,
            has_optional_notes: false,
            has_searched: target.missed_at().is_some_and(|at| now() < at + MISSED_DURATION),
        };
        // A worker that has replied to an attempt with its note is asked like one that a note names.
        state.named.extend(self.notes().map(|(worker, _)| name_of(worker)));

        loop {
            // A named worker can have started to serve since this client last tried it. In a list, only its hello shows its name.
            if !state.named.is_subset(&state.asked) {
                let snapshot = self.shared.registry.snapshot();
                snapshot.workers.iter().for_each(|worker| worker.endpoint().permit_reconnect());
            }

            let mut workers = self.possible_owners(&mut state).await?;
            state.translate_names();
            workers.retain(|worker| !state.asked.contains(&name_of(worker.instance().id)));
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

        Ok(self.end_turn(&state))
    }

    /// Ends a turn in which no worker has had the record.
    fn end_turn(&self, turn: &Turn<'_>) -> TurnEnd {
        let snapshot = self.shared.registry.snapshot();
        if turn.names_unknown_worker(&snapshot) {
            return TurnEnd::Untraceable;
        }
        // The call of another turn can be on its way to a worker that has omitted its note.
        if turn.has_optional_notes && !turn.named.is_empty() {
            return TurnEnd::Lost(turn.number);
        }

        let (denied, mut missed): (Vec<_>, Vec<_>) = turn
            .preceding
            .difference(&turn.reached)
            .copied()
            .partition(|worker| turn.denied.contains(worker));
        missed.extend(snapshot.failed_workers.iter().map(FailedWorker::id));
        self.report_missed(missed, &turn.records);

        let worker = Arc::clone(turn.target);
        TurnEnd::Released(Release { worker, turn: turn.number, has_searched: turn.has_searched, denied })
    }

    /// Asks these workers at the same time. Returns `None` if the turn goes on.
    async fn ask_all(
        &self,
        workers: Vec<Arc<Endpoint>>,
        turn: &mut Turn<'_>,
    ) -> Result<Option<TurnEnd>, Failure> {
        turn.asked.extend(workers.iter().map(|worker| name_of(worker.instance().id)));

        let (target, records) = (turn.target, turn.records);
        let target_name = name_of(target.instance().id);
        let mut queries = Vec::new();
        for worker in workers {
            let is_note_optional =
                turn.allows_optional_notes && !turn.preceding.contains(&worker.instance().id);
            turn.has_optional_notes |= is_note_optional;

            let step = HandoverStep::Query { target: target_name, is_note_optional };
            queries.push((worker, Handover { turn: turn.number, step }));
        }
        let ask = |(worker, query): (Arc<Endpoint>, Handover)| async move {
            let of_target = (!Arc::ptr_eq(&worker, target)).then_some(&records);
            let reply = self.ask(&worker, query, of_target).await;
            (worker, reply)
        };

        // A record ends the turn at once. Any other end waits for the remaining replies, which can still have a record.
        let mut end = Ok(None);
        let mut replies: FuturesUnordered<_> = queries.into_iter().map(ask).collect();
        while let Some((worker, reply)) = replies.next().await {
            let id = worker.instance().id;
            match reply {
                Ok(Reply::Unreachable) => {}
                Ok(Reply::Denied) => _ = turn.denied.insert(id),
                _ => _ = turn.reached.insert(id),
            }

            match reply {
                Ok(Reply::Note(HandoverNote { has_record: true, .. })) if !self.was_rejected_by(&worker) => {
                    return Ok(Some(TurnEnd::Found(worker)));
                }
                Ok(Reply::Note(HandoverNote { has_record: true, .. })) => {
                    end = Ok(Some(TurnEnd::Untraceable));
                }
                Ok(Reply::NoHandover) if !self.was_rejected_by(&worker) && !Arc::ptr_eq(&worker, target) => {
                    end = end.map(|end| end.or(Some(TurnEnd::Stays(worker))));
                }
                Ok(Reply::Note(note)) => {
                    if note.turn != turn.number {
                        end = end.map(|end| end.or(Some(TurnEnd::Lost(note.turn))));
                    }
                    if note.was_missed && turn.skipped.len() < SKIPPED_MAX {
                        turn.skipped.insert(name_of(id));
                    }
                    // The attempt itself finds a note on its target.
                    let names =
                        Vec::from_iter(note.targets.into_iter().map(|name| self.own_name(name, turn)));
                    turn.named.extend(names.into_iter().filter(|name| *name != target_name));
                }
                Ok(Reply::SameRecords) => {}
                Ok(Reply::NoHandover | Reply::Rejected | Reply::Denied | Reply::Unreachable) => {
                    turn.skipped.insert(name_of(id));
                }
                Err(status) => end = Err((worker, status)),
            }
        }
        end
    }

    /// Translates a name in a note. Clients with a list name a worker after its address, and other clients after its node.
    fn own_name(&self, name: u64, turn: &Turn<'_>) -> u64 {
        if let Some(own) = turn.own_names.get(&name) {
            return *own;
        }

        let workers = &self.shared.registry.snapshot().workers;
        if workers.iter().any(|worker| name_of(worker.id) == name) {
            return name;
        }
        let listed = workers.iter().find(|worker| name_of(listed_node_id(worker.endpoint().addr())) == name);
        listed.map_or(name, |worker| name_of(worker.id))
    }

    /// Returns the named workers that were not asked yet. Waits briefly if the registry has none of them: they can have just joined.
    async fn find_named(&self, turn: &Turn<'_>) -> Vec<Arc<Endpoint>> {
        let mut registry = self.shared.registry.watch();
        let until =
            connect_deadline(self.schedule.deadline().into()).min(self.started_at + UNKNOWN_WORKER_WAIT);

        loop {
            let snapshot = Arc::clone(&registry.borrow_and_update());
            let is_due = |name| turn.named.contains(&name) && !turn.asked.contains(&name);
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
        self.log.failures().filter_map(|(worker, status)| Some((worker, HandoverNote::of(status)?)))
    }

    /// Returns whether an attempt has shown that this worker does not serve the call.
    fn was_rejected_by(&self, worker: &Endpoint) -> bool {
        self.log.failures().any(|(id, status)| id == worker.instance().id && query::is_rejection(status))
    }

    /// Lets the target return a recorded result, but not run the request unless its method permits a second run.
    #[cold]
    fn mark_as_old_retry(&mut self) {
        /// Older than the attempts that this client has tracked, so that the attempt is marked as sent to another worker.
        const AGE: Duration = Duration::from_secs(24 * 3600);

        let started_at = self.started_at.into_std();
        let first_sent_at = started_at.checked_sub(AGE).unwrap_or(started_at);
        self.request.options = std::mem::take(&mut self.request.options).first_sent_at(first_sent_at);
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

/// Returns the name of a worker in notes. It stays the same after a restart, because the records in a file do too.
fn name_of(worker: NodeId) -> u64 {
    let (high, low) = worker.as_uuid().as_u64_pair();
    high ^ low
}
