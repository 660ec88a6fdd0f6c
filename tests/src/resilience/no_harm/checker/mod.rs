//! Judges the history of a run by three rules:
//!
//! 1. A request id runs once while the process that ran it is alive.
//! 2. A further attempt never worsens a result.
//! 3. The trouble of one method, service or caller stays there.

#[cfg(test)]
mod tests;

use std::time::Duration;

use rpcnet_cluster::ClusterMembership;

use super::{
    history::{EndedCall, Execution, History, REFUSAL},
    plan::{Authentication, COLD_POOL, Cause, Fault, Method, Outage, Plan, Records},
};

/// A kind of violation, with its counter in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Harm {
    pub(super) key: &'static str,
    pub(super) description: &'static str,
}

macro_rules! harms {
    ($($name:ident = $key:literal, $description:literal;)+) => {
        $(const $name: Harm = Harm { key: $key, description: $description };)+
        pub(super) const HARMS: &[Harm] = &[$($name),+];
    };
}

harms! {
    TWICE_AFTER_JOIN = "twice_after_join", "rule 1: a request id ran again on a worker that had joined";
    TWICE_IN_DRAIN = "twice_in_drain", "rule 1: a request id ran again while its worker was draining";
    TWICE_AFTER_STALL = "twice_after_stall", "rule 1: a request id ran again although workers were only slow";
    TWICE_AFTER_FAULT = "twice_after_fault", "rule 1: a request id ran again after a worker failed, refused, was not ready or was missed";
    OTHER_RESPONSE = "other_response", "rule 1: a repeat succeeded without the first response";
    KEYED_FAILED = "keyed_failed", "rule 1: a keyed call failed although nothing prevented it";
    KEYED_NOT_MOVED = "keyed_not_moved", "rule 1: new request ids stayed with a worker that fails or is not ready";
    LOST_TO_LOCK = "lost_to_lock", "rule 2: a call that takes a lock lost the result of its first attempt";
    LOST_RESULT = "lost_result", "rule 2: another call lost the result of its first attempt";
    WRITE_OUTLIVED = "write_outlived", "rule 2: an attempt of a write was at work after the call had returned";
    NO_CANCEL_OUTLIVED = "no_cancel_outlived", "rule 2: an attempt of a `no_cancel` write was at work after the call had returned";
    NEEDLESS_BACKUP = "needless_backup", "rule 2: a call of the usual length ran twice on healthy workers, or any call twice on one";
    FORBIDDEN_BACKUP = "forbidden_backup", "rule 2: a call of a method with `no_backup` ran twice at the same time";
    EJECTED_FOR_BACKUP = "ejected_for_backup", "rule 2: a healthy worker was ejected for the errors of further attempts";
    IDLE_SERVICE_FAILED = "idle_service_failed", "rule 3: a call to an idle service failed";
    IDLE_METHOD_FAILED = "idle_method_failed", "rule 3: a call to an idle method of a troubled service failed";
    IDLE_SELECTION_FAILED = "idle_selection_failed", "rule 3: a call to the idle workers of a troubled method failed";
    RETRY_DENIED = "retry_denied", "rule 3: a call to an idle service got no retry";
    FAILED_AFTER_STORE = "failed_after_store", "rule 3: a call failed after the store had recovered";
    FAILED_AFTER_QUORUM = "failed_after_quorum", "rule 3: a call failed after the quorum had returned";
    BUDGET_EXCEEDED = "budget_exceeded", "rule 3: the retries in an outage exceeded one budget";
    NOT_THROTTLED = "not_throttled", "rule 3: clients derived by `select` were not throttled in an overload";
}

/// A violation, with the events that show it.
#[derive(Debug)]
pub(super) struct Violation {
    pub(super) harm: Harm,
    pub(super) events: Vec<String>,
}

/// More than the time that a response needs to reach its caller.
const RESPONSE_TIME: Duration = Duration::from_millis(50);
/// The time before its deadline at which a call stops waiting for the lease of another worker, so that it can name the cause.
const LEASE_MARGIN: Duration = Duration::from_millis(250);
/// Twice the time that a readiness report needs to reach all nodes.
const GOSSIP_TIME: Duration = Duration::from_secs(2);
/// The time after a slow provider in which a healthy worker can be ejected: its overdue calls end, and two ejections pass.
const STALL_EJECTION_TIME: Duration = Duration::from_secs(3 + 1 + 2);
/// The time after the last rejection for which a client can throttle its calls.
const THROTTLE_TIME: Duration = Duration::from_millis(1_050);
/// A client process ejects a worker after four or five failures, and probes it later.
const FAILURES_PER_PROCESS_MAX: usize = 12;
/// The retries that a default budget permits without any calls: three per second, for 10 s.
const BUDGET_RESERVE: usize = 30;

/// The calls and the executions of one key.
#[derive(Debug, Default, Clone)]
pub(super) struct KeyHistory<'a> {
    pub(super) calls: Vec<&'a EndedCall>,
    pub(super) executions: Vec<&'a Execution>,
}

pub(super) fn group_by_key(history: &History) -> Vec<KeyHistory<'_>> {
    let key_count = history.calls.iter().map(|ended| ended.call.task.key + 1).max().unwrap_or(0);
    let mut keys = vec![KeyHistory::default(); key_count];

    history.calls.iter().for_each(|ended| keys[ended.call.task.key].calls.push(ended));
    history.executions.iter().for_each(|execution| keys[execution.key].executions.push(execution));
    keys.retain(|key| !key.calls.is_empty());
    keys
}

/// Returns all violations of a run.
pub(super) fn check(plan: &Plan, history: &History) -> Vec<Violation> {
    let checker = Checker { plan, history };
    let keys = group_by_key(history);

    let of_keys = keys.iter().filter_map(|key| {
        let harm = checker.check_key(key)?;
        let calls = key.calls.iter().map(ToString::to_string);
        Some(Violation {
            harm,
            events: calls.chain(key.executions.iter().map(ToString::to_string)).collect(),
        })
    });
    let of_faults = plan.faults.iter().filter_map(|fault| checker.check_avoidance(fault, &keys));
    of_keys.chain(of_faults).chain(checker.check_ejections()).chain(checker.check_attempts()).collect()
}

struct Checker<'a> {
    plan: &'a Plan,
    history: &'a History,
}

impl Checker<'_> {
    fn check_key(&self, KeyHistory { calls, executions }: &KeyHistory<'_>) -> Option<Harm> {
        match calls[0].call.method {
            Method::Pay => self
                .check_runs_once(executions)
                .or_else(|| calls.iter().find_map(|ended| self.check_keyed_response(ended, executions))),
            Method::CreateOrder | Method::UpdateOrder | Method::GetOrder | Method::Price => {
                self.check_isolation(calls[0], executions)
            }
            _ => self.check_job(calls[0], executions),
        }
    }

    /// Returns whether the server of the worker can have stopped by this time.
    ///
    /// A draining server runs for the notice and until its last handler has ended. Its node leaves later, but is not reachable then.
    fn has_stopped(&self, worker: usize, at: Duration) -> bool {
        let mut executions = self.history.executions.iter().filter(|execution| execution.worker == worker);
        self.plan.workers[worker].drains_at.is_some_and(|start| start + ClusterMembership::DRAIN_NOTICE <= at)
            && executions.all(|execution| execution.ended_at <= at)
    }

    fn has_lost_record(&self, execution: &Execution, at: Duration) -> bool {
        self.plan.records != Records::SharedStore && self.has_stopped(execution.worker, at)
    }

    fn check_runs_once(&self, executions: &[&Execution]) -> Option<Harm> {
        let mut pairs = executions.iter().zip(executions.iter().skip(1));
        let (first, second) =
            pairs.find(|(first, second)| !self.has_lost_record(first, second.started_at))?;

        let is_worker_broken = |fault: &Fault| {
            !matches!(
                fault.cause,
                Cause::Stalls(_)
                    | Cause::SlowProvider
                    | Cause::Outage(_)
                    | Cause::UnknownToken
                    | Cause::Offline
            ) && fault.during.start <= second.started_at
        };

        let (old, new) = (self.plan.workers[first.worker], self.plan.workers[second.worker]);
        Some(if old.drains_at.is_some_and(|at| at <= second.started_at) {
            TWICE_IN_DRAIN
        } else if old.joins_at.or(new.joins_at).is_some() {
            TWICE_AFTER_JOIN
        } else if self.plan.faults.iter().any(is_worker_broken) {
            TWICE_AFTER_FAULT
        } else {
            TWICE_AFTER_STALL
        })
    }

    /// A keyed call gets the response of an execution, unless this is too slow or its record has ended with its worker.
    fn check_keyed_response(&self, ended: &EndedCall, executions: &[&Execution]) -> Option<Harm> {
        let is_lost = |execution: &&Execution| {
            self.has_lost_record(execution, ended.ended_at) || self.is_on_unknown_worker(execution, ended)
        };

        if executions.iter().any(|execution| execution.response == ended.response) {
            None
        } else if ended.response.is_ok() {
            Some(OTHER_RESPONSE)
        } else if self.may_be_rejected(ended, executions) {
            None
        } else if executions.iter().all(|execution| execution.started_at > ended.ended_at) {
            (!self.may_lack_workers(ended) && !self.may_lack_token(ended) && !self.may_be_untraceable(ended))
                .then_some(KEYED_FAILED)
        } else {
            let mut started = executions.iter().filter(|execution| execution.started_at <= ended.ended_at);
            let margin =
                if self.plan.records == Records::SharedStore { LEASE_MARGIN } else { Duration::ZERO };
            let is_prevented =
                started.any(|execution| !is_in_time(execution, margin, ended) || is_lost(execution));
            (!is_prevented).then_some(KEYED_FAILED)
        }
    }

    /// Returns whether the caller cannot learn of the worker of this execution, and is told that the outcome is unknown.
    fn is_on_unknown_worker(&self, execution: &Execution, ended: &EndedCall) -> bool {
        let joins_at = self.plan.workers[execution.worker].joins_at;
        let is_unknown = |(process, at)| process == ended.call.process && joins_at > Some(at);

        self.plan.frozen_view.is_some_and(is_unknown)
            && ended.response.as_ref().is_err_and(|error| error.starts_with("outcome unknown"))
    }

    /// Returns whether a worker whose layer rejects payments must keep the request id, or the call may have no other worker.
    fn may_be_rejected(&self, ended: &EndedCall, executions: &[&Execution]) -> bool {
        let started = || self.plan.faults.iter().filter(|fault| fault.during.start <= ended.ended_at);
        let is_combined = started().any(|fault| {
            matches!(
                fault.cause,
                Cause::Fails(_)
                    | Cause::Refuses(_)
                    | Cause::Stalls(_)
                    | Cause::NotReady(_)
                    | Cause::SlowProvider
            )
        });
        let error = ended.response.as_ref().err().map_or("", String::as_str);

        // With a shared store, a repeat is balanced like a new call.
        let has_owner = self.plan.records != Records::SharedStore
            && executions.iter().any(|execution| execution.started_at <= ended.ended_at);
        // A client throttles its calls if the records of all workers are full.
        let is_table_full = error.contains("entries_max") || error.contains("throttled");

        started().any(|fault| match fault.cause {
            // The throttle needs all healthy workers to be overloaded, and outlasts them.
            Cause::Sheds(_) if is_combined && error.contains("throttled") => {
                ended.call.at < fault.during.end + THROTTLE_TIME
            }
            Cause::Sheds(worker) if ended.call.at < fault.during.end => {
                is_combined
                    || error.contains("budget")
                    || self.plan.authentication == Authentication::AfterShedding
                    || executions.iter().any(|execution| execution.worker == worker)
            }
            Cause::Sheds(_) | Cause::Denies(_) => is_combined && !has_owner,
            _ => false,
        }) || is_table_full && self.plan.entries_max.as_ref().is_some_and(|(workers, _)| workers.contains(&0))
    }

    /// Returns whether a worker has refused the call, and another one may be ejected or not ready.
    fn may_lack_workers(&self, ended: &EndedCall) -> bool {
        let faults = || self.plan.faults.iter().filter(|fault| fault.during.start <= ended.ended_at);
        let is_other_broken = |refusing| {
            faults().any(|fault| match fault.cause {
                Cause::Fails(_) if self.plan.probed_at.is_some_and(|at| at <= ended.call.at) => false,
                Cause::Fails(worker)
                | Cause::Refuses(worker)
                | Cause::Stalls(worker)
                | Cause::NotReady(worker) => worker != refusing,
                Cause::SlowProvider => ended.call.at < fault.during.end + STALL_EJECTION_TIME,
                _ => false,
            })
        };

        ended.response.as_ref().is_err_and(|error| error == REFUSAL)
            && faults().any(|fault| matches!(fault.cause, Cause::Refuses(worker) if is_other_broken(worker)))
    }

    /// Returns whether the outcome is unknown because an earlier call can have offered the id to a refusing worker that has stopped since.
    /// A process that has started later cannot tell that it has not run there.
    fn may_be_untraceable(&self, ended: &EndedCall) -> bool {
        let has_stopped = |fault: &Fault| matches!(fault.cause, Cause::Refuses(worker) if self.has_stopped(worker, ended.ended_at));
        let was_refused = |other: &EndedCall| {
            other.call.task.key == ended.call.task.key
                && other.response.as_ref().is_err_and(|error| error == REFUSAL)
        };

        ended.response.as_ref().is_err_and(|error| error.starts_with("outcome unknown"))
            && self.plan.processes[ended.call.process].is_some()
            && self.plan.faults.iter().any(has_stopped)
            && self.history.calls.iter().any(was_refused)
    }

    /// Returns whether a call has a token that no worker has accepted yet.
    fn may_lack_token(&self, ended: &EndedCall) -> bool {
        let was_accepted = |other: &EndedCall| {
            other.call.has_token && other.response.is_ok() && other.ended_at < ended.call.at
        };
        ended.call.has_token && !self.history.calls.iter().any(was_accepted)
    }

    /// Checks that only workers with a fault are ejected for the errors of their handlers.
    fn check_ejections(&self) -> Option<Violation> {
        let has_fault = |label: &str| {
            self.plan.faults.iter().any(|fault| {
                matches!(fault.cause, Cause::Fails(worker) | Cause::Refuses(worker) if label == format!("worker-{worker}"))
            })
        };

        let mut ejections = self.history.ejections.iter();
        let (process, worker, _) =
            ejections.find(|(_, label, error)| *error == "APP_ERROR" && !has_fault(label))?;
        Some(Violation {
            harm: EJECTED_FOR_BACKUP,
            events: vec![format!("caller-{process} ejects {worker}")],
        })
    }

    /// Checks that new payments avoid a broken worker, as long as no other worker has had a fault.
    fn check_avoidance(&self, fault: &Fault, keys: &[KeyHistory<'_>]) -> Option<Violation> {
        let (worker, start, permitted) = match fault.cause {
            // A worker that cannot hand request ids over keeps them.
            Cause::Fails(0) | Cause::NotReady(0) if self.plan.has_earlier_release => return None,
            Cause::Fails(worker) => {
                (worker, fault.during.start, FAILURES_PER_PROCESS_MAX * self.plan.processes.len())
            }
            Cause::NotReady(worker) => (worker, fault.during.start + GOSSIP_TIME, 0),
            _ => return None,
        };
        let others = self.plan.faults.iter().filter(|other| other.cause != fault.cause);
        let end = others.map(|other| other.during.start).fold(fault.during.end, Duration::min);

        let payments = keys.iter().filter(|key| key.calls[0].call.method == Method::Pay);
        let events: Vec<_> = payments
            .filter_map(|key| key.executions.first())
            .filter(|execution| execution.worker == worker && (start..end).contains(&execution.started_at))
            .map(ToString::to_string)
            .collect();
        (events.len() > permitted).then_some(Violation { harm: KEYED_NOT_MOVED, events })
    }

    fn check_job(&self, ended: &EndedCall, executions: &[&Execution]) -> Option<Harm> {
        let first = executions.first()?;
        let was_offline =
            self.plan.period(Cause::Offline).is_some_and(|during| during.start < ended.ended_at);
        let would_succeed =
            first.response.is_ok() && is_in_time(first, Duration::ZERO, ended) && !was_offline;
        // Its retry would succeed on any worker.
        let needs_retry = ended.call.task.panics && self.plan.faults.is_empty();
        let overlaps_on_one_worker = executions[1..]
            .iter()
            .any(|other| other.worker == first.worker && other.started_at < first.ended_at);
        let overlaps = executions.get(1).is_some_and(|second| second.started_at < first.ended_at);
        let is_outlived = executions.iter().any(|execution| execution.ended_at > ended.ended_at);

        match (ended.call.method, ended.response.is_ok()) {
            (Method::Compact, false) if would_succeed || needs_retry => Some(LOST_TO_LOCK),
            (_, false) if would_succeed => Some(LOST_RESULT),
            (Method::Put | Method::Compact, true) if is_outlived => Some(WRITE_OUTLIVED),
            (Method::PutNoCancel, true) if is_outlived => Some(NO_CANCEL_OUTLIVED),
            (Method::Export, _) if overlaps => Some(FORBIDDEN_BACKUP),
            _ if overlaps_on_one_worker => Some(NEEDLESS_BACKUP),
            (Method::Report, _) if executions.len() > 1 && self.was_healthy(first) => Some(NEEDLESS_BACKUP),
            _ => None,
        }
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
        let (outage, during) = self.plan.outage().filter(|_| ended.response.is_err())?;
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
        found.map(|(harm, _)| Violation { harm, events: events.clone() }).collect()
    }
}

/// Returns whether the response of the execution can reach the caller `margin` before its deadline.
fn is_in_time(execution: &Execution, margin: Duration, ended: &EndedCall) -> bool {
    execution.due_at + RESPONSE_TIME + margin <= ended.call.at + ended.call.timeout
}
