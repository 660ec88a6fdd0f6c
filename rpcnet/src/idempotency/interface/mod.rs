//! The interface between a server and its store.

mod claim;
mod claimed_record;
mod durable_store;
mod journal_store;
mod open_request;
mod ownership;
mod record_store;
mod request_rows;

#[cfg(feature = "redis")]
pub(super) use self::record_store::FINISH_TIMEOUT_DEFAULT;
pub use self::{
    claim::{Claim, ClaimResult, RecordState},
    claimed_record::ClaimedRecord,
    durable_store::{DURABLE_RESULT_KEPT_MIN, DurableStore},
    journal_store::{JournalEntry, JournalStore},
    open_request::{Demand, DurableRequest, EndedRequest, Lane, NextRun, OpenRequest, RunHistory, Stop},
    ownership::Ownership,
    record_store::RecordStore,
    request_rows::{ListPosition, OVERDUE_AFTER, OpenSummary, RequestQuery, RequestRow},
};
pub use super::values::StoreFuture;
