//! The membership protocol: which nodes are in the cluster, and which of them have failed.
//!
//! The protocol combines SWIM's dissemination and refutation (Das et al., DSN 2002), Lifeguard's local health and
//! dynamic suspicion timeouts (arXiv 1707.00788), fixed observers on rings as in Rapid (Suresh et al., ATC 2018) and
//! the phi accrual failure detector (Hayashibara et al., SRDS 2004) over probe round trips. The chapter "Membership" of
//! the book describes it.
//!
//! [`Membership`] is a state machine without I/O: it reads no clock, opens no socket and uses only seeded randomness.

mod address_claims;
mod anti_entropy;
mod broadcast_queue;
mod config;
mod dead_process;
mod decode_error;
mod degraded_detector;
mod duplicate_id;
mod encoded_record;
mod inbound;
mod isolation;
mod join;
mod leader;
mod leave;
mod limits;
mod local_health;
mod member;
mod message;
mod outbound;
mod output;
mod partition_glue;
mod peer_monitor;

mod probe;
mod probe_relay;
mod record;
mod replay_window;

mod refutation;
mod rings;
mod shuffled_peers;
mod state_machine;
mod stream_requests;
mod suspect;
mod suspect_notices;
mod suspicion;
mod suspicion_reports;
mod table;
mod tags;
#[cfg(test)]
mod tests;

mod tombstones;
mod transition;

pub use crate::base::{
    ClusterEvent, DRAINING_TAG, Generation, IDENTITY_TAG, Incarnation, MemberView, Node, NodeId, NodeState,
};
pub use crate::deprecated::membership::*;
pub use config::{MembershipConfig, NodeIdentity};
pub use decode_error::DecodeError;
#[cfg(feature = "__internals")]
pub use encoded_record::RecordPool;
pub use message::MessageError;
pub use output::{MembershipOutput, StreamFailure, StreamRequestId};
pub use state_machine::Membership;
pub use tags::TagError;

pub(crate) use limits::{
    CLOCK_GENERATION_MAX, DATAGRAM_BYTES_MAX, SEAL_BYTES, SEED_BACKOFF_MAX, STREAM_BYTES_MAX,
    STREAM_SYNC_TIMEOUT, TAGS_BYTES_MAX,
};
pub(crate) use message::{VERSION_RANGE, cluster_hash, is_version_compatible, message_prefix};
pub(crate) use record::is_loopback;
pub(crate) use tags::tags_bytes;
