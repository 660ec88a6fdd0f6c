//! Steps: the nested calls of a keyed handler, which run once however often the handler runs.
//!
//! There is no journal. The records of the called servers replay the finished steps, and the outcome of the outer request stays
//! unknown until each step has a response.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    cache::IdempotencyCache,
    claimed_record::ClaimedRecord,
    key::{RecordId, RequestKey, share_owner},
    outcome::RequestOutcome,
    pending_claim::now,
    running_request::RunningRequest,
    statuses,
};
use crate::{
    base::{CallError, Code, Executed, MethodId, OnBehalfOf, Reason, ResponseKind, Status},
    call::{
        Context, Failure, Response,
        nested_outcome::{NestedOutcome, STEP, StepTerms},
        nested_time::NestedCall,
    },
    transport::Identity,
};

/// The pauses between the calls of a step. They are few, because each call has its own attempts, and the outer caller retries too.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(300), Duration::from_millis(900)];

/// The age of a step that must only be replayed. It exceeds each window.
const REPLAY_AGE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The number of incomplete requests whose history a server keeps at least. It keeps at most twice as many.
const HISTORIES_MIN: usize = 16_384;

/// The steps of one run of a handler.
#[derive(Debug)]
pub(crate) struct Steps {
    caller: Option<Identity>,
    method: MethodId,
    request_id: Uuid,
    state: Mutex<RunState>,
}

#[derive(Debug, Default)]
struct RunState {
    /// `None` before the first step.
    history: Option<StepHistory>,
    started: HashSet<Uuid>,
    responded: usize,
    /// The error for the outer caller.
    failure: Option<Status>,
}

/// This server's knowledge of the runs of a request. Without it, each step of a rerun counts as a retry.
#[derive(Debug)]
pub(super) struct StepHistory {
    first_run_at: Instant,
    /// Whether all runs were in this process, so that a step without an entry has not run.
    is_complete: bool,
    executed: HashMap<Uuid, Executed>,
}

impl Context {
    /// Makes a nested call that takes effect once, however often and on whichever worker this handler runs for its request. The
    /// method of the handler needs `#[rpc(on_unknown = "rerun")]`, and each run must reach the same steps.
    ///
    /// **This holds while the called server has its record.** Afterwards the step fails, or it can run again if the outer caller does
    /// not [mark its retry](crate::CallOptions::first_sent_at).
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
        let Some(request @ RunningRequest { steps: Some(steps), .. }) = RunningRequest::of_handler(self)
        else {
            return Err(statuses::step_failed(
                name,
                "needs a keyed method with `#[rpc(on_unknown = \"rerun\")]`",
            )
            .into());
        };
        let (terms, mut executed) = steps.start(name, self, request)?;
        let open = OpenStep(steps);

        // The pauses are no work of the handler.
        let _nested = NestedCall::start();
        let mut pauses = PAUSES.into_iter();
        let cause = loop {
            let outcome = Arc::new(NestedOutcome { step: Some(terms.clone()), ..NestedOutcome::default() });
            let mut future =
                std::pin::pin!(STEP.scope(Arc::clone(&outcome), async { call(terms.request_id).await }));

            let cause = match std::future::poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await {
                Err(CallError::Status(status) | CallError::OutcomeUnknown(status)) => status,
                _ if !outcome.has_call.load(Relaxed) => {
                    let problem = "has made no call with a generated client in its own task";
                    return Err(steps.fail(statuses::step_failed(name, problem)).into());
                }
                Err(_) if outcome.was_rejected.load(Relaxed) => Failure::not_executed_status(),
                _ if outcome.is_keyed.load(Relaxed) && !outcome.has_keyed_response.load(Relaxed) => {
                    Status::new(
                        Reason::Unspecified,
                        Executed::Unknown,
                        "its function has hidden the failure of its keyed call",
                    )
                }
                response => {
                    steps.record(
                        &terms,
                        if outcome.is_keyed.load(Relaxed) { Executed::Yes } else { executed },
                    );
                    steps.state.lock().responded += 1;
                    std::mem::forget(open);
                    return response;
                }
            };

            let may_have_run = outcome.may_have_run.load(Relaxed) || cause.executed() != Executed::No;
            if executed == Executed::No && outcome.is_keyed.load(Relaxed) && may_have_run {
                executed = Executed::Unknown;
            }

            // Only the calls of a generated client are known to be safe to repeat.
            let retries = outcome.has_call.load(Relaxed) && is_worth_a_retry(&cause) && !self.is_draining();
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
    pub(crate) fn new(RequestKey { caller, method, request_id }: RequestKey<'_>) -> Box<Self> {
        Box::new(Self { caller: caller.cloned(), method, request_id, state: Mutex::default() })
    }

    /// Returns the terms of a step, and whether this process has run it before.
    fn start(
        &self,
        name: &str,
        context: &Context,
        request: &RunningRequest,
    ) -> Result<(StepTerms, Executed), Status> {
        let key =
            RequestKey { caller: self.caller.as_ref(), method: self.method, request_id: self.request_id };
        let request_id = key.step_id(name);

        let state = &mut *self.state.lock();
        if !state.started.insert(request_id) {
            state.failure = Some(statuses::step_failed(name, "is used twice; give each step its own name"));
        }
        let commit = request.store_record.as_ref().and_then(ClaimedRecord::reported_outcome);
        if let Some(RequestOutcome::Responded(_)) = commit {
            state.failure = Some(statuses::step_failed(name, "follows the commit, so no retry could run it"));
        }

        if request.is_rerun && state.history.is_none() && context.retry().is_none() {
            // Once per request, because an operator needs its id. Refusing would leave each order of such a caller incomplete.
            tracing::warn!(
                request_id = %self.request_id,
                "rerun of unknown age: a step whose record has expired runs again; let the caller mark its retries with `first_sent_at`"
            );
        }

        let history = state.history.get_or_insert_with(|| StepHistory {
            first_run_at: now(),
            is_complete: !request.is_rerun,
            executed: HashMap::new(),
        });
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

    /// Takes over the history of the earlier runs in this process.
    pub(super) fn continue_history(&self, cache: &IdempotencyCache, record: RecordId) {
        let kept = cache.state.lock().step_histories.iter_mut().find_map(|kept| kept.remove(&record));
        self.state.lock().history = kept;
    }

    /// Returns an error if the request must not get a result, because a step has no response in this run.
    pub(super) fn check_complete(&self) -> Result<(), Status> {
        let state = self.state.lock();
        state.failure.clone().map_or(Ok(()), Err)?;

        let mut known = state.history.iter().flat_map(|history| &history.executed);
        let has_skipped =
            known.any(|(id, executed)| *executed != Executed::No && !state.started.contains(id));
        if has_skipped || state.responded < state.started.len() {
            return Err(statuses::request_incomplete(
                "the method has not awaited each step that it began in this or an earlier run",
            ));
        }
        Ok(())
    }

    /// Returns the result of a call, given that of its handler.
    pub(crate) fn apply(context: &Context, result: Result<Response, Status>) -> Result<Response, Status> {
        let Some(request @ RunningRequest { steps: Some(steps), .. }) = RunningRequest::of_handler(context)
        else {
            return result;
        };
        let completeness = steps.check_complete();
        let Some(history) = steps.state.lock().history.take() else { return result };

        let result = result.and_then(|response| {
            // A rerun can find its success in its own data, before any step.
            if response.kind != ResponseKind::Ok || !steps.state.lock().started.is_empty() {
                completeness?;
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

        if let (Err(_), Some(cache)) = (&result, request.cache.upgrade()) {
            let [newer, older] = &mut cache.state.lock().step_histories;
            if newer.len() >= HISTORIES_MIN {
                *older = std::mem::take(newer);
            }
            newer.insert(request.record, history);
        }
        result
    }
}

impl StepHistory {
    /// Adds the runs that other processes may have made.
    fn add_rerun(&mut self, context: &Context, request: &RunningRequest) {
        self.is_complete &= request.cache.upgrade().is_some_and(|cache| !cache.is_shared());
        let Some(retry) = context.retry() else { return };

        let sent_at = retry.first_attempt_at;
        let sent_at = if retry.is_older_than_clock { before_all_records(sent_at) } else { sent_at };
        self.first_run_at = self.first_run_at.min(sent_at);
        // The retry of a step cannot have run at a server without its record.
        self.is_complete &= !retry.may_have_run_elsewhere || context.head().step_of.is_some();
    }
}

fn before_all_records(time: Instant) -> Instant {
    time.checked_sub(REPLAY_AGE).unwrap_or(time)
}
