//! Finds the recorded call that a call of this run repeats, also if the code of the handler has changed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::{CallId, CallIndex, CallKind, Journal};

type CallsById = BTreeMap<CallId, BTreeSet<CallIndex>>;

/// The parts of a journal that one run has used.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The steps that the run has reached, each with the number of those before it.
    pub(super) reached: BTreeMap<usize, usize>,
    /// Each call that the run has made under another name, with the step of that name.
    pub(super) moved: BTreeMap<CallIndex, usize>,
    /// The recorded calls that this run has not repeated.
    unclaimed: CallsById,
    open: BTreeMap<usize, OpenCalls>,
    /// The keyed calls whose steps now have other arguments.
    displaced: BTreeSet<CallId>,
}

/// The calls of a step since the last start of its function.
#[derive(Debug, Default)]
struct OpenCalls {
    /// The recorded calls that it has not repeated.
    unused: CallsById,
    /// The recorded calls that also answer a call with other arguments.
    unique: Vec<CallId>,
    made: Vec<CallIndex>,
}

/// The reason why a call must not be made.
#[derive(Debug, Clone, Copy)]
pub(super) enum Conflict {
    /// This step has got the result of the call, although it is an added step and the original still exists.
    TakenBy(usize),
    Ambiguous(&'static str),
}

impl Replay {
    pub(super) fn new(journal: &Journal) -> Self {
        let mut replay = Self::default();
        for (index, call) in (0..journal.steps().len()).flat_map(|step| journal.calls_of(step)) {
            replay.unclaimed.entry(call.id).or_default().insert(index);
        }
        replay
    }

    /// Returns false if the run has reached the step before.
    pub(super) fn reach(&mut self, step: usize) -> bool {
        self.reached.insert(step, self.reached.len()).is_none()
    }

    /// Lets the function of a step make its calls from the start.
    pub(super) fn open(&mut self, journal: &Journal, step: usize) {
        let mut calls = OpenCalls::default();
        for (index, call) in journal.calls_of(step) {
            calls.unused.entry(call.id).or_default().insert(index);
            calls.unique.extend((call.is_unique || call.id.kind == CallKind::Keyed).then_some(call.id));
        }

        let earlier = self.open.insert(step, calls).unwrap_or_default();
        for index in earlier.made.into_iter().filter(|index| index.step != step) {
            self.moved.remove(&index);
            self.unclaimed.entry(journal.call(index).id).or_default().insert(index);
        }
    }

    pub(super) fn finish(&mut self, journal: &mut Journal, step: usize) {
        let OpenCalls { unused, made, .. } = self.open.remove(&step).unwrap_or_default();

        // The value of a future covers the calls that it has made.
        if made.iter().any(|index| journal.call(*index).id == CallId::FUTURE) {
            unused.into_values().flatten().for_each(|index| self.claim(journal.call(index).id, index));
        }

        let mut unique = BTreeMap::new();
        for index in made {
            unique
                .entry(journal.call(index).id.method)
                .and_modify(|first| *first = None)
                .or_insert(Some(index));
        }
        for index in unique.into_values().flatten().filter(|index| index.step == step) {
            let call = journal.call(index);
            if !call.is_unique && matches!(call.id.kind, CallKind::Read | CallKind::Idempotent) {
                journal.call_mut(index).is_unique = true;
            }
        }
    }

    pub(super) fn is_open(&self, step: usize) -> bool {
        self.open.contains_key(&step)
    }

    pub(super) fn has_open_steps(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn has_passed(&self, step: usize) -> bool {
        self.reached.contains_key(&step) || self.moved.range(CallIndex::all_of(step)).next().is_some()
    }

    pub(super) fn skipped_calls(&self) -> impl Iterator<Item = CallIndex> {
        self.unclaimed.values().flatten().copied()
    }

    /// Returns the recorded call for `id`, or else a new one.
    pub(super) fn find_or_add(
        &mut self,
        journal: &mut Journal,
        step: usize,
        id: CallId,
    ) -> Result<CallIndex, Conflict> {
        let index = match self.take_own(step, id) {
            Some(index) if let Some(&other) = self.moved.get(&index) => {
                return Err(match journal.call(index).id == id {
                    true => Conflict::TakenBy(other),
                    false => Conflict::Ambiguous("has the former name of another step, and was not run"),
                });
            }
            Some(index) => index,
            None if let Some(index) = self.take_moved(journal, step, id) => index,
            None if self.displaced.contains(&id) => {
                return Err(Conflict::Ambiguous(
                    "would repeat the call of another step in an earlier run, and was not run",
                ));
            }
            None => journal.add_call(step, id),
        };

        let recorded = journal.call(index).id;
        if recorded.method != id.method {
            return Err(Conflict::Ambiguous(
                "has called another keyed method in an earlier run, and was not run again",
            ));
        }
        if recorded != id && id.kind == CallKind::Keyed {
            self.displaced.insert(recorded);
        }

        self.claim(recorded, index);
        self.open.entry(step).or_default().made.push(index);
        Ok(index)
    }

    fn claim(&mut self, id: CallId, index: CallIndex) {
        self.unclaimed.entry(id).and_modify(|indexes| _ = indexes.remove(&index));
    }

    fn take_own(&mut self, step: usize, id: CallId) -> Option<CallIndex> {
        let OpenCalls { unused, unique, .. } = self.open.get_mut(&step)?;

        // A step has one request id, so it has one keyed call.
        let counterpart = unique
            .iter()
            .find(|other| other.method == id.method || [other.kind, id.kind] == [CallKind::Keyed; 2]);
        [&id].into_iter().chain(counterpart).find_map(|id| unused.get_mut(id)?.pop_first())
    }

    /// Finds an equal call that an earlier run has made under another name.
    fn take_moved(&mut self, journal: &Journal, step: usize, id: CallId) -> Option<CallIndex> {
        // Only its name identifies a future.
        let steps = journal.steps();
        let candidates =
            self.unclaimed.get(&id).filter(|_| !steps[step].is_distinct && id.kind != CallKind::Future)?;

        // Two steps of one run are different, unless one of them now makes other calls.
        let has_changed = self.open.get(&step)?.unused.values().any(|unused| !unused.is_empty());
        let may_be_same = |other: usize| {
            has_changed
                || self.reached.contains_key(&other) && !self.open.contains_key(&other)
                || steps[other].first_run != steps[step].first_run
        };
        let index = *candidates.iter().find(|index| index.step != step && may_be_same(index.step))?;

        self.moved.insert(index, step);
        Some(index)
    }
}
