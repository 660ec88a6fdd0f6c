//! A keyed call at its server, and its results.

use crate::{
    base::{Executed, HandoverNote, Status},
    call::RetryHistory,
    idempotency::values::{RequestKey, StoredResponse},
};

/// The result of a request, for all its calls.
pub(crate) type SharedResult = Result<StoredResponse, Status>;

/// The result for a call that has waited for the running request. Only an error that the method has marked as not executed lacks `Yes`.
pub(crate) type AttachedResult = Result<(StoredResponse, Executed), Status>;

/// A received keyed call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyedCall<'a> {
    pub(crate) key: RequestKey<'a>,
    pub(crate) arguments: &'a [u8],
    /// The form of the arguments that all equal values have, if it differs from `arguments`. For a store, it is the portable form.
    pub(crate) canonical_arguments: Option<&'a [u8]>,
    /// The earlier attempts, or `None` if the client did not mark the call as a retry.
    pub(crate) retry: Option<RetryHistory>,
    /// The method has `on_unknown = "rerun"`: it runs again if the outcome of an earlier run is not known.
    pub(crate) rerun_on_unknown: bool,
    /// The turn of a client that takes part in handovers.
    pub(crate) turn: Option<Turn>,
}

impl KeyedCall<'_> {
    /// A step runs again only if its record shows that it has not ended. Without a record, it may have committed.
    pub(super) fn reruns_without_record(&self) -> bool {
        self.rerun_on_unknown && !self.key.is_step()
    }
}

/// The turn of a call that wants to run its request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) number: u64,
    /// Whether the client knows that this server was missed, and has asked the servers after it.
    pub(crate) has_searched: bool,
    /// Whether the call has come through a connection, in which it can have waited.
    pub(crate) is_remote: bool,
}

/// A request that may have gone to another server. Without a record here, it does not count as new.
#[derive(Debug)]
pub(crate) struct MovedRequest {
    /// The reply if there is no record. `None` if the client cannot follow a note.
    pub(crate) note: Option<HandoverNote>,
}
