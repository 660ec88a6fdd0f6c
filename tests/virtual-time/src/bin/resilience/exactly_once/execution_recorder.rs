//! Records the real executions of all workers, for comparison with the outcomes that the callers receive.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use rpcnet_simulators::tally::ActualOutcome;
use uuid::Uuid;

/// The executions of all requests on all workers.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExecutionRecorder(Arc<Mutex<RecordedExecutions>>);

#[derive(Debug, Default)]
struct RecordedExecutions {
    executions: BTreeMap<Uuid, Execution>,
    started_processes: u32,
    killed_processes: BTreeSet<ProcessId>,
}

/// Identifies a process of a worker. Processes are numbered in the order of their start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId(u32);

/// The executions of one request id.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Execution {
    /// The number of executions that have started.
    pub(crate) started_count: u32,
    pub(crate) completed: bool,
    /// The amount of the last execution.
    pub(crate) amount: u64,
    /// The process of the last execution.
    pub(crate) last_process: Option<ProcessId>,
}

impl ExecutionRecorder {
    pub(crate) fn start_process(&self) -> ProcessId {
        let mut recorded = self.0.lock();
        recorded.started_processes += 1;
        ProcessId(recorded.started_processes)
    }

    pub(crate) fn record_kill(&self, process: ProcessId) {
        self.0.lock().killed_processes.insert(process);
    }

    pub(crate) fn record_start(&self, process: ProcessId, id: Uuid, amount: u64) {
        let mut recorded = self.0.lock();
        let execution = recorded.executions.entry(id).or_default();
        execution.started_count += 1;
        (execution.amount, execution.last_process) = (amount, Some(process));
    }

    pub(crate) fn record_end(&self, id: Uuid) {
        self.0.lock().executions.entry(id).or_default().completed = true;
    }

    pub(crate) fn execution(&self, id: Uuid) -> Execution {
        self.0.lock().executions.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn actual_outcome(&self, id: Uuid) -> ActualOutcome {
        let recorded = self.0.lock();
        match recorded.executions.get(&id).and_then(|execution| execution.last_process) {
            None => ActualOutcome::NeverRan,
            Some(process) if recorded.killed_processes.contains(&process) => ActualOutcome::RanOnKilledWorker,
            Some(_) => ActualOutcome::RanOnLiveWorker,
        }
    }

    /// Returns the number of executions beyond the first of each request.
    pub(crate) fn duplicate_executions(&self) -> u64 {
        self.0
            .lock()
            .executions
            .values()
            .map(|execution| u64::from(execution.started_count.saturating_sub(1)))
            .sum()
    }
}
