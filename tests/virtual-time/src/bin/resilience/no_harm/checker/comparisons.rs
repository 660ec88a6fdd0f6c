//! The rules that compare a run with another run of the same traffic.

use std::{collections::BTreeMap, time::Duration};

use super::{
    CHANGE_NOTICED, Checker, FEWER_ITEMS, Harm, Violation,
    excuses::{BEYOND_DRAIN, NO_ROOM, STOPPED_IN_NOTE},
};
use crate::no_harm::{
    history::{EndedCall, History},
    losses::Losses,
};

/// The default of `RPCNET_DRAIN_SECONDS`.
const DRAIN_TIME: Duration = Duration::from_secs(20);
/// The number of failed calls that a violation shows.
const EXAMPLES: usize = 3;

impl Checker<'_> {
    /// Checks that no call fails before the first fault, if the system has room.
    ///
    /// It has room if each call succeeds within half of its timeout in the run `without_events`.
    pub(in super::super) fn check_planned_changes(
        &self,
        without_events: impl FnOnce() -> History,
    ) -> Option<Violation> {
        self.plan.system.as_ref()?;
        let changes = self.plan.workers.iter().flat_map(|worker| [worker.joins_at, worker.drains_at]);
        let period = changes.flatten().min()?..self.plan.first_fault_at();

        let mut failed =
            Vec::from_iter(self.history.failed_calls().filter(|ended| period.contains(&ended.ended_at)));
        if failed.is_empty() {
            return None;
        }

        let is_tight = |ended: &EndedCall| {
            ended.response.is_err()
                || ended.call.task.items == 0 && ended.ended_at - ended.call.at > ended.call.timeout / 2
        };
        if self.excuse(NO_ROOM, without_events().calls.iter().any(is_tight)) {
            return None;
        }

        failed.retain(|ended| {
            let mut executions = self.history.executions_of(ended.call.task.key);
            !self.excuse(
                BEYOND_DRAIN,
                executions.any(|execution| execution.ended_at - execution.started_at >= DRAIN_TIME),
            )
        });
        self.remove_safe_refusals(&mut failed);
        self.violation(CHANGE_NOTICED, &failed, 0)
    }

    /// Counts the failed calls of this run and of the `plain` run, for rule 18.
    pub(in super::super) fn count_losses(&self, plain: &History) -> Losses {
        let plain = plain.failed_calls().count();

        let mut failed = Vec::from_iter(self.history.failed_calls());
        // Otherwise both runs can have such refusals.
        if plain == 0 {
            self.remove_safe_refusals(&mut failed);
        }
        Losses {
            calls: self.history.calls.len(),
            defaults: failed.len(),
            plain,
            symptoms: count_symptoms(&failed),
        }
    }

    /// Checks that the run, and each stream that has opened, delivers as many items as `without_resume`. Complete streams need no
    /// comparison.
    pub(in super::super) fn check_items(
        &self,
        without_resume: impl FnOnce() -> History,
    ) -> Option<Violation> {
        let mut failed =
            Vec::from_iter(self.history.failed_calls().filter(|ended| ended.call.task.items > 0));
        if failed.is_empty() {
            return None;
        }

        let other = without_resume();
        let total = |history: &History| history.items.values().sum::<usize>();
        if total(self.history) >= total(&other) {
            failed.retain(|ended| {
                let delivered = self.history.items.get(&ended.call.task.key);
                delivered.is_some() && delivered < other.items.get(&ended.call.task.key)
            });
        }
        self.violation(FEWER_ITEMS, &failed, other.failed_calls().count())
    }

    /// Removes the repeats with an unknown outcome that could succeed only at the risk of a second run.
    fn remove_safe_refusals(&self, failed: &mut Vec<&EndedCall>) {
        failed.retain(|ended| !self.has_avoided_second_run(ended));
        failed.retain(|ended| !self.excuse(STOPPED_IN_NOTE, self.may_follow_note_to_stopped_worker(ended)));
    }

    /// Returns a violation with the most frequent symptom of the failed calls, if there are any.
    fn violation(&self, harm: Harm, failed: &[&EndedCall], other_losses: usize) -> Option<Violation> {
        let counts = count_symptoms(failed);
        let (symptom, _) = counts.iter().max_by_key(|(_, count)| **count)?;

        let calls = self.history.calls.len();
        let mut events = vec![format!(
            "{} of {calls} calls fail, and {other_losses} in the other run: {counts:?}",
            failed.len()
        )];
        for ended in failed.iter().filter(|ended| ended.symptom == *symptom).take(EXAMPLES) {
            events.push(ended.to_string());
            events.extend(self.history.executions_of(ended.call.task.key).map(ToString::to_string));
        }
        Some(Violation { harm, symptom: symptom.clone(), events })
    }
}

fn count_symptoms(failed: &[&EndedCall]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    failed.iter().for_each(|ended| *counts.entry(ended.symptom.clone()).or_default() += 1);
    counts
}
