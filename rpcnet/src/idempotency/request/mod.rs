//! The life of one request: `begin` looks it up in the `records`, `pending_claim` in a store, and its `lease` records the outcome.

mod begin;
mod call;
mod compat;
mod held_claim;
mod lease;
mod monitor;
mod pending_claim;
mod records;
mod room_forecast;
mod running_request;
pub(super) mod statuses;
mod store_health;
mod unfinished;
mod value_forms;

pub(crate) use self::{
    begin::{KeyedCallAction, begin_in_memory, begin_with_store},
    call::{KeyedCall, MovedRequest, Turn},
    held_claim::repeat_while_unavailable,
    lease::ExecutionLease,
    records::{Records, now},
    running_request::{AttachedCall, RunningRequest},
};
pub use self::{monitor::KeyedCallMonitor, records::announce_cluster_worker, store_health::StoreHealth};
