//! Steps: the nested calls of a keyed handler, which run once however often the handler runs.
//!
//! The records of the called servers replay the finished steps, and the outcome of the outer request stays
//! unknown until each step has a response.

use std::{
    any::Any,
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::{OnceCell, futures::Notified};
use uuid::Uuid;

use super::{
    log::{LoggedSteps, StepLog, before_all_records},
    statuses,
};
use crate::{
    base::{CallError, Code, Executed, MethodId, OnBehalfOf, Reason, ResponseKind, Status},
    call::{
        Context, Failure, KeyedExecution, Response,
        nested_outcome::{STEP, StepCalls, StepTerms},
        nested_time::NestedCall,
    },
    idempotency::{
        interface::ClaimedRecord,
        request::{RunningRequest, now},
        values::{RecordId, RequestKey, RequestOutcome, share_owner},
    },
    transport::Identity,
};

/// The pauses between the calls of a step. They are few, because each call has its own attempts, and the outer caller retries too.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(300), Duration::from_millis(900)];

/// The number of incomplete requests whose history a server keeps at least. It keeps at most twice as many.
const HISTORIES_MIN: usize = 16_384;

/// The newer and the older requests of a server that have incomplete steps.
#[derive(Debug, Default)]
pub(crate) struct StepHistories(Mutex<[HashMap<RecordId, StepHistory>; 2]>);

/// A running request of a method that can have steps.
#[derive(Debug)]
pub(crate) struct RequestWithSteps {
    pub(crate) request: RunningRequest,
    pub(crate) steps: Box<Steps>,
}

/// The steps of one run of a handler.
#[derive(Debug)]
pub(crate) struct Steps {
    caller: Option<Identity>,
    method: MethodId,
    request_id: Uuid,
    histories: Arc<StepHistories>,
    state: Mutex<RunState>,
    /// The result of creating the log. All steps wait for it.
    log_created: OnceCell<Result<(), Status>>,
}

#[derive(Debug, Default)]
struct RunState {
    /// `None` before the first step.
    history: Option<StepHistory>,
    /// The steps in the log of the store. `None` if the request has no log.
    logged: Option<BTreeSet<Uuid>>,
    started: BTreeSet<Uuid>,
    responded: usize,
    /// The error for the outer caller.
    failure: Option<Status>,
}

/// This server's knowledge of the runs of a request.
#[derive(Debug)]
struct StepHistory {
    first_run_at: Instant,
    /// Whether all runs were in this process, so that a step without an entry has not run.
    is_complete: bool,
    executed: HashMap<Uuid, Executed>,
}

impl Context {
    /// Makes a nested call that takes effect once, however often and on whichever worker this handler runs for its request. The
    /// method of the handler needs `#[rpc(on_unknown = "rerun")]`, and each run must reach the same steps.
    ///
    /// If the record of the step has expired, the step fails. **If that of the request has expired too, a retry counts as a new
    /// request**, unless its caller [marks it](crate::CallOptions::first_sent_at).
    ///
    /// `call` gets the request id of the step, which follows from the caller, method and request id of the handler and from `name`.
    /// It calls one keyed method with a generated client, or methods with `read` or `idempotent`. A server with authenticated clients
    /// must list this worker in [`allow_steps`](crate::ServerBuilder::allow_steps).
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # #[rpc_trait]
    /// # trait Bank {
    /// #     async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    /// # }
    /// async fn order(ctx: Context, bank: &BankClient) -> rpcnet::Result<u64> {
    ///     Ok(ctx.step("pay", |id| bank.pay(id, 500)).await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`CallError::App`] if the called method has run and returned an error. Each rerun gets the same one from a keyed method.
    ///
    /// Each other error leaves the request incomplete, and so does dropping the future. Further steps and commits then fail, the result
    /// of the handler is discarded, and its caller gets [`Reason::StepIncomplete`].
    pub async fn step<T, E, F>(&self, name: &str, mut call: impl FnMut(Uuid) -> F) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, CallError<E>>>,
    {
        let Some((steps, request)) = Steps::of_handler(self) else {
            return Err(statuses::step_failed(
                name,
                "needs a keyed method with `#[rpc(on_unknown = \"rerun\")]`",
            )
            .into());
        };
        let (terms, mut executed) = steps.start(name, self, request)?;
        let open = OpenStep(steps);

        if let Err(cause) = steps.log_created.get_or_init(|| Box::pin(steps.save(request))).await {
            steps.record(&terms, executed);
            return Err(steps.fail(statuses::request_incomplete(cause.message())).into());
        }

        // Admission control must count the pauses as time in nested calls. It would otherwise lower the limit of the method.
        let _nested = NestedCall::start();
        let mut pauses = PAUSES.into_iter();
        let cause = loop {
            let calls = Arc::new(StepCalls::new(terms.clone()));
            let mut future =
                std::pin::pin!(STEP.scope(Arc::clone(&calls), async { call(terms.request_id).await }));

            let result = std::future::poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await;
            let outcome = *calls.outcome.lock();

            let cause = match result {
                Err(CallError::Status(status) | CallError::OutcomeUnknown(status)) => status,
                _ if !outcome.has_call => {
                    let problem = "has made no call with a generated client in its own task";
                    return Err(steps.fail(statuses::step_failed(name, problem)).into());
                }
                Err(_) if outcome.attempts.was_rejected => Failure::not_executed_status(),
                _ if outcome.is_keyed && !outcome.has_keyed_response => Status::new(
                    Reason::Unspecified,
                    Executed::Unknown,
                    "its function has hidden the failure of its keyed call",
                ),
                response => {
                    steps.record(&terms, if outcome.is_keyed { Executed::Yes } else { executed });
                    steps.state.lock().responded += 1;
                    std::mem::forget(open);
                    return response;
                }
            };

            let may_have_run = outcome.attempts.may_have_run || cause.executed() != Executed::No;
            if executed == Executed::No && outcome.is_keyed && may_have_run {
                executed = Executed::Unknown;
            }

            // Only the calls of a generated client are known to be safe to repeat.
            let retries = outcome.has_call && is_worth_a_retry(&cause) && !self.is_draining();
            match pauses.next().filter(|_| retries) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => break cause,
            }
        };

        steps.record(&terms, executed);
        steps.fail(statuses::step_incomplete(name, &cause));
        Err(cause.with_executed(Executed::Unknown).with_context(format_args!("step {name:?}")).into())
    }
}

/// Keeps further steps from starting if the handler drops this one.
struct OpenStep<'a>(&'a Steps);

impl Drop for OpenStep<'_> {
    fn drop(&mut self) {
        self.0.fail(statuses::request_incomplete("a step was dropped, as by a timeout or `try_join!`"));
    }
}

/// A retry would add to an overload, and a server with an incomplete step has retried it already.
fn is_worth_a_retry(cause: &Status) -> bool {
    cause.reason() != Reason::StepIncomplete
        && matches!(cause.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Unknown)
}

impl Steps {
    pub(crate) fn new(
        RequestKey { caller, method, request_id }: RequestKey<'_>,
        histories: &Arc<StepHistories>,
    ) -> Box<Self> {
        Box::new(Self {
            caller: caller.cloned(),
            method,
            request_id,
            histories: Arc::clone(histories),
            state: Mutex::default(),
            log_created: OnceCell::new(),
        })
    }

    fn key(&self) -> RequestKey<'_> {
        RequestKey { caller: self.caller.as_ref(), method: self.method, request_id: self.request_id }
    }

    fn of_handler(context: &Context) -> Option<(&Self, &RunningRequest)> {
        let request = context.running_request()? as &dyn Any;
        let RequestWithSteps { request, steps } = request.downcast_ref()?;
        Some((steps, request))
    }

    /// Reads the history of the earlier runs, before the handler of a rerun starts.
    pub(crate) async fn load(context: &Context) -> Result<(), Status> {
        let Some((steps, request)) = Self::of_handler(context) else { return Ok(()) };
        let Some(records) = request.records.upgrade() else { return Ok(()) };
        let logged = StepLog { records: &records, request: steps.key() }.load().await?;
        let kept = steps.histories.0.lock().iter_mut().find_map(|kept| kept.remove(&request.record));

        let state = &mut *steps.state.lock();
        state.history = kept;
        if let Some(LoggedSteps { first_run_at, ids }) = logged {
            let history = state.history.get_or_insert_with(|| StepHistory::new(context, request));
            history.first_run_at = history.first_run_at.min(first_run_at);
            state.logged = Some(ids);
        }
        Ok(())
    }

    /// Adds the steps that may have run to the log. Doing so before each step would double the writes of a successful request.
    async fn save(&self, request: &RunningRequest) -> Result<(), Status> {
        let Some(records) = request.records.upgrade().filter(|records| records.has_store()) else {
            return Ok(());
        };
        let Some(entry) = self.state.lock().unlogged() else { return Ok(()) };

        let log = StepLog { records: &records, request: self.key() };
        log.append(&entry).await?;
        if self.state.lock().logged.is_none() {
            log.renew_mark().await?;
        }
        self.state.lock().logged.get_or_insert_default().extend(entry.ids);
        Ok(())
    }

    /// Returns the terms of a step, and whether this process has run it before.
    fn start(
        &self,
        name: &str,
        context: &Context,
        request: &RunningRequest,
    ) -> Result<(StepTerms, Executed), Status> {
        let key = self.key();
        let request_id = key.step_id(name);

        let state = &mut *self.state.lock();
        if !state.started.insert(request_id) {
            state.failure = Some(statuses::step_failed(name, "is used twice; give each step its own name"));
        }
        let commit = request.store_record.as_ref().and_then(ClaimedRecord::reported_outcome);
        if let Some(RequestOutcome::Responded(_)) = commit {
            state.failure = Some(statuses::step_failed(name, "follows the commit, so no retry could run it"));
        }

        let history = state.history.get_or_insert_with(|| StepHistory::new(context, request));
        if request.is_rerun {
            history.add_rerun(context, request);
        }

        // A fallback for a step with an unknown outcome could take effect beside it.
        state.failure.clone().map_or(Ok(()), Err)?;

        let entry = history.executed.entry(request_id).or_insert(Executed::No);
        let executed = *entry;
        let first_sent_at = match executed {
            Executed::No if history.is_complete => None,
            Executed::Yes => Some(before_all_records(history.first_run_at)),
            _ => Some(history.first_run_at),
        };
        // This stays if the handler drops the step.
        *entry = if executed == Executed::No { Executed::Unknown } else { executed };

        let caller = share_owner(key.caller).unwrap_or_default();
        let caller = OnBehalfOf::new(&caller[..caller.floor_char_boundary(OnBehalfOf::BYTES_MAX)]);
        Ok((StepTerms { request_id, caller, first_sent_at }, executed))
    }

    fn record(&self, step: &StepTerms, executed: Executed) {
        if let Some(history) = &mut self.state.lock().history {
            history.executed.insert(step.request_id, executed);
        }
    }

    fn fail(&self, failure: Status) -> Status {
        self.state.lock().failure.get_or_insert(failure).clone()
    }

    /// Returns an error if the request must not get a result, because a step has no response in this run.
    fn check_complete(&self) -> Result<(), Status> {
        let state = self.state.lock();
        state.failure.clone().map_or(Ok(()), Err)?;

        let has_skipped =
            state.executed().chain(state.logged.iter().flatten()).any(|id| !state.started.contains(id))
                || state.logged.is_some() && state.started.is_empty();
        if has_skipped || state.responded < state.started.len() {
            return Err(statuses::request_incomplete(
                "the method has not awaited each step that it began in this or an earlier run",
            ));
        }
        Ok(())
    }

    /// Returns the result of a call, given that of its handler.
    pub(crate) async fn apply(
        context: &Context,
        result: Result<Response, Status>,
    ) -> Result<Response, Status> {
        let used = Self::of_handler(context).filter(|(steps, _)| steps.state.lock().history.is_some());
        let Some((steps, request)) = used else { return result };

        let result = result.and_then(|response| {
            // A rerun can find its success in its own data, before any step.
            if response.kind != ResponseKind::Ok || !steps.state.lock().started.is_empty() {
                steps.check_complete()?;
            }

            // The steps have changed data, so the request can be neither forgotten nor ended by a passing fault.
            let extras = context.response_extras();
            if response.kind != ResponseKind::Ok
                && (extras.is_not_executed || extras.nested_failures.lacks_response)
            {
                return Err(statuses::request_incomplete("the method has failed after a step"));
            }
            Ok(response)
        });

        if result.is_err() {
            // A failure has the effect of a crash at this point, and the caller gets an error anyway.
            let _ = Box::pin(steps.save(request)).await;
        }

        let history = steps.state.lock().history.take().filter(|_| result.is_err());
        if let Some(history) = history {
            let [newer, older] = &mut *steps.histories.0.lock();
            if newer.len() >= HISTORIES_MIN {
                *older = std::mem::take(newer);
            }
            newer.insert(request.record, history);
        }
        result
    }
}

impl KeyedExecution for RequestWithSteps {
    fn is_rerun(&self) -> bool {
        self.request.is_rerun
    }

    fn has_attached_calls(&self) -> bool {
        self.request.has_attached_calls()
    }

    fn attached_call_ended(&self) -> Notified<'_> {
        self.request.attached_call_ended()
    }

    fn store_record(&self) -> Option<&dyn Any> {
        self.request.store_record()
    }

    fn check_complete(&self) -> Result<(), Status> {
        self.steps.check_complete()
    }
}

impl RunState {
    /// Returns the steps that may have run in this process.
    fn executed(&self) -> impl Iterator<Item = &Uuid> {
        let known = self.history.iter().flat_map(|history| &history.executed);
        known.filter(|(_, executed)| **executed != Executed::No).map(|(id, _)| id)
    }

    fn unlogged(&self) -> Option<LoggedSteps> {
        let is_new = |id: &Uuid| self.logged.as_ref().is_none_or(|logged| !logged.contains(id));
        let ids = BTreeSet::from_iter(self.executed().copied().filter(is_new));
        (!ids.is_empty()).then_some(LoggedSteps { first_run_at: self.history.as_ref()?.first_run_at, ids })
    }
}

impl StepHistory {
    fn new(context: &Context, request: &RunningRequest) -> Self {
        // Without a store, this server can have dropped the history of any request since its start.
        let is_marked = context.retry().is_some_and(|retry| retry.may_have_run_elsewhere);
        let without_log = request
            .records
            .upgrade()
            .filter(|records| request.is_rerun && !is_marked && !records.has_store());

        let first_run_at = without_log.map_or_else(now, |records| records.started_at);
        Self { first_run_at, is_complete: !request.is_rerun, executed: HashMap::new() }
    }

    /// Adds the runs that other processes may have made.
    fn add_rerun(&mut self, context: &Context, request: &RunningRequest) {
        self.is_complete &= request.records.upgrade().is_some_and(|records| !records.is_shared());
        let Some(retry) = context.retry() else { return };

        let sent_at = retry.first_attempt_at;
        let sent_at = if retry.is_older_than_clock { before_all_records(sent_at) } else { sent_at };
        self.first_run_at = self.first_run_at.min(sent_at);
        // The retry of a step cannot have run at a server without its record.
        self.is_complete &= !retry.may_have_run_elsewhere || context.head().step_of.is_some();
    }
}
