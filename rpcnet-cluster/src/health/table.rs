//! The health of all methods of a worker, shared by the calls of a registry.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::{MethodId, MethodName};

use super::{
    attempt::{Ending, Preference, Ticket},
    method_health::{Admission, Inputs, MethodHealth},
    peer_group::{PeerGroup, UsualTimes},
    settings::Ejection,
};

/// Identifies the calls whose results are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HealthKey {
    pub(crate) method: MethodId,
    /// A hash of the client's selector. Workers that different selectors match, such as shards, can have different errors.
    pub(crate) selection: u64,
}

/// A method whose calls a worker has lost, because they failed more often than on other workers.
///
/// ```
/// use rpcnet_cluster::WorkerHealth;
///
/// fn log(worker: &WorkerHealth) {
///     for ejected in &worker.ejected_methods {
///         println!("{} gets no calls of {}: {}", worker.label, ejected.method, ejected.error);
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EjectedMethod {
    /// The full name of the method, such as `Orders/get`.
    pub method: Arc<str>,
    /// The kind of the error, for metrics: `APP_ERROR`, `NO_RESPONSE`, or the [name](rpcnet::Code::name) of a status code.
    pub error_code: &'static str,
    /// The error that ejected the worker or failed its last test, shortened to 256 characters.
    pub error: Arc<str>,
}

impl EjectedMethod {
    pub(crate) const NO_RESPONSE: &str = "NO_RESPONSE";

    /// Returns the reason for the log and the dashboard.
    pub(crate) fn reason(&self) -> &'static str {
        if self.error_code == Self::NO_RESPONSE { "calls get no response" } else { "too many calls failed" }
    }
}

impl fmt::Display for EjectedMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.method, self.error)
    }
}

/// The code and the text of an error, as in [`EjectedMethod`].
pub(crate) type ErrorSummary = (&'static str, String);

/// A change that operators should see.
#[derive(Debug)]
pub(crate) enum HealthChange {
    Ejected(EjectedMethod),
    ProbeStarted,
    ProbeFailed(EjectedMethod),
    Recovered { method: Arc<str> },
}

/// The peer groups of a registry. A group exists while a worker refers to it.
#[derive(Debug, Default)]
pub(crate) struct PeerGroups {
    settings: Ejection,
    groups: Mutex<BTreeMap<HealthKey, Weak<Mutex<PeerGroup>>>>,
}

/// The health of the methods of one worker.
#[derive(Debug)]
pub(crate) struct HealthTable {
    peer_groups: Arc<PeerGroups>,
    entries: Mutex<BTreeMap<HealthKey, Entry>>,
    /// The number of entries that can restrict calls. Lets the selection of a healthy worker skip the lock.
    restricted_count: AtomicUsize,
}

#[derive(Debug)]
struct Entry {
    name: Arc<str>,
    health: MethodHealth,
    /// Locked after the entries of a table.
    group: Arc<Mutex<PeerGroup>>,
    /// `None` unless the worker is ejected.
    ejected: Option<EjectedMethod>,
}

/// Records the events of an attempt. See [`HealthTable::update`].
#[derive(Debug)]
pub(crate) struct HealthUpdate<'a> {
    health: &'a mut MethodHealth,
    inputs: Inputs<'a>,
}

impl PeerGroups {
    pub(crate) fn new(settings: Ejection) -> Self {
        Self { settings, groups: Mutex::default() }
    }

    fn get_or_create(&self, key: HealthKey) -> Arc<Mutex<PeerGroup>> {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.get(&key).and_then(Weak::upgrade) {
            return group;
        }

        groups.retain(|_, group| group.strong_count() > 0);
        let group = Arc::default();
        groups.insert(key, Arc::downgrade(&group));
        group
    }
}

impl HealthTable {
    /// The maximum number of entries. Untyped calls can have any number of names.
    const ENTRIES_MAX: usize = 1_024;
    const ERROR_CHARS_MAX: usize = 256;
    /// An ejection is no longer reported if the method has had no call for this time after a probe was due.
    const REPORTED_MAX: Duration = Duration::from_secs(60);

    pub(crate) fn new(peer_groups: Arc<PeerGroups>) -> Self {
        Self { peer_groups, entries: Mutex::default(), restricted_count: AtomicUsize::new(0) }
    }

    /// Returns whether the worker should get a call. Without a key, returns the strictest value of all methods.
    #[inline]
    pub(crate) fn admission(&self, now: Instant, key: Option<HealthKey>) -> Admission {
        if self.restricted_count.load(Ordering::Relaxed) == 0 {
            return Admission::Admitted;
        }
        self.look_up_admission(now, key)
    }

    fn look_up_admission(&self, now: Instant, key: Option<HealthKey>) -> Admission {
        let entries = self.entries.lock();
        let admission = |entry: &Entry| entry.health.admission(now, &entry.group.lock());
        let strictest = match key {
            Some(key) => entries.get(&key).map(|entry| entry.health.call_admission(now, &entry.group.lock())),
            None => entries.values().filter(|entry| entry.health.is_restricted()).map(admission).max(),
        };
        strictest.unwrap_or(Admission::Admitted)
    }

    /// Returns whether a call to an admitted worker should prefer other workers. `affinity` is the key that selects its worker.
    #[inline]
    pub(crate) fn diverts(
        &self,
        (now, random): (Instant, fn() -> f64),
        key: HealthKey,
        affinity: impl FnOnce() -> Option<u64>,
    ) -> bool {
        let diverts = |entry: &Entry| entry.health.diverts(now, &entry.group.lock(), affinity(), random);
        self.restricted_count.load(Ordering::Relaxed) > 0
            && self.entries.lock().get(&key).is_some_and(diverts)
    }

    /// Returns whether the last calls of a method have failed, which may not yet be enough for an ejection.
    pub(crate) fn is_failing(&self, now: Instant, key: HealthKey) -> bool {
        self.entries.lock().get(&key).is_some_and(|entry| entry.health.is_failing(now))
    }

    /// Returns the ejected methods, each with whether a probe is running.
    pub(crate) fn ejected_methods(&self, now: Instant) -> Vec<(EjectedMethod, bool)> {
        let is_current =
            |entry: &&Entry| entry.probe_due_at().is_some_and(|at| now < at + Self::REPORTED_MAX);
        let report = |entry: &Entry| Some((entry.ejected.clone()?, entry.health.is_probing()));
        self.entries.lock().values().filter(is_current).filter_map(report).collect()
    }

    /// Returns the usual durations of a method on all workers.
    pub(crate) fn usual_times(&self, key: HealthKey) -> Option<UsualTimes> {
        self.entries.lock().get(&key)?.group.lock().usual()
    }

    /// Runs `record` on the health of a method. Calls `error` if this ejects the worker. `random` returns a number in `0.0..1.0`.
    #[inline]
    pub(crate) fn update<T>(
        &self,
        (now, random): (Instant, fn() -> f64),
        (key, name): (HealthKey, &MethodName),
        error: impl FnOnce() -> ErrorSummary,
        record: impl FnOnce(&mut HealthUpdate<'_>) -> T,
    ) -> (T, Option<HealthChange>) {
        let mut entries = self.entries.lock();
        let entry = match entries.get_mut(&key) {
            Some(entry) => entry,
            None => self.insert(&mut entries, key, name),
        };

        let was_restricted = entry.health.is_restricted();
        let was_probing = entry.health.is_probing();

        let mut group = entry.group.lock();
        let inputs = Inputs { now, random, settings: &self.peer_groups.settings, group: &mut group };
        let result = record(&mut HealthUpdate { health: &mut entry.health, inputs });
        drop(group);

        match (was_restricted, entry.health.is_restricted()) {
            (false, false) => return (result, None),
            (false, true) => _ = self.restricted_count.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.restricted_count.fetch_sub(1, Ordering::Relaxed),
            (true, true) => {}
        }
        (result, entry.take_change(was_probing, error))
    }

    /// Adds an entry. In a full table, first removes the entries that restrict no calls, or all entries if half of them do.
    #[cold]
    fn insert<'a>(
        &self,
        entries: &'a mut BTreeMap<HealthKey, Entry>,
        key: HealthKey,
        name: &str,
    ) -> &'a mut Entry {
        if entries.len() >= Self::ENTRIES_MAX {
            entries.retain(|_, entry| entry.health.is_restricted());
            if entries.len() >= Self::ENTRIES_MAX / 2 {
                entries.clear();
                self.restricted_count.store(0, Ordering::Relaxed);
            }
        }

        entries.entry(key).or_insert(Entry::new(name, self.peer_groups.get_or_create(key)))
    }
}

impl Entry {
    fn new(name: &str, group: Arc<Mutex<PeerGroup>>) -> Self {
        let health = MethodHealth::join(&mut group.lock());
        Self { name: name.into(), health, group, ejected: None }
    }

    /// Returns the time from which an ejected worker can get a probe. It moves with each attempt that the probe waits for.
    fn probe_due_at(&self) -> Option<Instant> {
        let due_at = self.health.probe_due_at()?;
        let group = self.group.lock();
        Some(due_at).max(group.last_attempt_at.filter(|_| self.health.needs_probe(&group)))
    }

    /// Brings `ejected` up to date, and returns how the health has changed.
    #[cold]
    fn take_change(
        &mut self,
        was_probing: bool,
        error: impl FnOnce() -> ErrorSummary,
    ) -> Option<HealthChange> {
        if !self.health.is_ejected() {
            return self.ejected.take().map(|ejected| HealthChange::Recovered { method: ejected.method });
        }
        if self.health.is_probing() {
            return (!was_probing).then_some(HealthChange::ProbeStarted);
        }
        if self.ejected.is_some() && !was_probing {
            return None;
        }

        let (error_code, error) = error();
        let error: String = error.chars().take(HealthTable::ERROR_CHARS_MAX).collect();
        let ejected = EjectedMethod { method: Arc::clone(&self.name), error_code, error: error.into() };

        self.ejected = Some(ejected.clone());
        Some(if was_probing { HealthChange::ProbeFailed(ejected) } else { HealthChange::Ejected(ejected) })
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.health.leave(&mut self.group.lock());
    }
}

impl HealthUpdate<'_> {
    /// Records that an attempt starts.
    pub(crate) fn started(&mut self, preference: Preference) -> Ticket {
        self.health.handle_started(&mut self.inputs, preference)
    }

    /// Records that the request is complete, so that the attempt waits only for the worker.
    pub(crate) fn sent(&mut self, ticket: &mut Ticket) {
        self.health.handle_sent(&mut self.inputs, ticket);
    }

    /// Records that the method returned `Ok`, `elapsed` after the request was complete.
    pub(crate) fn responded(&mut self, ticket: &mut Ticket, elapsed: Duration) {
        self.health.handle_responded(&mut self.inputs, ticket, elapsed);
    }

    /// Records that a response stream has ended without an error, `elapsed` after the request was complete.
    pub(crate) fn stream_completed(&mut self, elapsed: Duration) {
        self.inputs.group.handle_stream_completed(elapsed);
    }

    /// Records the end of an attempt. Returns the usual durations of the method.
    pub(crate) fn ended(&mut self, ticket: Ticket, ending: Ending) -> Option<UsualTimes> {
        self.health.handle_ended(&mut self.inputs, ticket, ending);
        self.inputs.group.usual()
    }
}
