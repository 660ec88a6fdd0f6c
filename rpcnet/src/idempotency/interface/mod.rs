//! The interface between a server and its store.

mod claim;
mod claimed_record;
mod durable_store;
mod open_request;
mod ownership;
mod record_store;
mod request_rows;
mod runs;
mod step_rows;

pub(super) use self::claim::IfMissing;
#[cfg(feature = "redis")]
pub(super) use self::record_store::FINISH_TIMEOUT_DEFAULT;
pub use self::{
    claim::{Claim, ClaimResult, RecordState},
    claimed_record::ClaimedRecord,
    durable_store::{DURABLE_RESULT_KEPT_MIN, DurableStore},
    open_request::{ClaimedRequest, DurableRequest, FoundRequest, FoundState, Opened},
    ownership::Ownership,
    record_store::RecordStore,
    request_rows::{ListPosition, OVERDUE_AFTER, OpenSummary, RequestQuery, RequestRow},
    runs::{Demand, Lane, NextRun, RunHistory, Stop},
    step_rows::{
        CallState, EarlierJournal, RequestFacts, StepCallMark, StepRow, StepValue, StepWrite, WriteKind,
        Written,
    },
};
pub use super::values::StoreFuture;
