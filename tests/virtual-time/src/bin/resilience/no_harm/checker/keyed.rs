//! The checks of keyed calls: a request id runs once while the process that ran it is alive and reachable.

use std::time::Duration;

use rpcnet_cluster::ClusterMembership;

use super::{Checker, KeyHistory, excuses::*, harms::*, is_in_time};
use crate::no_harm::{
    history::{EndedCall, Execution, REFUSAL},
    plan::{Authentication, Cause, Discovery, Fault, Method, Records},
};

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
/// The length of a pause from which gossip can report a failure. The worker is then not reachable.
const LONG_PAUSE: Duration = Duration::from_millis(2_600);

impl Checker<'_> {
    /// Returns whether the server of the worker can have stopped by this time.
    ///
    /// A draining server runs for the notice and until its last handler has ended. Its node leaves later, but is not reachable then.
    fn has_stopped(&self, worker: usize, at: Duration) -> bool {
        let mut executions = self.history.executions.iter().filter(|execution| execution.worker == worker);
        let lifetime = self.plan.workers[worker];

        lifetime.killed_at.is_some_and(|killed_at| killed_at <= at)
            || lifetime.drains_at.is_some_and(|start| start + ClusterMembership::DRAIN_NOTICE <= at)
                && executions.all(|execution| execution.ended_at <= at)
    }

    fn has_lost_record(&self, execution: &Execution, at: Duration) -> bool {
        self.plan.records != Records::SharedStore && self.has_stopped(execution.worker, at)
    }

    /// Returns whether a repeat has an unknown outcome because its request has run, and the record has ended with its worker.
    /// Only a second run could give it a response.
    pub(super) fn has_avoided_second_run(&self, ended: &EndedCall) -> bool {
        // A simultaneous call can overtake one that waits in a queue.
        let is_of_other_call = |execution: &Execution| {
            execution.started_at < ended.call.at
                || self.other_calls(ended).any(|other| {
                    other.call.at <= execution.started_at
                        && other.response.is_ok()
                        && other.response == execution.response
                })
        };
        let has_ended = |execution: &Execution| {
            self.plan.workers[execution.worker].tier == 0
                && execution.started_at < ended.ended_at
                && is_of_other_call(execution)
                && self.has_lost_record(execution, ended.ended_at)
        };
        let mut executions = self.history.executions_of(ended.call.task.key);
        self.excuse(RECORD_ENDED, ended.symptom == "DedupWindowExceeded" && executions.any(has_ended))
    }

    /// Returns whether a repeat has an unknown outcome because a worker has stopped during an earlier call, and only one of their two clients
    /// has a list. The note of that call can name the worker, and the repeat cannot tell whether the request has run there.
    pub(super) fn may_follow_note_to_stopped_worker(&self, ended: &EndedCall) -> bool {
        let has_list = |ended: &EndedCall| self.plan.discovery(ended.call.process) == Discovery::List;
        let has_outlived_worker = |other: &EndedCall| {
            let end = other.ended_at.min(ended.ended_at);
            let mut workers =
                (0..self.plan.workers.len()).filter(|worker| self.plan.workers[*worker].tier == 0);
            other.call.at <= ended.call.at
                && workers
                    .any(|worker| !self.has_stopped(worker, other.call.at) && self.has_stopped(worker, end))
        };

        ended.symptom == "DedupWindowExceeded"
            && self.plan.records != Records::SharedStore
            && self
                .other_calls(ended)
                .any(|other| has_list(other) != has_list(ended) && has_outlived_worker(other))
    }

    /// Returns the other calls with the same request id.
    fn other_calls(&self, ended: &EndedCall) -> impl Iterator<Item = &EndedCall> {
        let calls = self.history.calls.iter();
        calls.filter(move |other| other.call.task.key == ended.call.task.key && !std::ptr::eq(*other, ended))
    }

    fn is_record_paused(&self, execution: &Execution, at: Duration) -> bool {
        let pause = self.plan.period(Cause::Paused(execution.worker));
        self.plan.records != Records::SharedStore
            && pause.is_some_and(|pause| {
                pause.start + LONG_PAUSE <= at.min(pause.end) && at < pause.end + GOSSIP_TIME
            })
    }

    /// Checks each tier, because a nested call has its own request id.
    pub(super) fn check_runs_once(&self, key: usize) -> Option<Harm> {
        let tier = |execution: &Execution| self.plan.workers[execution.worker].tier;
        let mut executions = Vec::from_iter(self.history.executions_of(key));
        executions.sort_by_key(|execution| tier(execution));

        let mut pairs = executions.iter().zip(executions.iter().skip(1));
        let (first, second) = pairs.find(|(first, second)| {
            tier(first) == tier(second)
                && !self.excuse(RECORD_ENDED, self.has_lost_record(first, second.started_at))
                && !self.excuse(RECORD_PAUSED, self.is_record_paused(first, second.started_at))
        })?;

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
    pub(super) fn check_keyed_response(&self, ended: &EndedCall, executions: &[&Execution]) -> Option<Harm> {
        if executions.iter().any(|execution| execution.response == ended.response) {
            return None;
        }
        if ended.response.is_ok() {
            return Some(OTHER_RESPONSE);
        }
        // With a limited capacity, only another run can show whether a call had to fail.
        if self.excuse(LIMITED_CAPACITY, self.plan.system.is_some())
            || self.excuse(LAYER_REJECTED, self.may_be_rejected(ended, executions))
        {
            return None;
        }

        let started = || executions.iter().filter(|execution| execution.started_at <= ended.ended_at);
        let margin = if self.plan.records == Records::SharedStore { LEASE_MARGIN } else { Duration::ZERO };

        let is_prevented = if started().next().is_none() {
            self.excuse(NO_OTHER_WORKER, self.may_lack_workers(ended))
                || self.excuse(NO_TOKEN, self.may_lack_token(ended))
                || self.excuse(UNTRACEABLE, self.may_be_untraceable(ended))
        } else {
            started().any(|execution| {
                self.excuse(TOO_SLOW, !is_in_time(execution, margin, ended))
                    || self.excuse(RECORD_ENDED, self.has_lost_record(execution, ended.ended_at))
                    || self.excuse(UNKNOWN_WORKER, self.is_on_unknown_worker(execution, ended))
            })
        };
        (!is_prevented).then_some(KEYED_FAILED)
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

        // With a shared store, a repeat is balanced like a new call. A simultaneous call can create its record after the queries of this one.
        let asked_at = if ended.has_not_run && self.has_twin(ended) { ended.call.at } else { ended.ended_at };
        let has_owner = self.plan.records != Records::SharedStore
            && executions.iter().any(|execution| execution.started_at <= asked_at);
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

    /// Returns whether another call with the same request id has overlapped with this one.
    fn has_twin(&self, ended: &EndedCall) -> bool {
        self.other_calls(ended)
            .any(|other| other.call.at <= ended.ended_at && ended.call.at <= other.ended_at)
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

    /// Checks that new payments avoid a broken worker, as long as no other worker has had a fault.
    pub(super) fn check_avoidance(&self, fault: &Fault, keys: &[KeyHistory<'_>]) -> Option<Violation> {
        let (worker, start, permitted) = match fault.cause {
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

        (events.len() > permitted).then(|| Violation::new(KEYED_NOT_MOVED, events))
    }
}
