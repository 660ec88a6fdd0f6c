//! The description of this node and the settings of the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::limits::{GOSSIP_BYTES_PER_SECOND, SUSPICION_MIN};
use super::table::{MemberRecord, MemberStatus, NodeProfile, TagError, Tags, check_label};
use super::{Generation, Incarnation, NodeId};
use crate::partition::QuorumRule;

/// The description with which a node starts: its id, addresses, label, capacity and tags.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    id: NodeId,
    generation: Generation,
    profile: NodeProfile,
    tags: Tags,
}

impl NodeIdentity {
    /// Creates the description of a node that gossips at `addr`, without label, RPC address, capacity and tags.
    ///
    /// Other nodes send to `addr`, so it must not be a wildcard address such as `0.0.0.0`.
    pub fn new(id: NodeId, generation: Generation, addr: SocketAddr) -> Self {
        let profile = NodeProfile { addr, rpc_addr: None, label: Arc::from(""), capacity: 0 };
        Self { id, generation, profile, tags: Tags::default() }
    }

    /// Sets the address of the node's RPC service.
    #[must_use]
    pub fn rpc_addr(mut self, addr: SocketAddr) -> Self {
        self.profile.rpc_addr = Some(addr);
        self
    }

    /// Sets the number of concurrent calls that the node advertises. Default: 0, which advertises none.
    #[must_use]
    pub fn capacity(mut self, capacity: u32) -> Self {
        self.profile.capacity = capacity;
        self
    }

    /// Sets a human-readable name.
    ///
    /// # Errors
    /// Returns an error if the name is longer than 64 bytes.
    pub fn label(mut self, label: &str) -> Result<Self, TagError> {
        check_label(label)?;
        self.profile.label = label.into();
        Ok(self)
    }

    /// Sets a tag.
    ///
    /// # Errors
    /// Returns an error if the key is empty or longer than 64 bytes, or if all tags together exceed 64 tags or
    /// 640 bytes.
    pub fn tag(mut self, key: &str, value: &str) -> Result<Self, TagError> {
        self.tags.set(key, value)?;
        Ok(self)
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    pub(crate) fn into_record(self) -> MemberRecord {
        MemberRecord {
            id: self.id,
            generation: self.generation,
            status: MemberStatus::alive(Incarnation::default()),
            profile: self.profile,
            tags: self.tags,
        }
    }
}

/// Settings of the membership protocol. Each method clamps its value to the range in which the protocol works.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
    pub(crate) cluster_name: String,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) phi_threshold: f64,
    pub(crate) acceptable_pause: Duration,
    pub(crate) suspicion_min: Duration,
    pub(crate) gossip_bytes_per_second: usize,
    pub(crate) quorum: QuorumRule,
    pub(crate) partition_threshold: f64,
    pub(crate) requires_reconciliation: bool,
}

impl MembershipConfig {
    /// Creates the default settings for the cluster `cluster_name`. Nodes ignore messages of clusters with another
    /// name.
    pub fn new(cluster_name: impl Into<String>) -> Self {
        Self {
            cluster_name: cluster_name.into(),
            heartbeat_interval: Duration::from_secs(1),
            phi_threshold: 8.0,
            acceptable_pause: Duration::from_millis(1_500),
            suspicion_min: SUSPICION_MIN,
            gossip_bytes_per_second: GOSSIP_BYTES_PER_SECOND,
            quorum: QuorumRule::default(),
            partition_threshold: 0.1,
            requires_reconciliation: false,
        }
    }

    pub(crate) fn with_cluster_name(mut self, cluster_name: impl Into<String>) -> Self {
        self.cluster_name = cluster_name.into();
        self
    }

    /// Returns the name of the cluster.
    pub fn cluster_name(&self) -> &str {
        &self.cluster_name
    }

    /// Sets the suspicion level φ from which this node suspects a silent peer. Range: 1 to 16. Default: 8, which is one
    /// false suspicion in 10⁸ probes if round trips are normally distributed.
    ///
    /// Akka and Cassandra compute φ from other distributions, so their thresholds are not comparable.
    #[must_use]
    pub fn phi_threshold(mut self, phi: f64) -> Self {
        self.phi_threshold = if phi.is_finite() { phi.clamp(1.0, 16.0) } else { 8.0 };
        self
    }

    /// Sets how long a node may pause, for example for garbage collection, before φ starts to rise. Range: 0 to 60 s.
    /// Default: 1.5 s. Failures are detected later by the same amount.
    #[must_use]
    pub fn acceptable_pause(mut self, pause: Duration) -> Self {
        self.acceptable_pause = pause.min(Duration::from_secs(60));
        self
    }

    /// Sets the minimum time that a suspect has to refute before it is marked as failed. Range: 1 to 60 s. Default:
    /// 3 s.
    ///
    /// The time does not apply if two observers have evidence that the process is gone, such as a refused connection.
    #[must_use]
    pub fn suspicion_min(mut self, timeout: Duration) -> Self {
        self.suspicion_min = timeout.clamp(Duration::from_secs(1), Duration::from_secs(60));
        self
    }

    /// Sets the maximum rate of gossip rounds in bytes per second. Minimum: 4 800. Default: 24 000. Probes and their
    /// responses do not count. The limit is reached only while many members change at once.
    #[must_use]
    pub fn gossip_bytes_per_second(mut self, bytes: usize) -> Self {
        self.gossip_bytes_per_second = bytes.max(4_800);
        self
    }

    /// Sets which side of a network partition holds the quorum. Default: [`QuorumRule::Majority`], which permits no
    /// gated writes. Must be the same on all nodes.
    #[must_use]
    pub fn quorum(mut self, rule: QuorumRule) -> Self {
        self.quorum = rule;
        self
    }

    /// Sets the share of the cluster that must fall silent at once to be reported as a network partition. Range: 0.01
    /// to 0.5. Default: 0.1.
    ///
    /// The loss of half of the cluster is always reported, and a smaller loss only if it has at least two nodes. With a
    /// lower value, a rack that loses power is reported as a partition more often. With a higher value, the larger side
    /// of a partition reports only single failures. The quorum does not depend on this setting.
    #[must_use]
    pub fn partition_threshold(mut self, threshold: f64) -> Self {
        self.partition_threshold = if threshold.is_finite() { threshold.clamp(0.01, 0.5) } else { 0.1 };
        self
    }

    /// Sets whether [`ClusterEvent::PartitionHealed`](super::ClusterEvent::PartitionHealed) waits for a call to
    /// `Membership::mark_reconciled`. The builder of a node sets it.
    #[doc(hidden)]
    #[must_use]
    pub fn requires_reconciliation(mut self, required: bool) -> Self {
        self.requires_reconciliation = required;
        self
    }
}
