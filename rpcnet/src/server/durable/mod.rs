//! Durable methods: once a worker has stored a request, the workers run it until it has a result.
//!
//! Each file uses only those in lower rows.
//!
//! | files | job |
//! |---|---|
//! | `call`, `status`, `wait` | a call stores its request and runs it, reads its state, or waits for the runs of an open one |
//! | `runner`, `census` | claim the requests that are due; count and sweep them |
//! | `operator_methods`, `operator`, `describe`, `permissions` | list, retry and cancel requests, and remove their obstacles |
//! | `execute` | runs the handler once, and ends the request or leaves it open |
//! | `held_request` | a request with a claim, and its writes |
//! | `steps/` | the steps of one run |
//! | `earlier/` | reads the steps that earlier releases have stored |
//! | `memory/` | the store for development and tests |
//! | `state`, `watch`, `arguments`, `schedule`, `pace`, `report` | shared state, the queries of waiting callers, stored arguments, the backoff, the pace of a backlog, and texts for callers and the log |
//!
//! The trait of the stores is [`DurableStore`](crate::idempotency::DurableStore).

mod arguments;
mod call;
mod census;
mod describe;
mod earlier;
mod execute;
mod held_request;
mod memory;
mod operator;
mod operator_methods;
mod pace;
mod permissions;
mod report;
mod runner;
mod schedule;
mod state;
mod status;
mod steps;
mod wait;
mod watch;

pub(crate) use self::{
    call::start,
    census::{count_requests, sweep_requests},
    operator_methods::OperatorMethods,
    runner::continue_requests,
    state::{DurableCalls, check_store, development_store, prepare_store},
    status::status,
};
pub use self::{
    memory::{MemoryAccess, MemoryRecords},
    steps::StepError,
};
