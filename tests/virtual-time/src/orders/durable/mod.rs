//! The shop with a durable checkout, whose customers never retry. Payment and shipping are those of [`services`](super::services).

pub mod checkout;
pub mod events;
pub mod history;
