//! The interface between a server and its store.

mod claim;
mod claimed_record;
mod record_store;

#[cfg(feature = "redis")]
pub(super) use self::record_store::FINISH_TIMEOUT_DEFAULT;
pub use self::{
    claim::{Claim, ClaimResult, RecordState},
    claimed_record::ClaimedRecord,
    record_store::{RecordStore, StoreFuture},
};
