//! An open request whose claim this worker holds, and its writes.

use std::{sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    earlier::{self, Conversion},
    steps::{Failure, Run, Severity},
};
use crate::{
    base::task,
    idempotency::{
        ClaimedRequest, DurableRequest, DurableStore, HeldClaim, NextRun, Records, RequestFacts, RunHistory,
        StepRow, StepWrite, Stop, WriteKind, Written, store::StoreError,
    },
};

/// The time for which a write is repeated. It covers a failover of the database, after which a run would otherwise repeat its step.
const WRITE_TIME_MAX: Duration = Duration::from_secs(30);

/// The pauses between these attempts, which double.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The time between two renewals in a store whose claims do not expire. They only show a cancel.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two writes that delay an undo. Leases are several times as long.
const UNDO_DELAY_INTERVAL: Duration = Duration::from_millis(250);

/// The right to run or change an open request. Dropping it makes the request due again.
#[derive(Debug)]
pub(super) struct HeldRequest {
    pub(super) claim: HeldClaim,
    pub(super) request: Arc<DurableRequest>,
    pub(super) history: RunHistory,
    /// The end of the last failed run.
    pub(super) stop: Stop,
    pub(super) facts: RequestFacts,
    /// Whether only its undo remains.
    pub(super) is_cancelled: bool,
    /// Its last changes are written if the request is dropped.
    pub(super) run: Option<Arc<Run>>,
    /// `None` unless the claim has returned them.
    steps: Option<Vec<StepRow>>,
    lost: Arc<Notify>,
    is_released: bool,
}

impl HeldRequest {
    pub(super) fn new(records: &Arc<Records>, claimed: ClaimedRequest) -> Self {
        let ClaimedRequest { record, fence, request, history, stop, facts, steps, is_cancelled, .. } =
            claimed;
        let mut claim = HeldClaim::new(records, record, fence, request.request_id);

        let lost = Arc::new(Notify::new());
        let on_loss = Arc::clone(&lost);
        claim.start_renewal(claim.store.renew_interval().unwrap_or(CANCEL_CHECK_INTERVAL), move || {
            on_loss.notify_one();
        });

        Self {
            claim,
            request: Arc::new(request),
            history,
            stop,
            facts,
            is_cancelled,
            run: None,
            steps,
            lost,
            is_released: false,
        }
    }

    /// Waits until a renewal shows that the request was cancelled or taken over.
    pub(super) async fn lost(&self) {
        self.lost.notified().await;
    }

    /// Returns the steps, and converts those of an earlier release first. The error is the reason why the request cannot run now.
    pub(super) async fn take_steps(&mut self) -> Result<Vec<StepRow>, Failure> {
        if let Some(steps) = self.steps.take() {
            return Ok(steps);
        }

        let unavailable =
            || Failure::new(Severity::Transient, "the store of its steps is unavailable".to_owned());
        let records = &self.claim.records;

        let failed = |error: StoreError| {
            records.store_health.report_error(&error);
            unavailable()
        };

        if let Some(steps) = self.store().read_steps(self.claim.record).await.map_err(failed)? {
            return Ok(steps);
        }
        let journal = self.store().read_journal(self.claim.record).await.map_err(failed)?;

        let conversion =
            earlier::convert(records, self.request.key(), &journal).await.map_err(|_| unavailable())?;
        let Some(Conversion { rows, gap_since, doubt }) = conversion else {
            return Err(Failure::new(
                Severity::Held,
                "this release cannot read the journal of its steps".to_owned(),
            ));
        };

        self.facts.gap_since = gap_since;
        let facts = RequestFacts { holds: doubt.is_some(), ..self.facts };
        self.write(rows.clone(), WriteKind::Facts(facts)).await.map_err(|_| unavailable())?;

        doubt.map_or(Ok(rows), |doubt| Err(Failure::new(Severity::Held, doubt)))
    }

    /// Makes a write, and repeats it while the store is unavailable or the request is locked.
    pub(super) async fn write(&self, steps: Vec<StepRow>, kind: WriteKind) -> Result<Written, StoreError> {
        let write = self.step_write(steps, kind);
        let (started_at, mut pause) = (Instant::now(), PAUSE_MIN);

        loop {
            let result = self.store().write(&write).await;
            self.claim.records.store_health.record_write(&result.clone().map(drop));

            let error = match result {
                Ok(Written::Locked) => {
                    StoreError::unavailable(std::io::Error::other("another transaction locks the request"))
                }
                Err(error @ (StoreError::Unavailable(_) | StoreError::QueueFull(_))) => error,
                result => return result,
            };
            if started_at.elapsed() >= WRITE_TIME_MAX {
                self.claim.records.store_health.report_error(&error);
                return Err(error);
            }

            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Makes the last write, with the changes of the run. After an error, the request is due when its claim has expired.
    pub(super) async fn end(mut self, kind: WriteKind) -> Result<Written, StoreError> {
        let result = self.write(self.last_changes(), kind).await;

        match result {
            Err(StoreError::Fenced) => self.release_to_undo().await,
            _ => self.is_released = true,
        }
        result
    }

    /// Keeps the undo waiting while the run that its cancel has stopped finishes its steps. Returns if there is no such cancel.
    pub(super) async fn delay_undo(&self) {
        while matches!(self.write(Vec::new(), WriteKind::DelayUndo).await, Ok(Written::Stored)) {
            sleep(UNDO_DELAY_INTERVAL).await;
        }
    }

    /// Ends a run that has lost its claim. After a cancel, its steps would otherwise be in doubt, and would have to run again.
    pub(super) async fn release_to_undo(mut self) {
        if let Some(run) = &self.run {
            let outcomes = run.progress.lock().take_outcomes();
            let _ = self.write(outcomes, WriteKind::ReleaseToUndo).await;
        }
        self.is_released = true;
    }

    /// Like [`end`](Self::end), for the changes of an operator.
    pub(super) async fn end_with(
        mut self,
        steps: Vec<StepRow>,
        kind: WriteKind,
    ) -> Result<Written, StoreError> {
        let result = self.write(steps, kind).await;
        self.is_released = true;
        result
    }

    /// Returns a next run after `delay` that counts as no failure.
    pub(super) fn unchanged_run(&self, delay: Duration) -> NextRun {
        NextRun { run_in: Some(delay), history: self.history, stop: self.stop.clone() }
    }

    fn last_changes(&self) -> Vec<StepRow> {
        let Some(run) = &self.run else { return Vec::new() };

        run.end();
        run.progress.lock().take_last_changes()
    }

    fn step_write(&self, steps: Vec<StepRow>, kind: WriteKind) -> StepWrite {
        StepWrite { record: self.claim.record, fence: self.claim.fence, steps, kind }
    }

    fn store(&self) -> &dyn DurableStore {
        self.claim.store.durable_requests().expect("the store has returned the request")
    }
}

impl Drop for HeldRequest {
    /// Without a runtime, or after an error, the end of the run counts as a crash.
    fn drop(&mut self) {
        if self.is_released || Handle::try_current().is_err() {
            return;
        }

        let write =
            self.step_write(self.last_changes(), WriteKind::Release(self.unchanged_run(Duration::ZERO)));
        let store = Arc::clone(&self.claim.store);
        task::spawn(async move { Some(store.durable_requests()?.write(&write).await) });
    }
}
