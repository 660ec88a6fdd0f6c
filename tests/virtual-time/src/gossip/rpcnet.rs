//! Runs the membership protocol of RpcNet in the simulator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use rpcnet_cluster::QuorumRule;
use rpcnet_cluster::membership::{
    ClusterEvent, Generation, Membership, MembershipConfig, MembershipOutput, Node, NodeId, NodeIdentity,
    NodeState, RecordPool, StreamFailure, StreamRequestId,
};
use uuid::Uuid;

use super::partition_tracker::PartitionReport;
use super::protocol_core::{
    Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, ViewChange, ViewChangeKind,
};

/// An RpcNet node with default settings.
pub struct Rpcnet {
    membership: Membership,
    /// The pending stream requests, by their ids in the simulator.
    open_requests: BTreeMap<u64, StreamRequestId>,
    last_request_id: u64,
}

impl ProtocolCore for Rpcnet {
    type Shared = RecordPool;

    const NAME: &'static str = "rpcnet";
    // Encryption adds 39 bytes to each message, UDP and IPv4 add 28.
    const DATAGRAM_OVERHEAD: usize = 39 + 28;
    const DATAGRAM_MAX: usize = 1_200 - 39;
    const INVARIANTS_REQUIRED: bool = true;

    fn describe_settings(_nodes: usize) -> String {
        "defaults: heartbeat 1 s, phi 8, acceptable pause 1.5 s, suspicion at least 3 s, 24 000 gossip bytes/s; includes \
         67 bytes of encryption and headers per datagram, 200 per request and response on a stream"
            .into()
    }

    fn new(process: &ProcessConfig, pool: &RecordPool) -> Self {
        let generation = Generation(process.started_at_millis);
        let identity = NodeIdentity::new(node_id(process.node), generation, socket_addr(process.addr));
        let rule = process.fixed_size.map(QuorumRule::FixedSize).unwrap_or_default();
        let config = MembershipConfig::new(format!("simulated-{}", process.cluster)).quorum(rule);
        Self {
            membership: Membership::with_record_pool(identity, config, process.seed, pool),
            open_requests: BTreeMap::new(),
            last_request_id: 0,
        }
    }

    fn join(&mut self, now: Instant, seeds: &[u32]) {
        let seeds: Vec<_> = seeds.iter().map(|&addr| socket_addr(addr)).collect();
        self.membership.join(now, &seeds);
    }

    fn handle_datagram(&mut self, now: Instant, from: u32, bytes: &[u8]) -> bool {
        self.membership.handle_datagram(now, socket_addr(from), bytes).is_ok()
    }

    fn handle_unreachable(&mut self, now: Instant, addr: u32) {
        self.membership.handle_port_unreachable(now, socket_addr(addr));
    }

    fn handle_stream_request(&mut self, now: Instant, bytes: &[u8]) -> Option<Vec<u8>> {
        self.membership.handle_stream_request(now, bytes).ok()
    }

    fn handle_stream_reply(&mut self, now: Instant, id: u64, result: Result<Vec<u8>, RequestFailure>) {
        if let Some(id) = self.open_requests.remove(&id) {
            // Returns an error for a response of another cluster, which the protocol treats as a failed request.
            let _ = self.membership.handle_stream_response(now, id, result.map_err(to_stream_failure));
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.membership.handle_timeout(now);
    }

    fn announce_shutdown(&mut self, now: Instant) {
        self.membership.set_tag(now, "rpcnet.leaving", "yes").expect("the node has no other tags");
    }

    fn leave(&mut self, now: Instant) {
        self.membership.leave(now);
    }

    fn poll_action(&mut self) -> Option<Action> {
        loop {
            match self.membership.poll_output()? {
                MembershipOutput::SendDatagram { to, bytes } => {
                    return Some(Action::Send { to: addr_number(to), bytes });
                }
                MembershipOutput::SendRequest { id, to, bytes, timeout } => {
                    self.last_request_id += 1;
                    self.open_requests.insert(self.last_request_id, id);
                    return Some(Action::StreamRequest {
                        id: self.last_request_id,
                        to: addr_number(to),
                        bytes,
                        timeout,
                    });
                }
                MembershipOutput::Event(event) => {
                    if let Some(change) = to_view_change(&event) {
                        return Some(Action::ViewChanged(change));
                    }
                    if let Some(report) = to_partition_report(&event) {
                        return Some(Action::PartitionReported(report));
                    }
                }
                MembershipOutput::Left => return Some(Action::LeaveCompleted),
                // The remaining outputs report the state of seeds, which does not affect the view.
                _ => {}
            }
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.membership.next_timeout()
    }

    fn version(&self) -> MemberVersion {
        member_version(&self.membership.local_node())
    }

    fn quorum(&self) -> Option<(bool, usize, usize)> {
        let quorum = self.membership.quorum();
        Some((quorum.held, quorum.visible, quorum.total))
    }

    fn may_write(&self, now: Instant) -> bool {
        self.membership.holds_quorum(now)
    }

    fn is_visible(&self, node: u32) -> bool {
        self.membership.node_state(node_id(node)).is_some_and(NodeState::is_visible)
    }
}

fn to_view_change(event: &ClusterEvent) -> Option<ViewChange> {
    let (kind, node) = match event {
        ClusterEvent::NodeJoined(node) => (ViewChangeKind::Joined, node),
        ClusterEvent::NodeLeft(node) => (ViewChangeKind::Left, node),
        ClusterEvent::NodeSuspected { node, .. } => (ViewChangeKind::Suspected, node),
        ClusterEvent::NodeFailed(node) => (ViewChangeKind::Failed, node),
        ClusterEvent::NodeRecovered(node) => (ViewChangeKind::Recovered, node),
        ClusterEvent::TagsChanged(node) => (ViewChangeKind::MetadataChanged, node),
        _ => return None,
    };
    Some(ViewChange {
        kind,
        node: node_number(&node.id),
        version: member_version(node),
        degraded: node.degraded,
    })
}

fn to_partition_report(event: &ClusterEvent) -> Option<PartitionReport> {
    let nodes = |ids: &[NodeId]| ids.iter().map(node_number).collect();
    Some(match event {
        ClusterEvent::PartitionDetected { minority, majority } => {
            PartitionReport::Split { minority: nodes(minority), majority: nodes(majority), is_new: true }
        }
        ClusterEvent::PartitionChanged { minority, majority } => {
            PartitionReport::Split { minority: nodes(minority), majority: nodes(majority), is_new: false }
        }
        ClusterEvent::PartitionHealed { .. } => PartitionReport::Healed,
        ClusterEvent::MassFailure { .. } => PartitionReport::MassFailure,
        _ => return None,
    })
}

fn node_number(id: &NodeId) -> u32 {
    id.as_uuid().as_u128() as u32
}

fn member_version(node: &Node) -> MemberVersion {
    MemberVersion { generation: node.generation.0, incarnation: node.incarnation.0 }
}

fn to_stream_failure(failure: RequestFailure) -> StreamFailure {
    match failure {
        RequestFailure::Refused => StreamFailure::Refused,
        RequestFailure::Unreachable => StreamFailure::Unreachable,
        RequestFailure::TimedOut => StreamFailure::TimedOut,
    }
}

/// Returns a node id. All ids share their upper half, as ids chosen by operators may.
fn node_id(node: u32) -> NodeId {
    NodeId::new(Uuid::from_u128(0xc0de_0000_0000 << 80 | u128::from(node)))
}

/// Returns the socket address `10.x.y.z:7946` for an address number.
fn socket_addr(addr: u32) -> SocketAddr {
    let [_, a, b, c] = addr.to_be_bytes();
    SocketAddr::from(([10, a, b, c], 7_946))
}

fn addr_number(socket: SocketAddr) -> u32 {
    match socket {
        SocketAddr::V4(socket) => u32::from_be_bytes(socket.ip().octets()) & 0x00ff_ffff,
        SocketAddr::V6(_) => u32::MAX,
    }
}
