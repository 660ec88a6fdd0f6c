//! The interface between a server and its store.

mod claim;
mod claimed_record;
mod durable_store;
mod journal_store;
mod record_store;

#[cfg(feature = "redis")]
pub(super) use self::record_store::FINISH_TIMEOUT_DEFAULT;
pub use self::{
    claim::{Claim, ClaimResult, RecordState},
    claimed_record::ClaimedRecord,
    durable_store::{
        DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, DurableStore, EndedRequest, Lane, NextRun,
        OpenRequest, RunHistory,
    },
    journal_store::{JournalEntry, JournalStore},
    record_store::RecordStore,
};
pub use super::values::StoreFuture;
