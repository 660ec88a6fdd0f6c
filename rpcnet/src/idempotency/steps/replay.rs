//! Finds the recorded call that a call of this run repeats, also if its arguments have changed. Pure.
//!
//! A step gets only the results that were recorded under its name. An equal call under another name can be a second effect, such as a
//! hold of the same amount for another seller.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::journal::{CallId, CallIndex, CallKind, Journal};

/// The parts of a journal that one run has used.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The steps that the run has reached, each with the number of those before it.
    pub(super) reached: BTreeMap<usize, usize>,
    /// The recorded calls that this run has not repeated.
    unclaimed: BTreeSet<CallIndex>,
    open: BTreeMap<usize, OpenCalls>,
    /// The keyed calls whose steps now have other arguments.
    displaced: BTreeSet<CallId>,
}

/// The calls of a step since the last start of its function.
#[derive(Debug, Default)]
struct OpenCalls {
    /// The recorded calls that it has not repeated.
    unused: BTreeMap<CallId, BTreeSet<CallIndex>>,
    /// The recorded calls that also answer a call with other arguments.
    unique: Vec<CallId>,
    made: Vec<CallIndex>,
}

impl Replay {
    pub(super) fn new(journal: &Journal) -> Self {
        let calls = (0..journal.steps().len()).flat_map(|step| journal.calls_of(step));
        Self { unclaimed: calls.map(|(index, _)| index).collect(), ..Self::default() }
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

        self.open.insert(step, calls);
    }

    pub(super) fn finish(&mut self, journal: &mut Journal, step: usize) {
        let OpenCalls { unused, made, .. } = self.open.remove(&step).unwrap_or_default();

        // The value of a future covers the calls that it has made.
        if made.iter().any(|index| journal.call(*index).id == CallId::FUTURE) {
            for index in unused.into_values().flatten() {
                self.unclaimed.remove(&index);
            }
        }

        let mut unique = BTreeMap::new();
        for index in made {
            unique
                .entry(journal.call(index).id.method)
                .and_modify(|first| *first = None)
                .or_insert(Some(index));
        }
        for index in unique.into_values().flatten() {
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

    pub(super) fn skipped_calls(&self) -> impl Iterator<Item = CallIndex> {
        self.unclaimed.iter().copied()
    }

    /// Returns the recorded call for `id`, or else a new one. The error is the reason why the call must not be made.
    pub(super) fn find_or_add(
        &mut self,
        journal: &mut Journal,
        step: usize,
        id: CallId,
        given_id: Option<Uuid>,
    ) -> Result<CallIndex, &'static str> {
        let index = match self.take_recorded(step, id) {
            Some(index) => index,
            // With names such as "item 0", a list in another order would repeat one call and leave out another.
            None if self.displaced.contains(&id) => {
                return Err("would repeat the call of another step in an earlier run, and was not run");
            }
            None => journal.add_call(step, id, given_id),
        };

        let recorded = journal.call(index).id;
        if recorded.method != id.method {
            return Err("has called another keyed method in an earlier run, and was not run again");
        }
        if recorded != id && id.kind == CallKind::Keyed {
            self.displaced.insert(recorded);
        }

        self.unclaimed.remove(&index);
        self.open.entry(step).or_default().made.push(index);
        Ok(index)
    }

    fn take_recorded(&mut self, step: usize, id: CallId) -> Option<CallIndex> {
        let OpenCalls { unused, unique, .. } = self.open.get_mut(&step)?;

        // A step has one request id, so it has one keyed call.
        let counterpart = unique
            .iter()
            .find(|other| other.method == id.method || [other.kind, id.kind] == [CallKind::Keyed; 2]);
        [&id].into_iter().chain(counterpart).find_map(|id| unused.get_mut(id)?.pop_first())
    }
}
