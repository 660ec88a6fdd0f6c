//! The interface between the simulator and a membership protocol.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use super::partition_tracker::PartitionReport;

/// The parameters of a new process.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// The number from which the node's id is derived, from 0.
    pub node: u32,
    /// The number of times that the node was started, including this start.
    pub start_number: u32,
    /// The address. It is the number of the node until the node moves to a new address.
    pub addr: u32,
    /// The number of nodes in the simulation, for protocols whose settings depend on it.
    pub node_count: usize,
    /// The seed for all random choices of the process.
    pub seed: u64,
    /// The time of the start by the node's wall clock, in milliseconds. Greater than that of the node's previous process.
    pub started_at_millis: u64,
    /// The cluster of the process. Nodes of different clusters must not accept each other.
    pub cluster: u32,
    /// The most processes that run at once, if the quorum is a share of this number.
    pub fixed_size: Option<NonZeroUsize>,
}

/// A membership protocol without sockets and clocks.
pub trait ProtocolCore: Sized {
    /// Data that all processes of a simulation share to save memory. It does not affect their behaviour.
    type Shared: Default;

    /// The name on the command line.
    const NAME: &'static str;
    /// The bytes of encryption, UDP and IP that are added to each datagram.
    const DATAGRAM_OVERHEAD: usize;
    /// The maximum size of a datagram, without the overhead.
    const DATAGRAM_MAX: usize;
    /// Whether a violated invariant fails the run. Protocols for comparison are only measured.
    const INVARIANTS_REQUIRED: bool;

    /// Describes the settings of the protocol for the report.
    fn describe_settings(nodes: usize) -> String;
    /// Creates a process that knows only itself.
    fn new(config: &ProcessConfig, shared: &Self::Shared) -> Self;
    /// Joins the cluster through the nodes at these addresses.
    fn join(&mut self, now: Instant, seeds: &[u32]);
    /// Processes a datagram. Returns `false` if the process rejects it.
    fn handle_datagram(&mut self, now: Instant, from: u32, bytes: &[u8]) -> bool;
    /// Processes an ICMP "port unreachable" message. A process receives one for each datagram to that address.
    fn handle_unreachable(&mut self, _now: Instant, _addr: u32) {}
    /// Processes a stream request. Returns the response, or `None` if the process rejects the request.
    fn handle_stream_request(&mut self, now: Instant, bytes: &[u8]) -> Option<Vec<u8>>;
    /// Processes the response to a stream request, or its failure.
    fn handle_stream_reply(&mut self, now: Instant, id: u64, result: Result<Vec<u8>, RequestFailure>);
    /// Fires expired timers.
    fn handle_timeout(&mut self, now: Instant);
    /// Announces that the process will leave after its calls.
    fn announce_shutdown(&mut self, _now: Instant) {}
    /// Starts to leave the cluster gracefully.
    fn leave(&mut self, now: Instant);
    /// Returns the next action, or `None` if there is none.
    fn poll_action(&mut self) -> Option<Action>;
    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) must be called.
    fn next_timeout(&self) -> Option<Instant>;
    /// Returns the version of the process's own member record.
    fn version(&self) -> MemberVersion;
    /// Returns whether the process holds the quorum, the number of visible nodes that count for it, and the total number that
    /// count. Returns `None` if the protocol has no quorum.
    fn quorum(&self) -> Option<(bool, usize, usize)> {
        None
    }
    /// Returns whether the process may write at the time `now`, even if it was paused until then.
    fn may_write(&self, _now: Instant) -> bool {
        false
    }
    /// Returns whether the process sees a node as present. It always sees itself.
    fn is_visible(&self, node: u32) -> bool;
}

/// An output of a process.
#[derive(Clone, Debug)]
pub enum Action {
    /// Send a datagram.
    Send {
        /// The address.
        to: u32,
        /// The payload.
        bytes: Vec<u8>,
    },
    /// Send a request over a stream.
    StreamRequest {
        /// The id for [`ProtocolCore::handle_stream_reply`].
        id: u64,
        /// The address.
        to: u32,
        /// The request.
        bytes: Vec<u8>,
        /// The time after which the request has failed.
        timeout: Duration,
    },
    /// The view of the process has changed.
    ViewChanged(ViewChange),
    /// The process reports a network partition or its end.
    PartitionReported(PartitionReport),
    /// The process has left the cluster.
    LeaveCompleted,
}

/// A change of one process's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewChange {
    /// The kind of change.
    pub kind: ViewChangeKind,
    /// The node that changed.
    pub node: u32,
    /// The version of the node's member record.
    pub version: MemberVersion,
    /// Whether the node reports itself as degraded.
    pub degraded: bool,
}

/// The kind of a view change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewChangeKind {
    /// The node is new, or was restarted.
    Joined,
    /// The node left gracefully.
    Left,
    /// The node is suspected to have failed. It is still visible.
    Suspected,
    /// The node has failed.
    Failed,
    /// The same process is alive again.
    Recovered,
    /// The metadata of the node has changed.
    MetadataChanged,
}

/// The version of a member record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberVersion {
    /// Increases with each start of the process.
    pub generation: u64,
    /// Increases when the process refutes a suspicion.
    pub incarnation: u64,
}

/// The reason why a stream request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// The host refused the connection, because no process listens.
    Refused,
    /// The host cannot be reached, or the request was rejected.
    Unreachable,
    /// No response within the timeout.
    TimedOut,
}
