//! The decisions in one turn of a handover: which workers remain to be asked, and what their replies mean. `handover` does the I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::workspace::{Handover, HandoverNote, HandoverStep, ServerRecords};

use crate::{
    base::NodeId,
    endpoint::Endpoint,
    registry::{FailedWorker, Snapshot, listed_node_id},
};

/// The number of skipped workers up to which a search continues behind those that were missed. After a partition, all have been.
const SKIPPED_MAX: usize = 8;

/// The time for which a client remembers that a worker was missed. The next attempt there shows whether this still holds.
const MISSED_DURATION: Duration = Duration::from_secs(60);

/// One try to hand the request id over. The sets of numbers contain the names of workers.
pub(super) struct Turn<'a> {
    number: u64,
    pub(super) target: &'a Arc<Endpoint>,
    /// The records of the target.
    pub(super) records: ServerRecords,
    /// The workers that can have run the request according to a note.
    named: BTreeSet<u64>,
    /// The names that this client has for the connected workers, by the names of their nodes. They differ in a list of addresses.
    own_names: BTreeMap<u64, u64>,
    asked: BTreeSet<u64>,
    /// The asked workers whose note can be missing. The workers after them can then have owned the request id.
    pub(super) skipped: BTreeSet<u64>,
    /// The workers before the target. A later call goes there without asking the target, so they need a note.
    pub(super) preceding: BTreeSet<NodeId>,
    /// The workers that have returned a note, or need none.
    reached: BTreeSet<NodeId>,
    denied: BTreeSet<NodeId>,
    /// Whether a worker that rejects the call has its record. The turn still goes on, because the note of the target would block it.
    has_hidden_record: bool,
    /// Whether the workers after the target can omit their notes: all clients know the target, and no other turn has shown up.
    pub(super) allows_optional_notes: bool,
    has_optional_notes: bool,
    /// Whether the search continues behind the target, because it was missed.
    pub(super) has_searched: bool,
}

/// The result of a query.
pub(super) enum Reply {
    Note(HandoverNote),
    /// The worker shares its records with the target.
    SameRecords,
    /// The worker does not run this call.
    Rejected,
    /// The worker does not accept the caller. It can do so later.
    Denied,
    /// Connecting has failed, or the worker has stopped or has left the registry.
    Unreachable,
}

/// The result of a turn.
pub(super) enum TurnEnd {
    /// The attempt can go to its target. The `missed` workers have no note, and need a report.
    Released { release: Release, missed: Vec<NodeId>, records: ServerRecords },
    /// This worker has the record.
    Found(Arc<Endpoint>),
    /// A worker has accepted this later turn.
    Lost(u64),
    /// The request can have run on a worker that this client cannot ask for its result.
    Untraceable,
}

/// The result of a handover.
pub(super) struct Release {
    pub(super) worker: Arc<Endpoint>,
    pub(super) turn: u64,
    pub(super) has_searched: bool,
    /// The preceding workers that have denied access.
    pub(super) denied: Vec<NodeId>,
    pub(super) has_found_record: bool,
    /// Whether the worker may only return a recorded result. It runs the request only if its method permits a second run.
    pub(super) is_untraceable: bool,
    pub(super) asked: BTreeSet<u64>,
}

/// The earlier turns of a call. A search for room takes many, which must not conflict with each other.
#[derive(Default)]
pub(super) struct PastTurns {
    pub(super) last: u64,
    /// The names of the workers that can have their notes.
    pub(super) asked: BTreeSet<u64>,
}

impl Release {
    /// Sends the attempt to a worker that can have its record. If it has none and was missed, it returns a note.
    pub(super) fn to_record(worker: Arc<Endpoint>, turn: u64) -> Self {
        Self {
            worker,
            turn,
            has_searched: false,
            denied: Vec::new(),
            has_found_record: false,
            is_untraceable: false,
            asked: BTreeSet::new(),
        }
    }
}

impl<'a> Turn<'a> {
    /// `named` are the workers that are known to have a note. `is_first` is false after a conflict with another turn.
    pub(super) fn new(
        now: Instant,
        number: u64,
        target: &'a Arc<Endpoint>,
        records: ServerRecords,
        named: BTreeSet<u64>,
        is_first: bool,
    ) -> Self {
        Self {
            number,
            target,
            records,
            asked: BTreeSet::new(),
            allows_optional_notes: is_first && named.is_empty(),
            named,
            own_names: BTreeMap::new(),
            skipped: BTreeSet::new(),
            preceding: BTreeSet::new(),
            reached: BTreeSet::new(),
            denied: BTreeSet::new(),
            has_hidden_record: false,
            has_optional_notes: false,
            has_searched: was_missed(now, target),
        }
    }

    pub(super) fn has_asked(&self, worker: NodeId) -> bool {
        self.asked.contains(&name_of(worker))
    }

    /// Returns the names in notes whose workers were not asked yet.
    pub(super) fn open_names(&self) -> impl Iterator<Item = &u64> {
        self.named.difference(&self.asked)
    }

    /// Returns whether a note names this worker, and it was not asked yet.
    pub(super) fn is_named(&self, worker: &Endpoint) -> bool {
        let node = worker.last_records().as_ref().and_then(node_of);
        let mut ids = node.into_iter().chain([worker.instance().id]);
        ids.any(|id| self.open_names().any(|name| *name == name_of(id)))
    }

    /// Records the name that members have for a connected worker.
    pub(super) fn add_name(&mut self, worker: &Endpoint, records: ServerRecords) {
        self.own_names.extend(node_of(&records).map(|node| (name_of(node), name_of(worker.instance().id))));
    }

    /// Replaces the names of the workers that were connected after a note had named them.
    pub(super) fn translate_names(&mut self) {
        self.named = self.named.iter().map(|name| *self.own_names.get(name).unwrap_or(name)).collect();
    }

    /// Returns whether a note names a worker that was not asked, and is not known to have departed. It can be alive and have the record.
    ///
    /// A departed worker does not count: it may only have refused the request, which could then not run anywhere. This needs
    /// the name that this client had for it. A node that has left a list can still drain, or serve at another address.
    pub(super) fn names_unknown_worker(&self, snapshot: &Snapshot) -> bool {
        let has_departed = |name: &u64| snapshot.departed.iter().any(|id| name_of(*id) == *name);
        !self.open_names().all(has_departed)
    }

    /// Returns whether a note names a worker that has not replied. It can have run the request.
    fn names_unreached_worker(&self) -> bool {
        self.named.iter().any(|name| self.reached.iter().all(|id| name_of(*id) != *name))
    }

    /// Returns the query for this worker.
    pub(super) fn start_query(&mut self, worker: NodeId) -> Handover {
        let is_note_optional = self.allows_optional_notes && !self.preceding.contains(&worker);
        self.has_optional_notes |= is_note_optional;
        self.asked.insert(name_of(worker));

        let target = name_of(self.target.instance().id);
        Handover { turn: self.number, step: HandoverStep::Query { target, is_note_optional } }
    }

    /// Returns `None` if the turn can go on. `rejects_call` is true if an attempt has shown that the worker does not serve the call.
    pub(super) fn handle_reply(
        &mut self,
        worker: Arc<Endpoint>,
        reply: Reply,
        rejects_call: bool,
        snapshot: &Snapshot,
    ) -> Option<TurnEnd> {
        let id = worker.instance().id;
        match reply {
            Reply::Unreachable => {}
            Reply::Denied => _ = self.denied.insert(id),
            _ => _ = self.reached.insert(id),
        }

        match reply {
            Reply::Note(note) if note.has_record && rejects_call => {
                self.has_hidden_record = true;
                None
            }
            Reply::Note(note) if note.has_record => Some(TurnEnd::Found(worker)),
            Reply::Note(note) => {
                if note.was_missed && self.skipped.len() < SKIPPED_MAX {
                    self.skipped.insert(name_of(id));
                }

                // The attempt itself finds a note on its target.
                let target = name_of(self.target.instance().id);
                let names =
                    Vec::from_iter(note.targets.into_iter().map(|name| self.own_name(name, snapshot)));
                self.named.extend(names.into_iter().filter(|name| *name != target));
                (note.turn != self.number).then_some(TurnEnd::Lost(note.turn))
            }
            Reply::SameRecords => None,
            Reply::Rejected | Reply::Denied | Reply::Unreachable => {
                self.skipped.insert(name_of(id));
                None
            }
        }
    }

    /// Ends a turn in which no worker that accepts the call has had the record.
    pub(super) fn end(&self, snapshot: &Snapshot, is_pinned: bool) -> TurnEnd {
        // A pinned call has an unknown outcome already. It keeps that outcome instead of risking a second run.
        let may_have_run =
            if is_pinned { self.names_unreached_worker() } else { self.names_unknown_worker(snapshot) };
        if self.has_hidden_record || may_have_run {
            return TurnEnd::Untraceable;
        }
        // The call of another turn can be on its way to a worker that has omitted its note.
        if self.has_optional_notes && !self.named.is_empty() {
            return TurnEnd::Lost(self.number);
        }

        let (denied, mut missed): (Vec<_>, Vec<_>) = self
            .preceding
            .difference(&self.reached)
            .copied()
            .partition(|worker| self.denied.contains(worker));
        missed.extend(snapshot.failed_workers.iter().map(FailedWorker::id));

        let worker = Arc::clone(self.target);
        let release = Release {
            worker,
            turn: self.number,
            has_searched: self.has_searched,
            denied,
            has_found_record: false,
            is_untraceable: false,
            asked: self.asked.clone(),
        };
        TurnEnd::Released { release, missed, records: self.records }
    }

    /// Translates a name in a note. Clients with a list name a worker after its address, and other clients after its node.
    fn own_name(&self, name: u64, snapshot: &Snapshot) -> u64 {
        if let Some(own) = self.own_names.get(&name) {
            return *own;
        }

        let workers = &snapshot.workers;
        if workers.iter().any(|worker| name_of(worker.id) == name) {
            return name;
        }
        let listed = workers.iter().find(|worker| name_of(listed_node_id(worker.endpoint().addr())) == name);
        listed.map_or(name, |worker| name_of(worker.id))
    }
}

/// Returns whether this client knows that request ids have recently passed a worker by.
pub(super) fn was_missed(now: Instant, worker: &Endpoint) -> bool {
    worker.missed_at().is_some_and(|at| now < at + MISSED_DURATION)
}

/// Returns the name of a worker in notes. It stays the same after a restart, because the records in a file do too.
pub(super) fn name_of(worker: NodeId) -> u64 {
    let (high, low) = worker.as_uuid().as_u64_pair();
    high ^ low
}

/// Returns the id by which the members of its cluster know a worker.
pub(super) fn node_of(records: &ServerRecords) -> Option<NodeId> {
    records.terms?.node.map(NodeId::new)
}
