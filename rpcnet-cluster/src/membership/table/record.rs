//! The replicated record of a member, and the rules for merging two versions of it.
//!
//! Merging is commutative, associative and idempotent (the join of a semilattice), so the order and number of
//! deliveries do not matter. A higher generation replaces everything. Within a generation, status, tags and profile are
//! merged independently: changing a tag does not refute a suspicion. Only the node itself raises its generation and
//! incarnation. Other nodes can only raise the state.
//!
//! `message/update.rs` encodes the fields.

use std::net::SocketAddr;
use std::sync::Arc;

use super::encoded_record::EncodedRecord;
use super::suspicion_reports::SuspicionReports;
use super::tags::Tags;
use crate::base::{Generation, IDENTITY_TAG, Incarnation, Node, NodeId, NodeState};

/// Everything that nodes exchange about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    pub(crate) id: NodeId,
    pub(crate) generation: Generation,
    pub(crate) status: MemberStatus,
    pub(crate) profile: NodeProfile,
    pub(crate) tags: Tags,
}

/// The replicated health of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) incarnation: Incarnation,
    pub(crate) state: NodeState,
    /// The observers that suspect the member. Empty unless the state is `Suspect` or `Failed`.
    pub(crate) suspicion_reports: SuspicionReports,
    /// The member has declared itself degraded. Constant within an incarnation.
    pub(crate) degraded: bool,
}

/// The properties that a node cannot change without a restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeProfile {
    pub(crate) addr: SocketAddr,
    pub(crate) rpc_addr: Option<SocketAddr>,
    pub(crate) label: Arc<str>,
    pub(crate) capacity: u32,
}

/// An update about a member: its whole record, or only its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberUpdate {
    Full(EncodedRecord),
    StatusOnly { id: NodeId, generation: Generation, status: MemberStatus },
}

/// The parts of a record that a merge has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordChanges {
    pub(crate) generation: bool,
    pub(crate) status: bool,
    pub(crate) tags: bool,
}

impl RecordChanges {
    /// The changes of a new member or a new generation.
    pub(super) const ALL: Self = Self { generation: true, status: true, tags: true };

    pub(crate) fn any(self) -> bool {
        self.generation || self.status || self.tags
    }
}

impl NodeProfile {
    /// Returns whether only processes on the node's own host can reach its gossip address.
    pub(crate) fn is_loopback(&self) -> bool {
        is_loopback(self.addr)
    }

    /// Returns the address of the RPC service, unless it is a loopback address and the node gossips with other hosts. There, the
    /// address leads to another server.
    fn reachable_rpc_addr(&self) -> Option<SocketAddr> {
        self.rpc_addr.filter(|&rpc_addr| self.is_loopback() || !is_loopback(rpc_addr))
    }
}

/// Returns whether an address leads to the host that uses it. This includes IPv4 addresses that are written as IPv6 addresses.
pub(crate) fn is_loopback(addr: SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}

impl MemberRecord {
    pub(crate) fn version(&self) -> (Generation, Incarnation) {
        (self.generation, self.status.incarnation)
    }

    /// Merges another version of the same member's record.
    pub(crate) fn merge(&mut self, other: &Self) -> RecordChanges {
        debug_assert_eq!(self.id, other.id, "only records of the same member can be merged");
        if other.generation != self.generation {
            return self.replace_if_newer(other);
        }
        let status = self.status.merge(&other.status);
        let newer_tags = other.tags > self.tags;
        if newer_tags {
            self.tags = other.tags.clone();
        }
        // A node does not change its profile within a generation. If two processes share an id, all nodes must still
        // choose the same profile.
        let other_profile = other.profile > self.profile;
        if other_profile {
            self.profile = other.profile.clone();
        }
        RecordChanges { generation: false, status, tags: newer_tags || other_profile }
    }

    fn replace_if_newer(&mut self, other: &Self) -> RecordChanges {
        if other.generation < self.generation {
            return RecordChanges::default();
        }
        *self = other.clone();
        RecordChanges::ALL
    }

    /// Returns whether both records lead to the same process: they have the same gossip address, RPC address and server identity. A
    /// process keeps them within a generation.
    pub(crate) fn has_same_endpoints(&self, other: &Self) -> bool {
        (self.profile.addr, self.profile.rpc_addr) == (other.profile.addr, other.profile.rpc_addr)
            && self.tags.map.get(IDENTITY_TAG) == other.tags.map.get(IDENTITY_TAG)
    }

    /// Returns the logical time at which this process joined the cluster. The node with the lowest value is the oldest one.
    ///
    /// It is the generation, which is the start time by the node's clock, unless that would wrongly make a joining node older
    /// than the nodes that it found; see `lifecycle::leader`.
    pub(crate) fn started_at(&self) -> u64 {
        self.generation.0.max(self.tags.joined_after.saturating_add(1))
    }

    pub(crate) fn to_node(&self) -> Node {
        Node {
            id: self.id,
            label: Arc::clone(&self.profile.label),
            addr: self.profile.addr,
            rpc_addr: self.profile.reachable_rpc_addr(),
            capacity: Some(self.profile.capacity).filter(|capacity| *capacity > 0),
            tags: Arc::clone(&self.tags.map),
            generation: self.generation,
            incarnation: self.status.incarnation,
            degraded: self.status.degraded,
        }
    }

    pub(crate) fn to_status_update(&self) -> MemberUpdate {
        MemberUpdate::StatusOnly { id: self.id, generation: self.generation, status: self.status.clone() }
    }
}

impl MemberStatus {
    pub(crate) fn alive(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            state: NodeState::Alive,
            suspicion_reports: SuspicionReports::default(),
            degraded: false,
        }
    }

    /// Merges by SWIM's precedence: the higher incarnation wins, then the more severe state. Within an incarnation,
    /// suspicion reports are combined. Returns whether anything changed.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        if other.incarnation < self.incarnation {
            return false;
        }
        let before = self.clone();
        if other.incarnation > self.incarnation {
            *self = other.clone();
        } else {
            self.state = self.state.max(other.state);
            self.suspicion_reports.merge(&other.suspicion_reports);
            // Constant within an incarnation, unless two processes share an id. All nodes must agree even then.
            self.degraded |= other.degraded;
        }
        self.clear_obsolete_reports();
        *self != before
    }

    /// Removes the suspicion reports of a member that is alive or has left.
    pub(crate) fn clear_obsolete_reports(&mut self) {
        if matches!(self.state, NodeState::Alive | NodeState::Left) {
            self.suspicion_reports.clear();
        }
    }
}

impl MemberUpdate {
    pub(crate) fn id(&self) -> NodeId {
        match self {
            Self::Full(record) => record.id,
            Self::StatusOnly { id, .. } => *id,
        }
    }

    pub(crate) fn generation(&self) -> Generation {
        match self {
            Self::Full(record) => record.generation,
            Self::StatusOnly { generation, .. } => *generation,
        }
    }

    pub(crate) fn status(&self) -> &MemberStatus {
        match self {
            Self::Full(record) => &record.status,
            Self::StatusOnly { status, .. } => status,
        }
    }

    /// Returns the whole record if the update contains it.
    pub(crate) fn record(&self) -> Option<&EncodedRecord> {
        match self {
            Self::Full(record) => Some(record),
            Self::StatusOnly { .. } => None,
        }
    }

    /// Replaces the state in the update.
    pub(crate) fn set_state(&mut self, state: NodeState) {
        match self {
            Self::Full(encoded) => {
                let mut record = MemberRecord::clone(encoded);
                record.status.state = state;
                *encoded = record.into();
            }
            Self::StatusOnly { status, .. } => status.state = state,
        }
    }
}
