//! Keyed calls, which run at most once per request id.

mod decided_errors;
mod retries;
pub(crate) mod shared_store;
mod store_errors;
mod tasks;
