//! The outcomes that the callers receive, and their comparison with the real executions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::{AppError, CallError, Executed, Reason};
use rpcnet_simulators::tally::CallTally;
use uuid::Uuid;

use super::log::ExecutionLog;
use crate::linux::store::StoreKind;

/// The time in which a call is retried. It is longer than the restart of a worker takes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The reported outcomes of all callers.
#[derive(Debug, Clone)]
pub(super) struct CallerResults(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store_kind: StoreKind,
    is_stopped: AtomicBool,
    responses: Mutex<Vec<(Uuid, u64)>>,
    /// The requests that were reported as not executed, with the number of the client.
    not_executed: Mutex<Vec<(Uuid, usize)>>,
    tally: Mutex<CallTally>,
}

/// The final outcome of a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum SettledOutcome {
    Responded(u64),
    NotExecuted,
    Unknown(Reason),
    /// An error with this reason has contradicted the earlier calls.
    Wrong(Reason),
}

impl CallerResults {
    pub(super) fn new(store_kind: StoreKind) -> Self {
        Self(Arc::new(Inner {
            store_kind,
            is_stopped: AtomicBool::new(false),
            responses: Mutex::default(),
            not_executed: Mutex::default(),
            tally: Mutex::default(),
        }))
    }

    pub(super) fn keeps_records(&self) -> bool {
        self.0.store_kind != StoreKind::Memory
    }

    pub(super) fn stop(&self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.0.is_stopped.load(Ordering::Relaxed)
    }

    /// Returns the completed requests with their responses.
    pub(super) fn responses(&self) -> Vec<(Uuid, u64)> {
        self.0.responses.lock().clone()
    }

    /// Compares the reported outcomes with the real executions.
    pub(super) fn final_tally(&self, log: &ExecutionLog) -> CallTally {
        let mut tally = self.0.tally.lock().clone();
        tally.duplicate_executions += log.duplicate_executions();
        if self.0.store_kind == StoreKind::Memory {
            let unexplained = log.unexplained_duplicates();
            unexplained.iter().for_each(|id| print_problem("unexplained duplicate", *id));
            tally.explained_duplicates = tally.duplicate_executions - unexplained.len() as u64;
        }
        let responses = self.0.responses.lock();
        let wrong_responses = responses.iter().filter(|(id, response)| !log.has_response(*id, *response));
        let not_executed = self.0.not_executed.lock();
        let executed = not_executed.iter().filter(|(id, client)| log.was_started(*id, *client));
        for id in wrong_responses.map(|(id, _)| id).chain(executed.map(|(id, _)| id)) {
            print_problem("wrong outcome", *id);
            tally.contradicted_results += 1;
        }
        tally
    }

    /// Records the outcome of the first call with this id by this client.
    pub(super) fn record(&self, id: Uuid, client: usize, outcome: SettledOutcome) {
        let mut tally = self.0.tally.lock();
        tally.calls += 1;
        match outcome {
            SettledOutcome::Responded(response) => {
                tally.executed_once += 1;
                self.0.responses.lock().push((id, response));
            }
            SettledOutcome::NotExecuted => {
                tally.not_executed += 1;
                self.0.not_executed.lock().push((id, client));
            }
            SettledOutcome::Unknown(reason) => *tally.unknown.entry((reason, None)).or_default() += 1,
            SettledOutcome::Wrong(reason) => count_wrong_error(&mut tally, id, reason),
        }
    }

    /// Records the repetition of a completed request. Another response than the first means that the record was lost, which is
    /// only allowed for records in memory.
    pub(super) fn record_repeat(&self, id: Uuid, first_response: u64, outcome: SettledOutcome) {
        let keeps_records = self.keeps_records();
        let mut tally = self.0.tally.lock();
        tally.calls += 1;
        match outcome {
            SettledOutcome::Responded(response) if response == first_response => tally.replayed += 1,
            SettledOutcome::Responded(response) if !keeps_records => {
                self.0.responses.lock().push((id, response));
            }
            SettledOutcome::Wrong(reason) => count_wrong_error(&mut tally, id, reason),
            // No worker could be reached.
            SettledOutcome::NotExecuted => tally.not_executed += 1,
            SettledOutcome::Unknown(reason)
                if !keeps_records
                    || !matches!(reason, Reason::OutcomeUnknown | Reason::DedupWindowExceeded) =>
            {
                *tally.unknown.entry((reason, None)).or_default() += 1;
            }
            SettledOutcome::Responded(_) | SettledOutcome::Unknown(_) => {
                tally.contradicted_results += 1;
                print_problem("lost", id);
            }
        }
    }
}

fn count_wrong_error(tally: &mut CallTally, id: Uuid, reason: Reason) {
    tally.contradicted_results += 1;
    print_problem(&format!("wrong error {reason:?}"), id);
}

fn print_problem(problem: &str, id: Uuid) {
    println!("{problem}: {id}");
}

/// The failed attempts of a request so far.
#[derive(Debug)]
pub(super) struct FailedAttempts {
    started_at: Instant,
    executed: Executed,
    /// Whether each worker can read a record of the request.
    is_recorded: bool,
}

impl FailedAttempts {
    pub(super) fn new() -> Self {
        Self { started_at: Instant::now(), executed: Executed::No, is_recorded: false }
    }

    /// For the repeat of a completed request. `is_known` is true if its client has sent it before, or marks it as a retry.
    pub(super) fn of_repeat(is_known: bool, is_recorded: bool) -> Self {
        Self { executed: if is_known { Executed::Yes } else { Executed::No }, is_recorded, ..Self::new() }
    }

    /// Returns whether an attempt may have run.
    pub(super) fn may_have_run(&self) -> bool {
        self.executed != Executed::No
    }

    /// Records a failed attempt. Returns the outcome if there is no further attempt: because it would have the same result,
    /// because the time is over, or because `may_stop` is set and nothing has run.
    pub(super) fn record(&mut self, error: &CallError<AppError>, may_stop: bool) -> Option<SettledOutcome> {
        let reason = error.reason().unwrap_or(Reason::Unspecified);
        if matches!(reason, Reason::OutcomeUnknown | Reason::DedupWindowExceeded) {
            return Some(SettledOutcome::Unknown(reason));
        }

        // All calls have equal arguments.
        let can_know = self.may_have_run() || self.is_recorded && reason == Reason::QuotaExceeded;
        if reason == Reason::RequestIdReused || can_know && error.executed() == Executed::No {
            return Some(SettledOutcome::Wrong(reason));
        }

        // The handlers mark each of their own errors as not executed, and a quota reports a doubt while its store is away.
        if error.status().is_some_and(|status| status.executed_in_call() != Executed::No) {
            self.executed = Executed::Unknown;
        }
        let is_over = self.started_at.elapsed() >= SETTLE_TIMEOUT;
        match self.executed {
            Executed::No if is_over || may_stop => Some(SettledOutcome::NotExecuted),
            Executed::No => None,
            _ => is_over.then_some(SettledOutcome::Unknown(reason)),
        }
    }
}
