//! Runs the command `rpcnet` as a process, against workers that are processes with mutual TLS and a gossip key.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod bad_servers;
mod call;
mod cluster_names;
mod drills;
mod durable;
mod generate;
mod inspect;
mod load;
mod new;
mod node;
mod on_call;
mod requests;
mod revoke;
mod schema;
mod secrets;
mod store;
mod test_cluster;
mod tier;
mod typed_input;
mod unchecked_types;
mod why;
