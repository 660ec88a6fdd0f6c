//! The workers that match the selector of a client, and its subset of them. Cached per snapshot of the registry.

use std::{
    cell::Cell,
    collections::BTreeMap,
    hash::Hasher,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use rpcnet::{MethodId, Request};
use siphasher::sip::SipHasher13;
use uuid::Uuid;

use crate::{
    balance::{Bursts, Candidate, Picker, Subset, SubsetOrder, Unusable, hash_key, needs_subset},
    base::{Instance, Standing},
    dispatch::methods::{MethodKey, Methods},
    registry::{Selector, Snapshot, Worker, WorkerRegistry},
};

/// The selector of a client, and its state of load balancing.
#[derive(Debug)]
pub(crate) struct WorkerSelection {
    registry: WorkerRegistry,
    /// `None` selects all workers.
    selector: Option<Selector>,
    /// A hash of the selector.
    id: u64,
    /// Locked after `state`.
    methods: Arc<Methods>,
    /// The current value of [`MethodKey::workers`].
    workers_hash: AtomicU64,
    /// A copy of the information in `state.order`, because each call reads it.
    prefers_zone: AtomicBool,
    state: Mutex<SelectionState>,
}

/// All indexes refer to the workers of `snapshot`.
#[derive(Debug)]
pub(crate) struct SelectionState {
    /// A weak reference, so that an idle client does not keep the connections to workers that have left.
    snapshot: Weak<Snapshot>,
    /// The workers that match the selector and are not draining.
    matching: Arc<[usize]>,
    /// The order of the matching workers that are neither suspected nor degraded.
    order: Arc<SubsetOrder>,
    /// A recent subset, for first attempts.
    subset: Subset,
    /// For how many more picks, and until when, `subset` is used.
    subset_lifetime: Option<(usize, Instant)>,
    /// The only method for which `subset` is valid, if workers have recent failures. An overload counts only for its own method.
    subset_method: Option<MethodId>,
    /// The keyed methods whose workers all share one store.
    common_stores: BTreeMap<MethodId, Uuid>,
    pub(crate) picker: Picker,
    bursts: Bursts,
}

impl WorkerSelection {
    pub(crate) fn new(registry: WorkerRegistry, selector: Option<Selector>, methods: Arc<Methods>) -> Self {
        let state = SelectionState {
            snapshot: Weak::new(),
            matching: Arc::default(),
            order: Arc::default(),
            subset: Subset::default(),
            subset_lifetime: None,
            subset_method: None,
            common_stores: BTreeMap::new(),
            picker: Picker::new(registry.balancer(), fastrand::Rng::new()),
            bursts: Bursts::default(),
        };
        let id = hash_key(selector.as_ref().map(Selector::to_string).unwrap_or_default().as_bytes());

        let selection = Self {
            registry,
            selector,
            id,
            methods,
            workers_hash: AtomicU64::new(0),
            prefers_zone: AtomicBool::new(false),
            state: Mutex::new(state),
        };
        let snapshot = selection.registry.snapshot();
        selection.set_workers(snapshot.workers.iter().filter(|worker| selection.matches(worker)));
        selection
    }

    /// Returns the key of the record for the calls of a method to these workers.
    pub(crate) fn method_key(&self, method: MethodId) -> MethodKey {
        MethodKey { workers: self.workers_hash.load(Ordering::Relaxed), method }
    }

    /// Returns the same number for all clients with this selector.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn prefers_zone(&self) -> bool {
        self.prefers_zone.load(Ordering::Relaxed)
    }

    pub(crate) fn selector(&self) -> Option<&Selector> {
        self.selector.as_ref()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SelectionState> {
        self.state.lock()
    }

    /// Returns whether the worker matches the selector and is not draining.
    pub(crate) fn matches(&self, worker: &Worker) -> bool {
        !worker.is_draining() && self.selects(worker)
    }

    /// Returns whether the worker matches the selector.
    pub(crate) fn selects(&self, worker: &Worker) -> bool {
        self.selector.as_ref().is_none_or(|selector| selector.matches(&worker.tags))
    }

    /// Returns whether the worker matches the selector, and may have the method. It can be draining.
    pub(crate) fn serves(&self, worker: &Worker, request: &Request) -> bool {
        self.selects(worker)
            && worker.may_serve(&request.name)
            && !worker.endpoint().lacks_method(request.method_of_request())
    }

    /// Returns the store that all workers of a method share for as long as this snapshot is valid.
    ///
    /// Only members count, because a listed worker can restart with another store.
    pub(crate) fn common_store(
        &self,
        now: Instant,
        snapshot: &Arc<Snapshot>,
        request: &Request,
    ) -> Option<Uuid> {
        if let Some(store) = self.state_for(now, snapshot).common_stores.get(&request.method) {
            return Some(*store);
        }

        let mut stores =
            snapshot.workers.iter().filter(|worker| self.serves(worker, request)).map(|worker| {
                let is_member = worker.instance().generation != Instance::UNKNOWN_GENERATION;
                is_member.then(|| worker.endpoint().shared_store())?
            });
        let store = stores.next()?.filter(|first| stores.all(|other| other == Some(*first)))?;

        let known = &mut self.state_for(now, snapshot).common_stores;
        if known.len() < Methods::RECORDS_MAX {
            known.insert(request.method, store);
        }
        Some(store)
    }

    /// Updates [`method_key`](Self::method_key), for a call that uses no other part of the selection.
    pub(crate) fn follow(&self, now: Instant, snapshot: &Arc<Snapshot>) {
        drop(self.state_for(now, snapshot));
    }

    /// Returns the indexes of all matching workers in `snapshot.workers`.
    pub(crate) fn matching_indexes(&self, now: Instant, snapshot: &Arc<Snapshot>) -> Arc<[usize]> {
        Arc::clone(&self.state_for(now, snapshot).matching)
    }

    /// Returns the sorted indexes of a subset of the healthy workers for which `is_suitable` is true. Returns `None` if the
    /// caller must consider all workers, because the cluster is small or has too few healthy workers.
    pub(crate) fn subset_indexes(
        &self,
        now: Instant,
        snapshot: &Arc<Snapshot>,
        method: MethodId,
        is_suitable: impl Fn(&Worker) -> bool,
    ) -> Option<Vec<usize>> {
        let state = self.state_for(now, snapshot);
        if !needs_subset(state.matching.len(), self.registry.balancer().subset_size) {
            return None;
        }
        let (order, mut subset) = (Arc::clone(&state.order), Subset::default());
        drop(state);
        order.find_subset(&mut subset, |index| {
            check_worker(now, method, &snapshot.workers[index], &is_suitable)
        });
        subset.indexes.sort_unstable();
        Some(subset.indexes).filter(|indexes| !indexes.is_empty())
    }

    /// Selects a healthy worker for which `is_suitable` is true: the worker of the current burst, or the better of two random
    /// ones. Takes constant time on average. Returns `None` if it finds too few such workers.
    pub(crate) fn pick_by_sampling<'a>(
        &self,
        now: Instant,
        snapshot: &'a Arc<Snapshot>,
        request: &Request,
        burst_length: u32,
        is_suitable: impl Fn(&Worker) -> bool,
    ) -> Option<&'a Worker> {
        let check = |index: usize| {
            check_worker(now, request.method, &snapshot.workers[index], &is_suitable)
                .map(|worker| worker.for_call(request))
        };
        let state = &mut *self.state_for(now, snapshot);
        if let Some(index) = state.bursts.join(now, burst_length)
            && check(index).is_ok_and(|worker| worker.can_extend_burst())
        {
            return Some(&snapshot.workers[index]);
        }
        state.refresh_subset(now, snapshot, request.method);
        let index = state.picker.pick_by_sampling(&state.subset, check)?;
        state.bursts.start(now, index);
        Some(&snapshot.workers[index])
    }

    /// Locks the state, and rebuilds it if it belongs to another snapshot.
    fn state_for(&self, now: Instant, snapshot: &Arc<Snapshot>) -> MutexGuard<'_, SelectionState> {
        let mut state = self.state.lock();
        if !std::ptr::eq(state.snapshot.as_ptr(), Arc::as_ptr(snapshot)) {
            self.rebuild(&mut state, now, snapshot);
        }
        state
    }

    fn rebuild(&self, state: &mut SelectionState, now: Instant, snapshot: &Arc<Snapshot>) {
        let workers = &snapshot.workers;
        state.snapshot = Arc::downgrade(snapshot);
        state.matching = (0..workers.len()).filter(|index| self.matches(&workers[*index])).collect();
        let unsuspected = state.matching.iter().filter(|index| !workers[**index].is_suspect_or_degraded());
        state.order = Arc::new(SubsetOrder::new(
            unsuspected.map(|index| (*index, workers[*index].candidate(now))),
            self.registry.subset_position(snapshot),
            self.registry.balancer().subset_size,
        ));
        self.prefers_zone.store(state.order.prefers_zone(), Ordering::Relaxed);
        state.subset_lifetime = None;
        state.common_stores.clear();
        state.bursts.end();

        self.set_workers(state.matching.iter().map(|index| &workers[*index]));
    }

    fn set_workers<'a>(&self, matching: impl Iterator<Item = &'a Worker>) {
        let mut hasher = SipHasher13::new();
        matching.for_each(|worker| hasher.write(worker.id.as_uuid().as_bytes()));

        self.methods.set_workers(self.id, hasher.finish());
        self.workers_hash.store(hasher.finish(), Ordering::Relaxed);
    }
}

impl SelectionState {
    /// The average number of workers that a pick checks to keep the subset up to date. Half of a subset is idle, so it is
    /// replaced before all its workers are busy.
    const CHECKS_PER_PICK: usize = 4;
    /// The minimum number of picks from a subset of all zones. In a small cluster, it changes only with an ejection.
    const PICKS_MIN: usize = 4;
    /// The maximum age of a subset. It limits how late a client with few calls notices that an ejection or a peak has ended.
    const SUBSET_AGE_MAX: Duration = Duration::from_millis(100);

    fn refresh_subset(&mut self, now: Instant, snapshot: &Snapshot, method: MethodId) {
        match &mut self.subset_lifetime {
            Some((picks @ 1.., until))
                if now < *until && self.subset_method.is_none_or(|own| own == method) =>
            {
                *picks -= 1;
            }
            lifetime => {
                let has_failures = Cell::new(false);
                self.order.find_subset(&mut self.subset, |index| {
                    let worker = &snapshot.workers[index];
                    has_failures
                        .set(has_failures.get() || worker.endpoint().load().recent_failures(now, None) > 0);
                    check_worker(now, method, worker, |_| true)
                });
                self.subset_method = has_failures.get().then_some(method);

                let picks = self.subset.checked_count / Self::CHECKS_PER_PICK;
                let picks = if self.subset.is_local { picks } else { picks.max(Self::PICKS_MIN) };
                *lifetime = Some((picks, now + Self::SUBSET_AGE_MAX));
            }
        }
    }
}

fn check_worker(
    now: Instant,
    method: MethodId,
    worker: &Worker,
    is_suitable: impl Fn(&Worker) -> bool,
) -> Result<Candidate<'_>, Unusable> {
    if worker.endpoint().connection_standing(now) != Standing::Healthy {
        Err(Unusable::Disconnected)
    } else if is_suitable(worker) {
        Ok(Candidate { method: Some(method), ..worker.candidate(now) })
    } else {
        Err(Unusable::ForThisCall)
    }
}
