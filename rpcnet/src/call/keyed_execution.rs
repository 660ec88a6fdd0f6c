//! The view that a context has of its keyed request.

use std::{any::Any, fmt};

use parking_lot::Mutex;
use tokio::sync::futures::Notified;

use super::{FinalErrors, missing_results::MissingResults};
use crate::base::Status;

/// The state of a keyed request while its handler runs. A durable method gets its own type back through [`Any`].
pub(crate) trait KeyedExecution: Any + fmt::Debug + Send + Sync {
    /// Returns whether the request may have run before.
    fn is_rerun(&self) -> bool;

    /// Returns whether the undo of a durable method runs, instead of its handler.
    fn is_undo(&self) -> bool {
        false
    }

    /// Returns whether a repeated call waits for the result.
    fn has_attached_calls(&self) -> bool {
        false
    }

    /// Returns a future that completes when a repeated call of any request has stopped waiting.
    fn attached_call_ended(&self) -> Option<Notified<'_>> {
        None
    }

    /// Returns the `ClaimedRecord` of a request whose record is in a store.
    fn store_record(&self) -> Option<&dyn Any>;

    /// Returns the nested calls of this run that have no result.
    fn missing_results(&self) -> &Mutex<MissingResults>;

    /// Returns the errors that this run has marked as final.
    fn final_errors(&self) -> &FinalErrors;

    /// Warns if the handler cannot have the metadata of its call.
    fn handle_metadata_read(&self) {}

    /// Notes that the handler has tried to run a step, although its method is not durable.
    fn handle_misplaced_step(&self, _error: &Status) {}

    /// Returns an error if no result of the handler may end the request now.
    fn check_may_end(&self) -> Result<(), Status>;
}
