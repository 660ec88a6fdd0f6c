//! Tests of apps over real sockets on the loopback interface.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod access;
mod callers;
mod environment;
mod gossip_keys;
mod keys;
mod mistakes;
mod partitions;
mod readiness;
mod resume;
mod separate_builders;
mod shutdown;
#[cfg(unix)]
mod signals;
mod slots;
#[cfg(unix)]
mod stores;
mod support;
mod tenants;
mod without_gossip;
mod workers;
