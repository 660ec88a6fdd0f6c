//! Finds the recorded call that a call of this run repeats, also if the code of the handler has changed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::{CallId, CallIndex, CallKind, Journal};

/// The parts of a journal that one run has used.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The steps that the run has reached, each with the number of those before it.
    pub(super) reached: BTreeMap<usize, usize>,
    /// Each step that the run has replayed under another name, with the step of that name.
    pub(super) renamed: BTreeMap<usize, usize>,
    /// The calls of earlier runs whose steps this run has not reached.
    unreached: BTreeMap<CallId, BTreeSet<CallIndex>>,
    /// The calls that the function of each step has made since its last start.
    used: BTreeMap<usize, BTreeSet<CallIndex>>,
    /// The keyed calls whose steps now have other arguments.
    displaced: BTreeSet<CallId>,
}

impl Replay {
    pub(super) fn new(journal: &Journal) -> Self {
        let mut replay = Self::default();
        for (index, call) in (0..journal.steps().len()).flat_map(|step| journal.calls_of(step)) {
            // Only its name identifies a future.
            if call.id.kind != CallKind::Future {
                replay.unreached.entry(call.id).or_default().insert(index);
            }
        }
        replay
    }

    /// Returns false if the run has reached the step before.
    pub(super) fn reach(&mut self, journal: &Journal, step: usize) -> bool {
        for (index, call) in journal.calls_of(step) {
            self.unreached.entry(call.id).or_default().remove(&index);
        }
        self.reached.insert(step, self.reached.len()).is_none()
    }

    pub(super) fn has_passed(&self, step: usize) -> bool {
        self.reached.contains_key(&step) || self.renamed.contains_key(&step)
    }

    /// Lets the function of a step make its calls again.
    pub(super) fn restart(&mut self, journal: &Journal, step: usize) {
        for index in self.used.remove(&step).into_iter().flatten().filter(|index| index.step != step) {
            self.unreached.entry(journal.call(index).id).or_default().insert(index);
        }
    }

    /// Returns the recorded call for `id`, or else a new one. The error is the reason why the step must not run.
    pub(super) fn find_or_add(
        &mut self,
        journal: &mut Journal,
        step: usize,
        id: CallId,
    ) -> Result<CallIndex, &'static str> {
        let index = match self.find_own(journal, step, id).or_else(|| self.take_renamed(journal, step, id)) {
            Some(index) => index,
            None if self.displaced.contains(&id) => {
                return Err(
                    "would repeat a call that another step has made in an earlier run, and was not run",
                );
            }
            None => journal.add_call(step, id),
        };

        let recorded = journal.call(index).id;
        if recorded.method != id.method {
            return Err("has called another keyed method in an earlier run, and was not run again");
        }
        if recorded != id && id.kind == CallKind::Keyed {
            self.displaced.insert(recorded);
        }

        self.used.entry(step).or_default().insert(index);
        Ok(index)
    }

    fn find_own(&self, journal: &Journal, step: usize, id: CallId) -> Option<CallIndex> {
        let used = self.used.get(&step);
        let mut calls =
            journal.calls_of(step).filter(|(index, _)| used.is_none_or(|used| !used.contains(index)));

        // A step has one request id, so it has one keyed call.
        let is_counterpart =
            |other: CallId| other.method == id.method || [other.kind, id.kind] == [CallKind::Keyed; 2];
        let equal = calls.clone().find(|(_, call)| call.id == id);
        equal.or_else(|| calls.find(|(_, call)| is_counterpart(call.id))).map(|(index, _)| index)
    }

    /// Finds an equal call of a step that this run has not reached.
    fn take_renamed(&mut self, journal: &Journal, step: usize, id: CallId) -> Option<CallIndex> {
        let steps = journal.steps();
        let candidates = self.unreached.get_mut(&id).filter(|_| !steps[step].is_distinct)?;
        let index = *candidates.iter().find(|index| steps[index.step].first_run != steps[step].first_run)?;

        candidates.remove(&index);
        self.renamed.insert(index.step, step);
        Some(index)
    }
}
