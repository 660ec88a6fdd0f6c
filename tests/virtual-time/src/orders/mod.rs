//! A shop whose checkout charges and ships in steps. Each order must have exactly one charge, and each charge one order.
//! Each step must get its own result, also if another step makes an equal call.
//!
//! The program `resilience` runs it in virtual time, and `faults` as real processes with PostgreSQL and with Redis.

pub mod customer;
pub mod durable;
mod rows;
mod sellers;
pub mod services;
