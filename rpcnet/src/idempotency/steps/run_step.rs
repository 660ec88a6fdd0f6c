//! The step that stores its value.

use std::{fmt::Display, future::poll_fn, pin::pin, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{journal::CallId, made_calls::StepKind, open_step::OpenStep, step_error::StepError};
use crate::{base::error_text, call::Context};

/// The default timeout of a step. A step that hangs would otherwise hold its request for good.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5 * 60);

impl Context {
    /// Runs `run` as a *step* of the request, and stores its value. Each later run of the handler gets that value, on any worker, and
    /// does not call `run`. The method needs `#[rpc(durable)]`, or `#[rpc(on_unknown = "rerun")]` if its callers retry.
    ///
    /// `run` can call a service, an outside provider or a database, or read a clock. It is called again until its value is stored.
    /// It gets the same id each time, so pass that on as the request id or idempotency key. **The id follows from `name`, so a renamed
    /// step runs again.**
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
    /// The timeout is 5 min; see [`run_step_within`](Self::run_step_within). The values of a request can have 4 MiB of JSON together.
    ///
    /// # Errors
    ///
    /// Returns [`StepError::Failed`] with the error of `run`. It is not stored, so the next run calls `run` again. The handler can
    /// return it, or end the request with [`final_error`](Self::final_error).
    ///
    /// To continue after an error, as with a refund or a fallback, return it inside `Ok`. Otherwise further steps fail, because this
    /// one could still succeed after them. The error of a keyed method needs no such care: each run gets it again.
    pub async fn run_step<T, E, F>(&self, name: &str, run: impl FnOnce(Uuid) -> F) -> Result<T, StepError<E>>
    where
        T: Serialize + DeserializeOwned,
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
        T: Serialize + DeserializeOwned,
        E: Display,
        F: Future<Output = Result<T, E>>,
    {
        let step = OpenStep::start(self, name, StepKind::Value)?;

        let (index, stored) = step.look_up(CallId::FUTURE, None, None)?;
        if let Some(stored) = stored {
            return Ok(step.finish_with_value(&stored.payload)?);
        }
        step.start_future(index).await?;

        // The block drops the value before the next wait, so that it need not be `Send`.
        let json = {
            let mut future = pin!(async { run(step.id).await });
            let future = poll_fn(|cx| step.enter(|| future.as_mut().poll(cx)));

            match tokio::time::timeout(timeout, future).await {
                Ok(Ok(value)) => step.encode_value(&value)?,
                Ok(Err(error)) => {
                    step.handle_error(error_text::of_program(&error))?;
                    return Err(StepError::Failed(error));
                }
                Err(_) => return Err(step.handle_timeout(timeout).into()),
            }
        };

        step.store_value(index, json.clone()).await?;
        Ok(step.finish_with_value(&json)?)
    }
}
