//! The values that all other parts share: ids, outcomes, limits and errors.

mod error;
mod key;
mod limits;
mod outcome;
mod request_info;
mod stats;

#[cfg(any(feature = "redb", feature = "redis"))]
pub(super) use self::error::unknown_version_cause;
pub(crate) use self::key::{
    Fingerprints, HashSecret, RequestKey, STEP_ARGUMENTS, http_record_owner, share_owner, step_record_owner,
};
pub use self::{
    error::{StoreError, StoreFuture},
    key::{CallerId, Fingerprint, RecordId},
    limits::{CacheLimits, WhenFull},
    outcome::{RequestOutcome, StoredResponse},
    request_info::{
        Obstacle, RequestFilter, RequestInfo, RequestPage, RequestState, StepInfo, StepState, UndoState,
    },
    stats::KeyedCallStats,
};
pub(super) use self::{
    limits::{Eviction, OldestOf},
    stats::{Room, Usage},
};
