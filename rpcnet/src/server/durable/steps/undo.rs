//! The methods with which an undo reads the steps of its cancelled request.

use std::convert::Infallible;

use serde::{Serialize, de::DeserializeOwned};

use super::{failure::Failure, run::Run, step_error::StepError};
use crate::{call::Context, idempotency::Obstacle};

impl Context {
    /// Returns the value of a step of the cancelled request, in the undo of a method with `#[rpc(durable, undo)]`.
    ///
    /// Returns `None` if the step has taken no effect: it has not begun, its call was refused, or an operator has skipped it. No step is
    /// in doubt when the undo starts.
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # async fn refund(_key: Uuid, _charge: u64) -> std::io::Result<()> { Ok(()) }
    /// async fn undo_order(ctx: Context) -> rpcnet::Result<()> {
    ///     ctx.keep_steps(["mail"]);
    ///     if let Some(charge) = ctx.step_value::<u64>("charge")? {
    ///         ctx.run_step("refund", |id| refund(id, charge)).await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The undo starts a step, or ends, only after it has read or [kept](Self::keep_steps) each step with a value. It would otherwise
    /// miss a step that a deployment has renamed, or repeat a refund of the handler.
    ///
    /// # Errors
    ///
    /// Returns [`StepError::Incomplete`] if `T` cannot read the value whole, and outside of an undo.
    pub fn step_value<T>(&self, name: &str) -> Result<Option<T>, StepError<Infallible>>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let Some(run) = Run::of_handler(self).filter(|run| run.is_undo) else {
            let problem = "is read with `Context::step_value`, which only an undo can call; use the result of its `run_step`";
            return Err(self.fail_run(Failure::blocked(Obstacle::Handler, name, problem)).into());
        };

        let stored = run.progress.lock().read_for_undo(name);
        Ok(stored.map(|stored| self.decode_value(name, &stored)).transpose()?)
    }

    /// States that these steps of the cancelled request need no undo, such as a mail or a read of the clock. Outside of an undo, it
    /// does nothing. See [`step_value`](Self::step_value).
    pub fn keep_steps(&self, names: impl IntoIterator<Item = impl AsRef<str>>) {
        let Some(run) = Run::of_handler(self) else { return };

        for name in names {
            let name = name.as_ref();
            run.progress.lock().read_for_undo(name);
        }
    }
}
