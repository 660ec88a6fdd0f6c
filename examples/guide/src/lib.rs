//! The example code of the book, as tests. The book shows the sections between the `ANCHOR` comments.

#![cfg(test)]

mod alternatives;
mod attributes;
mod balancing;
mod bind;
mod broadcast;
mod callers;
mod changing;
mod context;
mod discovery;
pub mod expansion;
mod failure;
mod generated;
mod jobs;
mod jwt;
mod keys;
mod leases;
mod limits;
mod load;
mod methods;
mod middleware;
mod migration;
mod not_executed;
mod performance;
mod quic;
mod readiness;
mod readme;
mod recipes;
mod return_types;
mod streams;
mod tenants;
mod testing;
mod tls;
mod transports;
mod tuning;
mod unit_test;
mod versions;
