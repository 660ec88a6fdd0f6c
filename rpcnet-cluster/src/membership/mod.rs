//! The settings of the membership protocol, and the tags that RpcNet sets on a node.
//!
//! The protocol combines SWIM's dissemination and refutation (Das et al., DSN 2002), Lifeguard's local health and
//! dynamic suspicion timeouts (arXiv 1707.00788), fixed observers on rings as in Rapid (Suresh et al., ATC 2018) and
//! the phi accrual failure detector (Hayashibara et al., SRDS 2004) over probe round trips. The chapter "Membership" of
//! the book describes it.

// `Membership` is a state machine without I/O: it reads no clock, opens no socket and uses only seeded randomness. It has four parts:
//
//   table/          the known members and their states      returns a `Transition` per change
//   detection/      which members do not respond            returns probes, suspicions and failures
//   dissemination/  which nodes lack which records          returns gossip, syncs and notices
//   lifecycle/      which process owns an id                returns joins, refutations and accepted updates
//
// The last three read the table, but never change it and never call each other. They return their decisions as values, and
// `state_machine/` carries them out. An update from a message (`message/`) takes this path:
//
//   update ─▶ lifecycle ─ accepted ─▶ table ─ Transition ─┬─▶ dissemination ─▶ gossip
//                                       ▲                 ├─▶ partition detector
//                                       │                 ├─▶ events
//                                       │                 └─▶ detection ─┐
//                                       └────── suspicion, failure ──────┘

mod config;
mod detection;
mod dissemination;
mod lifecycle;
mod limits;
mod message;
mod output;
mod partition_glue;
mod state_machine;
mod table;
#[cfg(test)]
mod tests;

pub use crate::base::{
    ClusterEvent, DRAINING_TAG, Generation, IDENTITY_TAG, Incarnation, MemberView, Node, NodeId, NodeState,
    SERVICES_TAG, VERSION_TAG,
};
pub use config::MembershipConfig;
pub use table::TagError;

// The simulators, the fuzz targets and the benchmarks drive the state machine without sockets.
#[cfg(feature = "__internals")]
#[doc(hidden)]
pub use self::table::RecordPool;
#[doc(hidden)]
pub use self::{
    config::NodeIdentity,
    message::{DecodeError, MessageError},
    output::{MembershipOutput, StreamFailure, StreamRequestId},
    state_machine::Membership,
};

pub(crate) use limits::{
    CLOCK_GENERATION_MAX, DATAGRAM_BYTES_MAX, SEAL_BYTES, SEED_BACKOFF_MAX, STREAM_BYTES_MAX,
    STREAM_SYNC_TIMEOUT, TAGS_BYTES_MAX,
};
pub(crate) use message::{VERSION_RANGE, cluster_hash, is_version_compatible, message_prefix};
pub(crate) use table::{is_loopback, tags_bytes};
