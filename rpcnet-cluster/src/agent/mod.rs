//! Runs a cluster node: the sockets, timers and tasks around the membership state machine, and its public handle.
//!
//! ```text
//! ClusterMembership ────── commands ──────▶ Driver ◀────▶ Membership (state machine without I/O)
//!         ▲                                 │    ▲
//!         └── ViewPublisher (view, events) ─┘    │
//!                                                ▼
//!                    DatagramPort, GossipTransport ◀────▶ UDP and TCP sockets with the same port number
//! ```
//!
//! | part | modules |
//! |---|---|
//! | the start | `builder`, `security`, `state_file`, `seeds`, `resolver`, `bound_sockets`, `self_check`, `join_progress`, `join_error` |
//! | the handle | `handle`, `events`, `quorum`, `leader_query`, `readiness`, `services`, `drain` |
//! | the task | `driver`, `clock`, `view_publisher`, `reconciler`, `presence`, `durable_host` |
//! | the network | `datagram_port`, `gossip_transport`, `streams`, `socket`, `udp`, `icmp_errors` |
//! | encryption | `seal` encrypts gossip for `gossip_encryption`. `keyring` has the keys, and `key_file` reloads them |
//! | reports | `counters`, `event_log`, `quorum_problems`, `rejection_log`, `status_service`, `relay` |

mod bound_sockets;
mod builder;
pub(crate) mod clock;
mod counters;
mod datagram_port;
mod drain;
mod driver;
mod durable_host;
mod event_log;
mod events;
mod gossip_encryption;
mod gossip_transport;
mod handle;
#[cfg(target_os = "linux")]
mod icmp_errors;
mod join_error;
mod join_progress;
#[cfg(feature = "tls")]
mod key_file;
mod keyring;
mod leader_query;
mod presence;
mod quorum;
mod quorum_problems;
mod readiness;
mod reconciler;
mod rejection_log;
mod relay;
pub(crate) mod resolver;
mod seal;
#[cfg(feature = "tls")]
mod security;
pub(crate) mod seeds;
mod self_check;
mod services;
mod socket;
mod state_file;
mod status_service;
mod streams;
#[cfg(test)]
mod tests;
mod udp;
mod view_publisher;

pub use builder::ClusterMembershipBuilder;
pub use counters::{Counters, DecodeErrorCounts};
pub use events::MembershipEvents;
#[cfg(feature = "__internals")]
pub(crate) use gossip_encryption::GossipEncryption;
pub use handle::ClusterMembership;
pub use join_error::JoinError;
pub use keyring::Keyring;
pub use seal::{Key, KeyError, KeyId};
#[cfg(feature = "tls")]
pub use security::{Security, SecurityError};
pub use state_file::StateFileError;
pub(crate) use status_service::ClientStatus;
