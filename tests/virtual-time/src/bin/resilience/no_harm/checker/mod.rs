//! Judges the history of a run by the rules in ARCHITECTURE.md. `comparisons` has those that need a second run.

mod comparisons;
mod excuses;
mod harms;
mod keyed;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use self::{excuses::*, harms::*};
pub(super) use self::{
    excuses::{EXCUSES, Excuse},
    harms::{HARMS, Violation},
};
use super::{
    history::{EndedCall, Execution, History, WRONG_ITEM},
    plan::{COLD_POOL, Cause, Method, NEVER, Outage, Plan},
};

/// More than the time that a response needs to reach its caller.
const RESPONSE_TIME: Duration = Duration::from_millis(50);
/// The retries that a default budget permits without any calls: three per second, for 10 s.
const BUDGET_RESERVE: usize = 30;

/// The calls of one key, and its executions in the first tier.
#[derive(Debug, Default, Clone)]
pub(super) struct KeyHistory<'a> {
    pub(super) calls: Vec<&'a EndedCall>,
    pub(super) executions: Vec<&'a Execution>,
}

pub(super) fn group_by_key<'a>(plan: &Plan, history: &'a History) -> Vec<KeyHistory<'a>> {
    let key_count = history.calls.iter().map(|ended| ended.call.task.key + 1).max().unwrap_or(0);
    let mut keys = vec![KeyHistory::default(); key_count];

    history.calls.iter().for_each(|ended| keys[ended.call.task.key].calls.push(ended));
    for execution in history.executions.iter().filter(|execution| plan.workers[execution.worker].tier == 0) {
        keys[execution.key].executions.push(execution);
    }
    keys.retain(|key| !key.calls.is_empty());
    keys
}

pub(super) struct Checker<'a> {
    plan: &'a Plan,
    history: &'a History,
    excuses: RefCell<BTreeMap<Excuse, usize>>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(plan: &'a Plan, history: &'a History) -> Self {
        Self { plan, history, excuses: RefCell::default() }
    }

    /// Returns the violations that the history shows by itself.
    pub(super) fn check(&self) -> Vec<Violation> {
        let keys = group_by_key(self.plan, self.history);

        let of_keys = keys.iter().filter_map(|key| {
            let harm = self.check_key(key)?;
            let calls = key.calls.iter().map(ToString::to_string);
            let executions = self.history.executions_of(key.calls[0].call.task.key).map(ToString::to_string);
            Some(Violation::new(harm, calls.chain(executions).collect()))
        });
        let of_faults = self.plan.faults.iter().filter_map(|fault| self.check_avoidance(fault, &keys));
        let of_slots = (self.history.beyond_slots > 0).then(|| Violation::new(BEYOND_SLOTS, Vec::new()));

        of_keys
            .chain(of_faults)
            .chain(of_slots)
            .chain(self.check_ejections())
            .chain(self.check_attempts())
            .collect()
    }

    /// Returns how often the checks have used each excuse.
    pub(super) fn into_excuses(self) -> BTreeMap<Excuse, usize> {
        self.excuses.into_inner()
    }

    /// Counts the excuse if it applies. Ask only for a case that would otherwise be a violation.
    fn excuse(&self, excuse: Excuse, applies: bool) -> bool {
        *self.excuses.borrow_mut().entry(excuse).or_default() += usize::from(applies);
        applies
    }

    fn check_key(&self, KeyHistory { calls, executions }: &KeyHistory<'_>) -> Option<Harm> {
        if !executions.is_empty() && calls.iter().all(|ended| ended.has_not_run) {
            return Some(FALSELY_NOT_RUN);
        }

        match calls[0].call.method {
            Method::Pay => self
                .check_runs_once(calls[0].call.task.key)
                .or_else(|| calls.iter().find_map(|ended| self.check_keyed_response(ended, executions))),
            Method::CreateOrder | Method::UpdateOrder | Method::GetOrder | Method::Price => {
                self.check_isolation(calls[0], executions)
            }
            Method::Download | Method::Subscribe => {
                calls[0].response.as_ref().is_err_and(|error| error == WRONG_ITEM).then_some(ITEMS_DIFFER)
            }
            Method::Notify if executions.len() > 1 => Some(UNSAFE_RETRY),
            _ => self.check_job(calls[0], executions),
        }
    }

    /// Checks that only workers with a fault are ejected for the errors of their handlers.
    fn check_ejections(&self) -> Option<Violation> {
        let has_fault =
            |host| self.plan.period(Cause::Fails(host)).or(self.plan.period(Cause::Refuses(host))).is_some();

        let (process, host, _) = self.history.ejections.iter().find(|(_, host, error)| {
            *error == "APP_ERROR"
                && !has_fault(*host)
                && !self.excuse(PASSED_ON_ERROR, self.has_passed_on_error(*host))
        })?;
        Some(Violation::new(EJECTED_FOR_BACKUP, vec![format!("caller-{process} ejects worker-{host}")]))
    }

    /// Returns whether a handler on this host has returned an error of the next tier or of the database.
    fn has_passed_on_error(&self, host: usize) -> bool {
        let mut failed = self.history.executions.iter().filter(|execution| execution.response.is_err());
        let is_on_host = |worker: usize| self.plan.workers[worker].host.unwrap_or(worker) == host;

        self.plan.system.is_some() && failed.any(|execution| is_on_host(execution.worker))
    }

    fn check_job(&self, ended: &EndedCall, executions: &[&Execution]) -> Option<Harm> {
        let first = executions.first()?;
        let was_offline =
            self.plan.period(Cause::Offline).is_some_and(|during| during.start < ended.ended_at);
        let would_succeed = ended.response.is_err()
            && first.response.is_ok()
            && first.due_at != NEVER
            && !self.excuse(TOO_SLOW, !is_in_time(first, Duration::ZERO, ended))
            && !self.excuse(DISCONNECTED, was_offline || self.was_unreachable(first.worker, ended));
        // Its retry would succeed on any worker.
        let needs_retry = ended.call.task.panics && self.plan.faults.is_empty();
        let overlaps_on_one_worker = executions[1..]
            .iter()
            .any(|other| other.worker == first.worker && other.started_at < first.ended_at);
        let overlaps = executions.get(1).is_some_and(|second| second.started_at < first.ended_at);
        let is_outlived = || {
            executions.iter().any(|execution| {
                execution.ended_at > ended.ended_at
                    && !self.excuse(DISCONNECTED, self.was_unreachable(execution.worker, ended))
                    && !self.excuse(AT_DEADLINE, has_ended_with_deadline(execution, ended))
            })
        };

        match (ended.call.method, ended.response.is_ok()) {
            (Method::Compact, false) if would_succeed || needs_retry => Some(LOST_TO_LOCK),
            (_, false) if would_succeed => Some(LOST_RESULT),
            (Method::Put | Method::Compact, true) if is_outlived() => Some(WRITE_OUTLIVED),
            (Method::PutNoCancel, true) if is_outlived() => Some(NO_CANCEL_OUTLIVED),
            (Method::Export, _) if overlaps => Some(FORBIDDEN_BACKUP),
            _ if overlaps_on_one_worker => Some(NEEDLESS_BACKUP),
            (Method::Report, _)
                if executions.len() > 1 && !self.excuse(UNHEALTHY_WORKER, !self.was_healthy(first)) =>
            {
                Some(NEEDLESS_BACKUP)
            }
            _ => None,
        }
    }

    /// Returns whether the worker was killed or paused during the call.
    fn was_unreachable(&self, worker: usize, ended: &EndedCall) -> bool {
        let kill = self.plan.workers[worker].killed_at.map(|at| at..at);
        let mut periods = kill.iter().chain(self.plan.period(Cause::Paused(worker)));
        periods.any(|during| during.start <= ended.ended_at && ended.call.at <= during.end)
    }

    /// Returns whether the worker has given no reason for a backup until the end of the execution.
    fn was_healthy(&self, execution: &Execution) -> bool {
        let worker = execution.worker;
        let causes =
            [Cause::Fails(worker), Cause::Refuses(worker), Cause::Stalls(worker), Cause::NotReady(worker)];
        !self
            .plan
            .faults
            .iter()
            .any(|fault| causes.contains(&fault.cause) && fault.during.start <= execution.due_at)
    }

    /// Each call of `Orders` and `Catalog` succeeds, unless the outage affects it.
    fn check_isolation(&self, ended: &EndedCall, executions: &[&Execution]) -> Option<Harm> {
        ended.response.as_ref().err()?;
        let Some((outage, during)) = self.plan.outage() else {
            return (!self.excuse(DISCONNECTED, self.has_lost_all_workers(ended)))
                .then_some(IDLE_SERVICE_FAILED);
        };
        let is_after = ended.call.at >= during.end;

        match (ended.call.method, outage) {
            (Method::Price, _) if executions.len() == 1 && ended.call.task.panics => Some(RETRY_DENIED),
            (Method::Price, _) => Some(IDLE_SERVICE_FAILED),
            (Method::GetOrder, _) => Some(IDLE_METHOD_FAILED),
            _ if ended.call.selector == Some(COLD_POOL) => Some(IDLE_SELECTION_FAILED),
            (_, Outage::Store) if is_after => Some(FAILED_AFTER_STORE),
            (_, Outage::Quorum) if is_after => Some(FAILED_AFTER_QUORUM),
            _ => None,
        }
    }

    /// Returns whether kills and pauses can have left no worker in the first tier.
    fn has_lost_all_workers(&self, ended: &EndedCall) -> bool {
        let first_tier = self.plan.workers.iter().enumerate().filter(|(_, lifetime)| lifetime.tier == 0);
        let lost = first_tier.filter(|(worker, lifetime)| {
            lifetime.killed_at.is_some_and(|at| at <= ended.ended_at) || self.was_unreachable(*worker, ended)
        });
        self.plan.system.as_ref().is_some_and(|system| lost.count() >= system.workers_min[0])
    }

    /// Checks the number of attempts that the outage has rejected.
    fn check_attempts(&self) -> Vec<Violation> {
        // A keyed call can ask several workers for its record. These queries do not count as retries.
        let Some((outage, during)) = self.plan.outage().filter(|(outage, _)| *outage != Outage::Store) else {
            return Vec::new();
        };
        let calls = || self.history.calls.iter().map(|ended| &ended.call);
        let affected =
            || calls().filter(|call| call.method == outage.method() && call.selector != Some(COLD_POOL));

        let sent = affected().filter(|call| during.contains(&call.at)).count();
        let is_derived = affected().any(|call| call.selector.is_some());
        let rejections = self.history.rejections;

        // The calls of all methods count, so that the bound holds for a budget per method and for one per client.
        let deposits = calls().filter(|call| call.process == 0 && call.at < during.end).count();
        let harms = [
            (BUDGET_EXCEEDED, rejections > sent + deposits / 5 + BUDGET_RESERVE),
            (NOT_THROTTLED, outage != Outage::Quorum && is_derived && rejections > sent),
        ];

        let events = vec![format!("{rejections} attempts of {sent} calls were rejected")];
        let found = harms.into_iter().filter(|(_, is_found)| *is_found);
        found.map(|(harm, _)| Violation::new(harm, events.clone())).collect()
    }
}

/// Returns whether the response of the execution can reach the caller `margin` before its deadline.
fn is_in_time(execution: &Execution, margin: Duration, ended: &EndedCall) -> bool {
    execution.due_at + RESPONSE_TIME + margin <= ended.call.at + ended.call.timeout
}

/// Returns whether the call has waited until its deadline, and the execution has ended within the delay of the network after it.
fn has_ended_with_deadline(execution: &Execution, ended: &EndedCall) -> bool {
    let deadline = ended.call.at + ended.call.timeout;
    ended.ended_at >= deadline && execution.ended_at <= deadline + RESPONSE_TIME
}
