//! The methods with which a handler runs its steps.

use std::{convert::Infallible, fmt::Display, future::poll_fn, pin::pin, sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{
    failure::{Failure, Severity, unreadable},
    open_step::{OpenStep, StepEnd, StepKind},
    progress::{Reached, StoredStep},
    run::{Run, Urgency},
    step_error::StepError,
};
use crate::{
    base::{CallError, Code, Executed, Reason, Status, error_text, log_limit::error_due},
    call::{Context, step_call::current_step},
    codec::{Codec, CodecError, UnknownFields, decode_json},
    idempotency::{Obstacle, StepValue},
    server::durable::{arguments::json_message, report::LOG_TARGET},
};

/// The default timeout of a step. A step that hangs would otherwise hold its request for good.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// A step at which a handler has arrived.
enum Entered {
    Stored(StoredStep),
    Started(OpenStep),
}

impl Context {
    /// Runs `run` as a *step* of a method with `#[rpc(durable)]`, and stores its value. Each later run of the handler gets that value,
    /// on any worker, and does not call `run`.
    ///
    /// `run` can call a service, an outside provider or a database. It is called again until its value is stored. It gets the same id
    /// each time, so pass that on as the request id or idempotency key. The id follows from `name`: to rename, insert or remove a step
    /// while requests are open, use [`patched`](Self::patched).
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # #[rpc_trait]
    /// # trait Bank {
    /// #     async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    /// # }
    /// # async fn buy_label(_key: Uuid, _charge: u64) -> std::io::Result<String> { Ok(String::new()) }
    /// async fn order(ctx: Context, bank: &BankClient) -> rpcnet::Result<String> {
    ///     let charge = ctx.run_step("charge", |id| bank.pay(id, 500)).await?;
    ///     Ok(ctx.run_step("label", |id| buy_label(id, charge)).await?)
    /// }
    /// ```
    ///
    /// A step can make one keyed call with a generated client, which must have the step's id. A server with authenticated clients must
    /// list this worker in [`allow_steps`](crate::ServerBuilder::allow_steps). Its other calls run at least once.
    ///
    /// The timeout is 5 min; see [`run_step_within`](Self::run_step_within). A request can have 50 000 steps, with names of up to 512
    /// bytes, and with 4 MiB of values in JSON together. Beyond that, it waits for an operator.
    ///
    /// # Errors
    ///
    /// Returns [`StepError::Failed`] with the error of `run`. Operators see its text as `{:#}` prints it. The error is not stored: no new
    /// step starts in this run, and the next run calls `run` again. The handler can end the request only if `run` has passed on the
    /// recorded error of its keyed call.
    ///
    /// To continue after an error, as with a refund, or to end the request with the refusal of a provider, return it inside `Ok`. For a
    /// call, [`run_call`](Self::run_call) does that.
    pub async fn run_step<T, E, F>(&self, name: &str, run: impl FnOnce(Uuid) -> F) -> Result<T, StepError<E>>
    where
        T: Serialize + DeserializeOwned + 'static,
        E: Display,
        F: Future<Output = Result<T, E>>,
    {
        self.run_step_within(name, TIMEOUT_DEFAULT, run).await
    }

    /// Like [`run_step`](Self::run_step), with another timeout than 5 min.
    ///
    /// # Errors
    ///
    /// Also returns [`StepError::Incomplete`] after the timeout. The future of `run` is dropped then, and the next run calls it again.
    pub async fn run_step_within<T, E, F>(
        &self,
        name: &str,
        timeout: Duration,
        run: impl FnOnce(Uuid) -> F,
    ) -> Result<T, StepError<E>>
    where
        T: Serialize + DeserializeOwned + 'static,
        E: Display,
        F: Future<Output = Result<T, E>>,
    {
        let stored = self.run_until_stored(name, StepKind::Function, timeout, run, |_| None).await?;

        if stored.value.is_error {
            let problem =
                "has stored the error of its call; deploy code that reads it with `Context::run_call`";
            return Err(self.fail_run(Failure::blocked(Obstacle::Handler, name, problem)).into());
        }
        Ok(self.decode_value(name, &stored)?)
    }

    /// Like [`run_step`](Self::run_step), for a step that is one call and has no other effect. If the method refuses, it stores that
    /// error too, and returns it inside `Ok`, so that the handler can continue.
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # #[rpc_trait]
    /// # trait Shop {
    /// #     async fn ship(&self, request_id: Uuid) -> Result<u64, String>;
    /// #     async fn refund(&self, request_id: Uuid) -> rpcnet::Result<()>;
    /// # }
    /// async fn deliver(ctx: Context, shop: &ShopClient) -> rpcnet::Result<u64> {
    ///     match ctx.run_call("ship", |id| shop.ship(id)).await? {
    ///         Ok(parcel) => Ok(parcel),
    ///         Err(refusal) => {
    ///             ctx.run_step("refund", |id| shop.refund(id)).await?;
    ///             Err(ctx.final_error(AppError::msg(refusal)))
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// It stores the recorded error of a keyed method, and the typed error of any other. It also reads the values of `run_step`, so a
    /// step can change to it while requests are open.
    ///
    /// The outcome of the call counts as that of the step. So an undo need not wait for a keyed call that has provably not run, as during
    /// an outage of its service.
    ///
    /// # Errors
    ///
    /// Returns each other error as `run_step` does, such as a timeout, or an error with the mark [`not_executed`](Self::not_executed).
    pub async fn run_call<T, E, F>(
        &self,
        name: &str,
        call: impl FnOnce(Uuid) -> F,
    ) -> Result<Result<T, E>, StepError<CallError<E>>>
    where
        T: Serialize + DeserializeOwned + 'static,
        E: Serialize + DeserializeOwned + Display + 'static,
        F: Future<Output = Result<T, CallError<E>>>,
    {
        let encode_error = |error: &CallError<E>| match error {
            CallError::App(error) => Some(encode(error, true)),
            _ => None,
        };
        let stored = self.run_until_stored(name, StepKind::Call, TIMEOUT_DEFAULT, call, encode_error).await?;

        if stored.value.is_error {
            return Ok(Err(self.decode_value(name, &stored)?));
        }
        Ok(Ok(self.decode_value(name, &stored)?))
    }

    /// Like [`run_step`](Self::run_step), for a function that cannot fail, such as one that reads the clock or draws a random number.
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// async fn issue_token(ctx: Context) -> rpcnet::Result<Uuid> {
    ///     Ok(ctx.run_infallible_step("token", async |_| Uuid::new_v4()).await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`StepError::Incomplete`] if the step cannot start, or its value cannot be stored.
    pub async fn run_infallible_step<T, F>(
        &self,
        name: &str,
        run: impl FnOnce(Uuid) -> F,
    ) -> Result<T, StepError<Infallible>>
    where
        T: Serialize + DeserializeOwned + 'static,
        F: Future<Output = T>,
    {
        self.run_step(name, |id| async move { Ok(run(id).await) }).await
    }

    /// Returns whether this request takes the new path of a changed handler. It is false for the requests that have already begun a step
    /// after this point, and true for all other requests. Each later run gets the same answer, once a step has followed it.
    ///
    /// It is also true for a request that has begun the new path, as after a deployment without this call, if each path leads to another
    /// step without an `.await` before it.
    ///
    /// Call it directly before the step that you insert, rename or remove:
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # async fn check_fraud(_key: Uuid) -> std::io::Result<()> { Ok(()) }
    /// # async fn charge(_key: Uuid) -> std::io::Result<u64> { Ok(1) }
    /// async fn order(ctx: Context) -> rpcnet::Result<u64> {
    ///     if ctx.patched("fraud check") {
    ///         ctx.run_step("check", check_fraud).await?;
    ///     }
    ///     Ok(ctx.run_step("charge", charge).await?)
    /// }
    /// ```
    ///
    /// Remove the call and the old path when no request of the old code is open. Outside of a durable method, it returns true.
    pub fn patched(&self, name: &str) -> bool {
        Run::of_handler(self).is_none_or(|run| run.progress.lock().patched(name))
    }

    /// `encode_error` returns the value for an error that the step may store.
    async fn run_until_stored<T: Serialize, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        name: &str,
        kind: StepKind,
        timeout: Duration,
        run: impl FnOnce(Uuid) -> F,
        encode_error: impl FnOnce(&E) -> Option<Result<StepValue, CodecError>>,
    ) -> Result<StoredStep, StepError<E>> {
        let step = match self.enter_step(name, kind).await? {
            Entered::Stored(stored) => return Ok(stored),
            Entered::Started(step) => step,
        };

        // The value and the error need not be `Send`, so they must end before the next wait.
        {
            let result = {
                let mut future = pin!(async { run(step.id()).await });
                tokio::select! {
                    biased;
                    result = poll_fn(|cx| step.enter(self, cx, |cx| future.as_mut().poll(cx))) => Ok(result),
                    failure = self.interruption(name, timeout) => Err(failure),
                    never = step.run().show_activity() => match never {},
                }
            };

            let ended = end_step(&step, name, result, encode_error);
            if !step.run().progress.lock().has_reached_all_doubts() {
                return ended;
            }
        }
        Err(step.run().halt(name).await.into())
    }

    async fn enter_step(&self, name: &str, kind: StepKind) -> Result<Entered, Status> {
        let run = self.durable_run(name)?;
        if current_step().is_some() {
            let problem = "runs inside another step, whose value would hide it from the next run; run the two one after the other";
            return Err(run.fail(Failure::blocked(Obstacle::Handler, name, problem)));
        }

        let reached = run.update(|progress| progress.reach(name))?;
        if let Reached::Stored { stored, end } = reached {
            if let Some(end) = end {
                run.wait_as_in_first_run(end, name).await;
            }
            run.halt_after_last_doubt(name).await?;
            return Ok(Entered::Stored(stored));
        }
        if let Reached::Cancelled = reached {
            return Err(run.halt(name).await);
        }

        let step = OpenStep::new(run, kind, run.start(self, name, &reached).await?);
        if !run.wait_for_write(Urgency::Flushed).await {
            return Err(stop(
                &step,
                Failure::of_step(Severity::Transient, name, "cannot start, because its run has ended"),
            ));
        }
        Ok(Entered::Started(step))
    }

    fn durable_run(&self, name: &str) -> Result<&Arc<Run>, Status> {
        if let Some(run) = Run::of_handler(self) {
            return Ok(run);
        }

        let message = format!(
            "step {name:?} was not run: only a method with `#[rpc(durable)]` can have steps, so add that attribute"
        );
        if let Some(due) = error_due("misplaced step", "", &message) {
            tracing::error!(target: LOG_TARGET, suppressed = due.suppressed, "{message}");
        }

        let error =
            Status::with_code(Code::FailedPrecondition, Reason::StepIncomplete, Executed::Unknown, message);
        if let Some(request) = self.running_request() {
            request.handle_misplaced_step(&error);
        }
        Err(error)
    }

    /// Waits until a step must end without a result. The cancellation reaches the steps in tasks that the handler has spawned.
    async fn interruption(&self, name: &str, timeout: Duration) -> Failure {
        let problem = match tokio::time::timeout(timeout, self.cancelled()).await {
            Ok(()) => "was stopped, because its run has ended".to_owned(),
            Err(_) => format!("has no value after {timeout:?} (limit: `Context::run_step_within`)"),
        };
        Failure::of_step(Severity::Transient, name, &problem)
    }

    pub(super) fn decode_value<T: Serialize + DeserializeOwned + 'static>(
        &self,
        name: &str,
        stored: &StoredStep,
    ) -> Result<T, Status> {
        let decoded = decode_json(&json_message(&stored.value.json), stored.unknown_fields);
        decoded.map_err(|error| self.fail_run(unreadable(Some(name), &error)))
    }

    pub(super) fn fail_run(&self, failure: Failure) -> Status {
        match Run::of_handler(self) {
            Some(run) => run.fail(failure),
            None => failure.to_status(),
        }
    }
}

/// Ends a step with the result of its function.
fn end_step<T: Serialize, E: Display>(
    step: &OpenStep,
    name: &str,
    result: Result<Result<T, E>, Failure>,
    encode_error: impl FnOnce(&E) -> Option<Result<StepValue, CodecError>>,
) -> Result<StoredStep, StepError<E>> {
    let encoded = match result {
        Ok(Ok(value)) => encode(&value, false),
        Ok(Err(error)) => match step.has_decided_error().then(|| encode_error(&error)).flatten() {
            Some(encoded) => encoded,
            None => {
                step.end(StepEnd::Error(error_text::of_program(format_args!("{error:#}"))))?;
                return Err(StepError::Failed(error));
            }
        },
        Err(failure) => return Err(stop(step, failure).into()),
    };
    Ok(store(step, name, encoded)?)
}

fn encode(value: &impl Serialize, is_error: bool) -> Result<StepValue, CodecError> {
    let message = Codec::Json.encode(value)?;
    let json = String::from_utf8(message[Codec::JSON_PREFIX.len()..].to_vec()).map_err(CodecError::new)?;
    Ok(StepValue { json, is_error })
}

fn store(step: &OpenStep, name: &str, encoded: Result<StepValue, CodecError>) -> Result<StoredStep, Status> {
    let value = encoded.map_err(|error| {
        let problem = format!("has a value without a form in JSON ({})", error_text::of_codec(error));
        stop(step, Failure::of_step(Severity::Held, name, &problem))
    })?;

    step.end(StepEnd::Value(value.clone()))?;
    Ok(StoredStep { value, unknown_fields: UnknownFields::Reject })
}

fn stop(step: &OpenStep, failure: Failure) -> Status {
    let status = failure.to_status();
    step.end(StepEnd::Stopped(failure)).err().unwrap_or(status)
}
