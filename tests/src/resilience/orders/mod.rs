//! A shop whose checkout charges and ships in steps. Each order must have exactly one charge, and each charge one order.
//!
//! `services` and `customer` run in virtual time (`simulated`), and as real processes with PostgreSQL (`processes::orders`).

pub(super) mod customer;
mod memory_database;
pub(super) mod services;
mod simulated;

pub use self::{
    memory_database::MemoryDatabase,
    simulated::{NAME, run_seeds},
};
