//! The rules that compare a run with another run of the same traffic.

use std::{collections::BTreeMap, iter::zip, ops::Range, time::Duration};

use super::{
    CHANGE_NOTICED, Checker, FEWER_ITEMS, Harm, LESS_WORK, LOST_MORE, Violation,
    excuses::{BEYOND_DRAIN, CHANCE, HIT_BY_FAULT, NO_ROOM, NOISE, RARE_LOSS, STOPPED_IN_NOTE},
};
use crate::no_harm::{
    history::{EndedCall, Execution, History},
    plan::{Cause, Method, Plan},
};

/// The default of `RPCNET_DRAIN_SECONDS`.
const DRAIN_TIME: Duration = Duration::from_secs(20);
/// The share of each caller's calls that the defaults may lose if the plain run loses none.
const LOSS_MAX: f64 = 0.001;
/// Otherwise, the tolerance for noise is this share of all calls, plus [`DEVIATIONS`].
const NOISE_SHARE: f64 = 0.02;
/// Standard deviations of the plain run's losses, taken as a Poisson count.
const DEVIATIONS: f64 = 3.0;
/// The further runs before a violation. By chance, one run in twenty loses more than each of them.
const FURTHER_RUNS: u32 = 19;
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

    /// Checks that the defaults do no worse than the plain run. `run` gets a plan, and a number that selects the random numbers. With 0,
    /// they are those of this run.
    ///
    /// One pair of runs can differ by chance, even with the same settings: each selects other workers, and so meets other faults.
    pub(in super::super) fn check_against_plain(
        &self,
        run: impl Fn(u32, Plan) -> History,
    ) -> Option<Violation> {
        let plain = |number| run(number, Plan { is_plain: true, ..self.plan.with_later_faults(number) });
        let violation = self.compare_losses(|| plain(0))?;

        let losses = |plan: &Plan, history: &History| {
            let checker = Checker::new(plan, history);
            let avoidable = history.failed_calls().filter(|ended| !checker.was_hit_by_fault(ended));
            [history.failed_calls().count(), avoidable.count()]
        };
        let own = losses(self.plan, self.history);
        let loses_as_much = |number| {
            zip(losses(&self.plan.with_later_faults(number), &plain(number)), own)
                .all(|(other, own)| other >= own)
        };

        // A later fault can meet a burst. That one plain run must not excuse defaults that are worse in most pairs of runs.
        let is_worse_again = |number: &u32| {
            let plan = self.plan.with_later_faults(*number);
            Checker::new(&plan, &run(*number, plan.clone())).compare_losses(|| plain(*number)).is_some()
        };
        let is_chance = (1..=FURTHER_RUNS).any(loses_as_much)
            && (1..=FURTHER_RUNS).filter(is_worse_again).count() <= FURTHER_RUNS as usize / 2;
        (!self.excuse(CHANCE, is_chance)).then_some(violation)
    }

    /// Returns whether a violation is a single lost call that is rare enough in the runs of the `defaults` with other random numbers.
    ///
    /// In one run, a single call exceeds [`LOSS_MAX`] for each caller with fewer than 1000 calls.
    pub(in super::super) fn is_rare_loss(
        &self,
        violation: &Violation,
        defaults: impl Fn(u32) -> History,
    ) -> bool {
        let [lost] = Vec::from_iter(self.history.failed_calls())[..] else { return false };
        let is_of_caller = |ended: &&EndedCall| ended.call.process == lost.call.process;

        let calls = self.history.calls.iter().filter(is_of_caller).count() * (FURTHER_RUNS as usize + 1);
        let further_losses = |run| defaults(run).failed_calls().filter(is_of_caller).count();
        let losses = || 1 + (1..=FURTHER_RUNS).map(further_losses).sum::<usize>();

        self.excuse(RARE_LOSS, violation.harm == LOST_MORE && losses() as f64 <= LOSS_MAX * calls as f64)
    }

    /// A run without losses needs no comparison.
    fn compare_losses(&self, plain: impl FnOnce() -> History) -> Option<Violation> {
        let mut failed = Vec::from_iter(self.history.failed_calls());
        if failed.is_empty() {
            return None;
        }

        let plain_losses = plain().failed_calls().count();
        if plain_losses > 0 {
            let tolerance =
                NOISE_SHARE * self.history.calls.len() as f64 + DEVIATIONS * (plain_losses as f64).sqrt();
            let further = failed.len().saturating_sub(plain_losses);
            let is_worse = further > 0 && !self.excuse(NOISE, further as f64 <= tolerance);
            return self.violation(LESS_WORK, &failed, plain_losses).filter(|_| is_worse);
        }

        failed.retain(|ended| !self.excuse(HIT_BY_FAULT, self.was_hit_by_fault(ended)));
        self.remove_safe_refusals(&mut failed);
        let loses_more = |process| {
            let calls = self.history.calls.iter().filter(|ended| ended.call.process == process).count();
            let losses = failed.iter().filter(|ended| ended.call.process == process).count();
            losses as f64 > LOSS_MAX * calls as f64
        };
        self.violation(LOST_MORE, &failed, 0).filter(|_| (0..self.plan.processes.len()).any(loses_more))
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

    /// Returns whether the call was running where a fault struck. No strategy can foresee this.
    ///
    /// A pause beyond the keepalive timeout can end a connection, as a kill does. Only `Notify` then gets no retry.
    fn was_hit_by_fault(&self, ended: &EndedCall) -> bool {
        let keepalive_timeout = rpcnet::Limits::default().keepalive_timeout;
        let was_hit = |execution: &Execution| {
            let pause = self.plan.period(Cause::Paused(execution.worker));
            let is_long = |pause: &Range<Duration>| {
                (execution.started_at..execution.ended_at).contains(&pause.start)
                    && (pause.start + keepalive_timeout..=pause.end).contains(&ended.ended_at)
            };
            self.plan.workers[execution.worker].killed_at == Some(execution.ended_at)
                || ended.symptom == "ConnectionLost"
                    && ended.call.method == Method::Notify
                    && pause.is_some_and(is_long)
        };
        ended.symptom == "Database" || self.history.executions_of(ended.call.task.key).any(was_hit)
    }

    /// Returns a violation with the most frequent symptom of the failed calls, if there are any.
    fn violation(&self, harm: Harm, failed: &[&EndedCall], other_losses: usize) -> Option<Violation> {
        let mut counts = BTreeMap::<_, usize>::new();
        failed.iter().for_each(|ended| *counts.entry(ended.symptom.as_str()).or_default() += 1);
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
        Some(Violation { harm, symptom: (*symptom).to_owned(), events })
    }
}
