//! The life of one request: `begin` looks it up in the `records`, `pending_claim` in a store, and its `lease` records its `run_end`.

mod begin;
mod call;
mod former_records;
mod held_claim;
mod lease;
mod local_entry;
mod monitor;
mod open_summaries;
mod pending_claim;
mod records;
mod room_forecast;
mod run_end;
mod running_request;
pub(crate) mod statuses;
mod store_health;
mod value_forms;

pub(crate) use self::{
    begin::{KeyedCallAction, begin_in_memory, begin_with_store},
    call::{KeyedCall, MovedRequest, Turn},
    held_claim::HeldClaim,
    lease::ExecutionLease,
    pending_claim::PendingClaim,
    records::{Records, now},
    run_end::RunEnd,
    running_request::AttachedCall,
};
pub use self::{monitor::KeyedCallMonitor, store_health::StoreHealth};
