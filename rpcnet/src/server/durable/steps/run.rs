//! One run of a durable request, as its handler sees it through its context.

use std::{any::Any, collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{sleep, timeout},
};

use super::{
    failure::{Failure, Severity},
    progress::{NEW, Progress, Reached, Started, Wait},
    replay::Event,
};
use crate::{
    base::{Status, log_limit::warning_due},
    call::{Context, FinalErrors, KeyedExecution, missing_results::MissingResults},
    idempotency::{
        DurableRequest, Obstacle, now,
        store::{ClaimedRecord, RequestOutcome, StoredResponse},
    },
    server::durable::report::{WarnedCalls, log},
};

/// The time for which a step waits while no other branch of the handler runs or reaches a step. Such a branch can be waiting for a
/// query outside of its steps.
const BRANCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The time for which a value waits for the next start or the response, so that they share a write.
const VALUE_DELAY_MAX: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) request: Arc<DurableRequest>,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) is_undo: bool,
    pub(super) warned_calls: WarnedCalls,
    claimed: ClaimedRecord,
    is_rerun: bool,
    /// The call that has started the run.
    caller: Option<Context>,
    /// Whether other workers can continue the request.
    is_shared: bool,
    /// The steps that wait for the next write.
    waiting_for_write: Mutex<Vec<(Urgency, oneshot::Sender<()>)>>,
    /// The steps that wait for other branches.
    waiting_for_branches: Mutex<BTreeMap<Wait, Vec<oneshot::Sender<()>>>>,
    changed: Notify,
    missing_results: Mutex<MissingResults>,
    final_errors: FinalErrors,
}

/// The part of a write for which a step waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Other workers can read it.
    Visible,
    /// It is on the disk.
    Flushed,
}

impl Run {
    /// `caller` is `None` if a runner has started the run.
    pub(crate) fn new(
        request: Arc<DurableRequest>,
        progress: Progress,
        claimed: ClaimedRecord,
        caller: Option<Context>,
        is_rerun: bool,
        is_shared: bool,
        warned_calls: WarnedCalls,
    ) -> Arc<Self> {
        let is_undo = progress.phase().is_undo();

        Arc::new(Self {
            request,
            is_undo,
            progress: Mutex::new(progress),
            warned_calls,
            claimed: claimed.of_durable_method(is_undo),
            is_rerun,
            caller,
            is_shared,
            waiting_for_write: Mutex::default(),
            waiting_for_branches: Mutex::default(),
            changed: Notify::new(),
            missing_results: Mutex::default(),
            final_errors: FinalErrors::default(),
        })
    }

    pub(super) fn of_handler(context: &Context) -> Option<&Arc<Self>> {
        (context.running_request()? as &dyn Any).downcast_ref()
    }

    /// Returns the response that the handler has committed with its own transaction.
    pub(crate) fn committed_response(&self) -> Option<StoredResponse> {
        match self.claimed.reported_outcome()? {
            RequestOutcome::Responded(response) => Some(response),
            _ => None,
        }
    }

    /// Returns whether the handler has begun a commit whose result it has not learned.
    pub(crate) fn has_unresolved_commit(&self) -> bool {
        matches!(self.claimed.reported_outcome(), Some(RequestOutcome::Unknown))
    }

    /// Changes the progress, and wakes the steps that no longer have to wait.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> T {
        let mut progress = self.progress.lock();
        let result = change(&mut progress);

        let mut waiting = self.waiting_for_branches.lock();
        for first in [Wait::Start(0), Wait::Start(NEW), Wait::Value(Event::FIRST), Wait::Cancelled] {
            while let Some(wait) = waiting.range(first..).next().map(|(wait, _)| *wait)
                && !progress.blocks(wait)
            {
                waiting.remove(&wait);
            }
        }
        result
    }

    pub(super) fn fail(&self, failure: Failure) -> Status {
        self.update(|progress| progress.fail(failure))
    }

    /// Starts a step without a value. It may run after [`wait_for_write`](Self::wait_for_write).
    pub(super) async fn start(
        &self,
        context: &Context,
        name: &str,
        reached: &Reached,
    ) -> Result<Started, Status> {
        let position = match reached {
            Reached::WithoutValue(index) => self.progress.lock().start_position(*index),
            _ => NEW,
        };
        self.wait_for_branches(Wait::Start(position)).await;

        if self.committed_response().is_some() {
            return Err(self.fail(Failure::blocked(
                Obstacle::Handler,
                name,
                "follows the commit, and can never run",
            )));
        }
        // A caller would lose its result if this is the last worker, so its run stays for the grace period.
        if self.is_shared && context.is_draining() && self.caller.as_ref().is_none_or(Context::is_cancelled) {
            return Err(self.fail(Failure::of_step(Severity::Moved, name, "moves to another worker")));
        }

        self.update(|progress| match reached {
            Reached::WithoutValue(index) => progress.restart(now(), *index),
            _ => progress.start_new(now(), self.request.key(), name),
        })
    }

    /// Delays a stored value until the run has repeated the events before its end.
    pub(super) async fn wait_as_in_first_run(&self, end: Event, name: &str) {
        /// If a timeout drops the step here, the handler could end a paid order as unpaid.
        struct FailOnDrop<'a>(&'a Run, &'a str);

        impl Drop for FailOnDrop<'_> {
            fn drop(&mut self) {
                self.0.update(|progress| progress.fail(progress.failure_of_drop(self.1)));
            }
        }

        let guard = FailOnDrop(self, name);
        self.wait_for_branches(Wait::Value(end)).await;
        std::mem::forget(guard);

        self.update(|progress| progress.handle_value_returned(end));
    }

    /// Keeps the handler of a cancelled request at this step while its other branches finish the steps in doubt. The run then drops it.
    ///
    /// With an error instead, the handler could return and drop these steps. Returns one only if no branch polls or reaches a step.
    pub(super) async fn halt(&self, name: &str) -> Status {
        // Wakes the run if this is another task.
        self.write_soon();

        self.wait_for_branches(Wait::Cancelled).await;
        self.update(|progress| progress.fail_at_halt(name))
    }

    /// Calls [`halt`](Self::halt), unless the handler needs the result of this step to reach one in doubt.
    pub(super) async fn halt_after_last_doubt(&self, name: &str) -> Result<(), Status> {
        if self.progress.lock().has_reached_all_doubts() {
            return Err(self.halt(name).await);
        }
        Ok(())
    }

    async fn wait_for_branches(&self, wait: Wait) {
        let (mut unblocked, mut last_activity) = {
            let progress = self.progress.lock();
            if !progress.blocks(wait) {
                return;
            }

            let (sender, unblocked) = oneshot::channel();
            self.waiting_for_branches.lock().entry(wait).or_default().push(sender);
            (unblocked, progress.activity())
        };

        while timeout(BRANCH_WAIT_MAX, &mut unblocked).await.is_err() {
            let activity = self.progress.lock().activity();
            if std::mem::replace(&mut last_activity, activity) == activity {
                return;
            }
        }
    }

    /// Keeps the steps of other branches waiting for as long as the handler polls this future. A step in a stream that the handler
    /// does not read would otherwise keep them waiting for ever.
    pub(super) async fn show_activity(&self) -> Infallible {
        loop {
            sleep(BRANCH_WAIT_MAX / 2).await;
            self.progress.lock().handle_sign_of_life();
        }
    }

    /// Waits until the changes so far are stored. Returns false if the run has stopped writing.
    pub(super) async fn wait_for_write(&self, urgency: Urgency) -> bool {
        let (sender, written) = oneshot::channel();
        self.waiting_for_write.lock().push((urgency, sender));
        self.changed.notify_one();
        if self.progress.lock().has_ended() {
            return false;
        }

        tokio::select! {
            biased;
            written = written => written.is_ok(),
            never = self.show_activity() => match never {},
        }
    }

    /// Lets the writer store a new value, without a wait for that.
    pub(crate) fn write_soon(&self) {
        self.changed.notify_one();
    }

    /// Waits until a write is due, and returns the steps that wait for it. It must have the changes from then on.
    pub(crate) async fn next_write(&self) -> Vec<(Urgency, oneshot::Sender<()>)> {
        let is_awaited = || !self.waiting_for_write.lock().is_empty();
        self.changed.notified().await;

        if !is_awaited() {
            let awaited = async {
                while !is_awaited() {
                    self.changed.notified().await;
                }
            };
            let _ = timeout(VALUE_DELAY_MAX, awaited).await;
        }
        std::mem::take(&mut *self.waiting_for_write.lock())
    }

    /// Ends the steps that wait, and those that start later. Returns whether a task of the handler still runs a step.
    pub(crate) fn end(&self) -> bool {
        let has_running_step = self.update(Progress::end);
        self.waiting_for_write.lock().clear();
        has_running_step
    }
}

impl KeyedExecution for Arc<Run> {
    fn is_rerun(&self) -> bool {
        self.is_rerun
    }

    fn is_undo(&self) -> bool {
        self.is_undo
    }

    fn store_record(&self) -> Option<&dyn Any> {
        Some(&self.claimed)
    }

    fn missing_results(&self) -> &Mutex<MissingResults> {
        &self.missing_results
    }

    fn final_errors(&self) -> &FinalErrors {
        &self.final_errors
    }

    fn handle_metadata_read(&self) {
        if let Some(suppressed) = warning_due("metadata of a durable method", &self.request.method) {
            log!(
                warn,
                self.request,
                suppressed,
                "a durable method reads metadata, which is empty because no later run could have it; pass the value as an argument"
            );
        }
    }

    fn check_may_end(&self) -> Result<(), Status> {
        self.update(Progress::check_may_end)
    }
}
