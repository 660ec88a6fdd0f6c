//! The errors that a keyed handler has marked as the result of its request.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use uuid::Uuid;

use super::{Context, Response, json_form::response_as_json};
use crate::{codec::Codec, descriptor::MethodLayout};

/// The marked errors of one run, in JSON. With a flag, `option.ok_or(ctx.final_error(..))` would also mark each later error.
#[derive(Debug, Default)]
pub(crate) struct FinalErrors(Mutex<BTreeSet<Bytes>>);

impl Context {
    /// Marks an error as *final*: if the handler of a keyed method returns it, it is the result of the request, and each retry gets
    /// it. Returns `error` unchanged. Other methods ignore the mark.
    ///
    /// Use it for a refusal, such as a declined card. Without the mark, these errors are not recorded:
    ///
    /// | error | the caller gets | a retry |
    /// |---|---|---|
    /// | each one after a nested write that may have run, and has no response | `OutcomeUnknown` | gets the same, or runs with `rerun` |
    /// | with `on_unknown = "rerun"`: an [`AppError`](crate::AppError), and each error after a nested call that did not run or a failed read | the error, or in a rerun `OutcomeUnknown` | runs |
    /// | with `durable`: each one | `StepIncomplete` | waits for the next run |
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # #[rpc_trait]
    /// # trait Bank {
    /// #     async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64, String>;
    /// # }
    /// async fn order(ctx: Context, request_id: Uuid, bank: &BankClient) -> rpcnet::Result<u64> {
    ///     match bank.pay(request_id, 500).await {
    ///         Ok(receipt) => Ok(receipt),
    ///         Err(CallError::App(declined)) => Err(ctx.final_error(AppError::msg(declined))),
    ///         Err(outage) => Err(AppError::msg(outage)),
    ///     }
    /// }
    /// ```
    ///
    /// The mark applies only if the handler returns an equal error, so pass the value in the error type of the method. A durable
    /// method ignores it while a [step](Self::run_step) has neither a value nor a recorded error, and before a rerun has reached the steps
    /// of earlier runs, because these can have taken effect.
    #[must_use = "return the error, so that the request ends"]
    pub fn final_error<E: Serialize>(&self, error: E) -> E {
        if let Some(request) = self.running_request()
            && let Ok(json) = Codec::Json.encode(&error)
        {
            request.final_errors().0.lock().insert(json);
        }
        error
    }

    /// Returns whether the handler has passed an equal error to [`final_error`](Self::final_error).
    pub(crate) fn is_marked_as_final(&self, method: Option<&MethodLayout>, error: &Response) -> bool {
        let Some(request) = self.running_request() else { return false };

        // The conversions can run code of the user, which must not hold the lock.
        let marked = request.final_errors().0.lock().clone();
        if marked.is_empty() {
            return false;
        }

        let Some(json) = response_as_json(method, error) else { return false };
        let hash = hash_of_error(method, &json);
        marked.iter().any(|marked| marked.len() == json.len() && hash_of_error(method, marked) == hash)
    }
}

/// Returns a hash that is equal for errors with equal values, also if a map has its entries in another order.
fn hash_of_error(method: Option<&MethodLayout>, json: &[u8]) -> Uuid {
    let canonical = method.and_then(|method| method.err.canonical_message(json));
    let value = Uuid::new_v5(&Uuid::nil(), canonical.as_deref().unwrap_or(json));

    // Decoding can make other errors equal, as with `#[serde(other)]`. Only the order of the bytes may differ.
    let mut bytes = json.to_vec();
    bytes.sort_unstable();
    Uuid::new_v5(&value, &bytes)
}
