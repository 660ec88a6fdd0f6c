//! The membership protocol: which nodes are in the cluster, and which of them have failed.
//!
//! The protocol combines SWIM's dissemination and refutation (Das et al., DSN 2002), Lifeguard's local health and
//! dynamic suspicion timeouts (arXiv 1707.00788), fixed observers on rings as in Rapid (Suresh et al., ATC 2018) and
//! the phi accrual failure detector (Hayashibara et al., SRDS 2004) over probe round trips. The chapter "Membership" of
//! the book describes it.
//!
//! [`Membership`] is a state machine without I/O: it reads no clock, opens no socket and uses only seeded randomness.

#[path = "lifecycle/address_claims.rs"]
mod address_claims;
#[path = "dissemination/anti_entropy.rs"]
mod anti_entropy;
#[path = "dissemination/broadcast_queue.rs"]
mod broadcast_queue;
mod config;
#[path = "detection/suspicion.rs"]
mod dead_process;
#[path = "message/decode_error.rs"]
mod decode_error;
#[path = "detection/degraded.rs"]
mod degraded_detector;
#[path = "lifecycle/duplicate_id.rs"]
mod duplicate_id;
#[path = "table/encoded_record.rs"]
mod encoded_record;
#[path = "state_machine/routing.rs"]
mod inbound;
#[path = "detection/isolation.rs"]
mod isolation;
#[path = "lifecycle/join.rs"]
mod join;
#[path = "lifecycle/leader.rs"]
mod leader;
#[path = "lifecycle/leave.rs"]
mod leave;
mod limits;
#[path = "detection/local_health.rs"]
mod local_health;
#[path = "table/member.rs"]
mod member;
mod message;
#[path = "dissemination/gossip.rs"]
mod outbound;
mod output;
mod partition_glue;
#[path = "detection/peer_monitor.rs"]
mod peer_monitor;

#[path = "detection/prober.rs"]
mod probe;
#[path = "detection/relay.rs"]
mod probe_relay;
#[path = "table/record.rs"]
mod record;
#[path = "table/replay_window.rs"]
mod replay_window;

#[path = "lifecycle/refutation.rs"]
mod refutation;
#[path = "table/rings.rs"]
mod rings;
#[path = "table/shuffled_peers.rs"]
mod shuffled_peers;
mod state_machine;
#[path = "dissemination/stream_requests.rs"]
mod stream_requests;
#[path = "detection/verdict.rs"]
mod suspect;
#[path = "dissemination/notices.rs"]
mod suspect_notices;
#[path = "detection/suspicion_timeout.rs"]
mod suspicion;
#[path = "table/suspicion_reports.rs"]
mod suspicion_reports;
mod table;
#[path = "table/tags.rs"]
mod tags;
#[cfg(test)]
mod tests;

#[path = "table/tombstones.rs"]
mod tombstones;
#[path = "table/transition.rs"]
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
