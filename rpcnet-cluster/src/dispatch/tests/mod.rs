//! Tests of calls over an in-memory network, in virtual time.

mod accounting;
mod balancing;
mod broadcast;
mod broken_workers;
mod capacity;
mod ejection;
mod extreme_settings;
mod failover;
mod further_attempts;
mod generated_client;
mod handover;
mod health_at_any_rate;
mod hedging;
mod isolation;
mod keyed;
mod missing_methods;
mod not_executed;
mod pooling;
mod random_faults;
mod reporting;
mod shedding;
mod sizes;
mod subsetting;
mod test_workers;
mod undecodable_responses;
