//! The methods with which a handler runs its steps.

use std::{convert::Infallible, future::poll_fn, pin::pin, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{journal::CallId, made_calls::StepKind, open_step::OpenStep, statuses};
use crate::{
    base::{AppError, CallError, Code, Executed, Reason, ResponseKind, Status},
    call::{Context, Response, nested_time::NestedCall},
    codec::Codec,
    idempotency::request::now,
};

/// The pauses between the calls of a step. They are few, because each call has its own attempts, and the outer caller retries too.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(300), Duration::from_millis(900)];

/// The time after which a running future is logged. By default, three calls in a row have then passed their deadlines.
const SLOW_FUTURE_DURATION: Duration = Duration::from_secs(30);

impl Context {
    /// Makes a nested call that takes effect once, however often and on whichever worker this handler runs for its request. The
    /// method of the handler needs `#[rpc(on_unknown = "rerun")]`.
    ///
    /// The [store](crate::store) of this server keeps the responses in a journal while the request is retried. In a rerun, `call` gets
    /// them from there, even if its arguments now differ. **After a whole window without a retry, the request counts as new**, unless
    /// its caller [marks it](crate::CallOptions::first_sent_at).
    ///
    /// `call` gets the request id of the step, which follows from the caller, method and request id of the handler and from `name`.
    /// **Another `name` is another step, which runs again.** `call` calls at most one keyed method with a generated client, and methods
    /// with `read` or `idempotent`. A server with authenticated clients must list this worker in
    /// [`allow_steps`](crate::ServerBuilder::allow_steps). Each run repeats all other work of `call`, so use
    /// [`record_step`](Self::record_step) for that.
    ///
    /// ```
    /// # #![allow(deprecated)]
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
    #[deprecated(since = "0.2.5", note = "use `run_step`, which stores the value of its function")]
    pub async fn step<T, E, F>(&self, name: &str, mut call: impl FnMut(Uuid) -> F) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, CallError<E>>>,
    {
        let step = OpenStep::start(self, name, StepKind::Calls)?;
        step.open_request().await?;

        // Admission control must count the pauses as time in nested calls. It would otherwise lower the limit of the method.
        let _nested = NestedCall::start(None);
        let mut pauses = PAUSES.into_iter();
        loop {
            let mut future = pin!(async { call(step.id).await });
            let result = poll_fn(|cx| step.enter(|| future.as_mut().poll(cx))).await;

            let calls = step.take_calls();
            let cause = match result {
                Err(CallError::Status(status) | CallError::OutcomeUnknown(status)) => status,
                Err(_) if calls.was_rejected => statuses::marked_error(),
                _ if calls.lacks_keyed_response => statuses::hidden_failure(),
                response => {
                    if !calls.has_call {
                        step.check_may_be_empty()?;
                    }
                    if calls.has_failure() {
                        step.warn(
                            "the function of a step has hidden the failure of a call, so a rerun can get another value; use \
                             `run_step`, which stores the value",
                        );
                    }

                    let error = response.is_err().then(|| calls.error.unwrap_or_default());
                    step.run().finish_step(now(), step.index, error);
                    return response;
                }
            };
            let has_withdrawn_call = step.run().restart_step(step.index);

            // Only the calls of a generated client are known to be safe to repeat.
            let retries = calls.has_call && is_worth_a_retry(&cause) && !self.is_draining();
            let Some(pause) = pauses.next().filter(|_| retries) else {
                let text = calls.error.filter(|_| calls.was_rejected).unwrap_or_else(|| cause.error_text());
                step.fail_with_call(&cause, text);
                return Err(cause
                    .with_executed(Executed::Unknown)
                    .with_context(format_args!("step {name:?}"))
                    .into());
            };

            // During an outage, a run spends most of its time in these pauses. A crash there must not leave the outcome unknown.
            if has_withdrawn_call {
                step.save().await?;
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Runs any future as a [step](Self::step), such as the reading of a clock, or a call to an outside provider. Its value is in the
    /// journal when this method returns, and each rerun gets it from there.
    ///
    /// The future runs again only if no value was stored: after its error, after a crash, or if the results of the request exceed
    /// 1 MiB. It has the same id in each run, so give that to a provider as the idempotency key. **Another `name` has another id.**
    ///
    /// The first keyed call of a generated client in the future gets that id, as in a [step](Self::step). Further keyed calls wait for
    /// its response, and keep their own ids. They and the calls of plain methods are sent again whenever the future runs again.
    ///
    /// ```
    /// # #![allow(deprecated)]
    /// # use rpcnet::prelude::*;
    /// # async fn post_charge(_: Uuid, _: u64) -> std::io::Result<Option<String>> { Ok(None) }
    /// async fn order(ctx: Context) -> rpcnet::Result<String> {
    ///     let receipt = ctx.record_step("charge", |id| async move { Ok(post_charge(id, 500).await?) }).await?;
    ///     receipt.ok_or_else(|| ctx.final_error("the card was declined".into()))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// An error of the future counts as a passing failure with an unknown outcome, so return a final answer such as "declined" in
    /// `Ok`. Each error leaves the request incomplete, and its caller gets [`Reason::StepIncomplete`].
    #[deprecated(since = "0.2.5", note = "use `run_step`, which takes any error type and has a timeout")]
    pub async fn record_step<T, F>(&self, name: &str, run: impl FnOnce(Uuid) -> F) -> Result<T, Status>
    where
        T: Serialize + DeserializeOwned,
        F: Future<Output = Result<T, AppError>>,
    {
        let step = OpenStep::start(self, name, StepKind::Future)?;

        let (index, stored) = step.look_up(CallId::FUTURE, None, None)?;
        if let Some(stored) = stored {
            return step.finish_with_value(&stored.payload);
        }
        step.start_future(index).await?;

        let mut future = pin!(async { run(step.id).await });
        let result = tokio::select! {
            biased;
            result = poll_fn(|cx| step.enter(|| future.as_mut().poll(cx))) => result,
            never = warn_if_slow(&step) => match never {},
        };

        let json = match (result, step.take_calls()) {
            // The future can have hidden that error, and its value can contain the result of another call.
            (_, calls) if calls.is_reordered => return Err(step.fail_as_reordered()),
            (Err(error), _) => {
                let error =
                    Response::new(ResponseKind::AppError, Codec::Json.encode(&error).unwrap_or_default());
                return Err(step.fail_for_now(error.error_text(None)));
            }
            (_, calls) if calls.lacks_keyed_response => {
                let cause = statuses::hidden_failure().to_string();
                return Err(step.run().fail(step.index, statuses::passing_error(name), Some(cause)));
            }
            (Ok(value), _) => Codec::Json.encode(&value).map_err(|error| step.fail_as_unreadable(error))?,
        };

        let response = Response::new(ResponseKind::Ok, json);
        step.record_response(index, None, &response);
        step.save().await?;
        step.finish_with_value(&response.payload)
    }
}

/// A future has no deadline, and each retry of its request waits for it. So no other line of the log names a step that hangs.
async fn warn_if_slow(step: &OpenStep) -> Infallible {
    tokio::time::sleep(SLOW_FUTURE_DURATION).await;
    step.warn("a step has run for 30 s, and its request waits for it; give its future a timeout");
    std::future::pending().await
}

/// A retry would add to an overload, and a server with an incomplete step has retried it already.
fn is_worth_a_retry(cause: &Status) -> bool {
    cause.reason() != Reason::StepIncomplete
        && matches!(cause.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Unknown)
}
