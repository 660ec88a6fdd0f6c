//! Tests of apps over real sockets on the loopback interface, and in test clusters.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod access;
mod bearer_tokens;
mod callers;
mod certificates;
mod cluster_names;
#[cfg(unix)]
mod commits;
mod components;
mod deployed;
mod deployments;
mod durable;
mod environment;
mod errors;
mod fixed_size;
mod futures;
mod gated_workers;
mod generic_services;
mod gossip_keys;
mod http_errors;
mod keys;
#[cfg(unix)]
mod lone_process;
mod method_limits;
mod mistakes;
#[cfg(unix)]
mod open_files;
mod partitions;
mod payments;
mod platforms;
mod quiet_log;
mod quorum;
mod readiness;
mod recorded_errors;
mod resume;
mod routes;
mod safe_start;
mod separate_builders;
mod shop;
mod shutdown;
#[cfg(unix)]
mod signals;
mod slots;
mod starting;
#[cfg(unix)]
mod stores;
mod support;
mod tenants;
mod test_logs;
mod testkit;
mod unknown_fields;
mod uploads;
mod without_gossip;
mod workers;
mod writes;
