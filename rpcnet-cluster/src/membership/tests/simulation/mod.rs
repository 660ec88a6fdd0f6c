//! A simulated cluster with virtual time, a seeded network and faults.

mod network;
mod queries;
mod schedule;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use uuid::Uuid;

use super::super::{
    ClusterEvent, Generation, Membership, MembershipConfig, Node, NodeId, NodeIdentity, StreamFailure,
    StreamRequestId,
};
use crate::QuorumRule;
use schedule::{ScheduledEvent, SimulationEvent};

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Returns the id of node `index`.
pub(super) fn id(index: usize) -> NodeId {
    NodeId::new(Uuid::from_u128(0x1000 + index as u128))
}

/// A simulated network with its hosts.
pub(super) struct SimulatedCluster {
    started_at: Instant,
    now: Instant,
    rng: Rng,
    event_queue: BinaryHeap<Reverse<ScheduledEvent>>,
    sequence: u64,
    pub(super) hosts: Vec<SimulatedHost>,
    index_by_addr: BTreeMap<SocketAddr, usize>,
    /// The share of datagrams that are lost.
    pub(super) packet_loss: f64,
    /// Pairs of sender and receiver between which no packet is delivered.
    blocked_links: BTreeSet<(usize, usize)>,
    /// All datagrams are lost, but streams work.
    pub(super) datagrams_blocked: bool,
    /// Hosts respond with "port unreachable" to a datagram for an exited process.
    pub(super) icmp_enabled: bool,
    /// The number of these responses.
    pub(super) port_unreachable_count: u64,
    /// All streams are refused, as by a firewall that resets connections.
    pub(super) streams_refused: bool,
    /// Packets on blocked links are rejected with an error, as by a firewall.
    pub(super) rejects_blocked: bool,
    /// By how much the clocks of nodes are late that start from now on.
    pub(super) clock_delay: u64,
    /// The acceptable pause of nodes that start from now on.
    pub(super) acceptable_pause: Duration,
    /// The quorum rule of nodes that start from now on.
    pub(super) quorum_rule: QuorumRule,
    pub(super) event_log: Vec<LoggedEvent>,
    pub(super) seeds_unreachable: Vec<(usize, SocketAddr, StreamFailure)>,
    /// The nodes that stopped because of another process with their id, and its address.
    pub(super) duplicates_stopped: Vec<(usize, SocketAddr)>,
    pub(super) datagrams_lost: u64,
    /// The size of the largest datagram, including encryption.
    pub(super) largest_datagram: usize,
    /// The recorded messages, if recording is enabled.
    pub(super) sent_messages: Option<Vec<SentMessage>>,
    trace_hash: u64,
}

/// An event that a node has emitted.
#[derive(Clone, Debug)]
pub(super) struct LoggedEvent {
    pub(super) at: Duration,
    pub(super) observer: usize,
    pub(super) event: ClusterEvent,
}

/// A recorded message.
#[derive(Clone, Debug)]
pub(super) enum SentMessage {
    Datagram(Vec<u8>),
    Request(Vec<u8>),
}

/// A host with its process.
pub(super) struct SimulatedHost {
    pub(super) membership: Membership,
    pub(super) addr: SocketAddr,
    process_state: ProcessState,
    cluster: String,
    start_count: u64,
    /// The number of starts that are missing in the generation, as after the clock was set back.
    forgotten_starts: u64,
    timer_at: Option<Instant>,
    /// The time of the last timer, and how many timers ran at that time.
    timer_runs: (Option<Instant>, u32),
    received_while_paused: Vec<SimulationEvent>,
    pending_requests: BTreeSet<StreamRequestId>,
    pub(super) view: BTreeMap<NodeId, Node>,
    reported_failures: BTreeSet<(NodeId, u64, u64)>,
    pub(super) sent_bytes: usize,
    pub(super) has_joined: bool,
    pub(super) has_left: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessState {
    Running,
    Paused,
    /// The process has exited. Its host refuses connections.
    Exited,
    /// The host does not respond at all.
    HostSilent,
}

impl SimulatedCluster {
    /// Creates a network without hosts.
    pub(super) fn empty(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            started_at: now,
            now,
            rng: Rng::with_seed(seed),
            event_queue: BinaryHeap::new(),
            sequence: 0,
            hosts: Vec::new(),
            index_by_addr: BTreeMap::new(),
            packet_loss: 0.0,
            blocked_links: BTreeSet::new(),
            datagrams_blocked: false,
            icmp_enabled: false,
            port_unreachable_count: 0,
            streams_refused: false,
            rejects_blocked: false,
            clock_delay: 0,
            acceptable_pause: ms(1_500),
            quorum_rule: QuorumRule::default(),
            event_log: Vec::new(),
            seeds_unreachable: Vec::new(),
            duplicates_stopped: Vec::new(),
            datagrams_lost: 0,
            largest_datagram: 0,
            sent_messages: None,
            trace_hash: 0,
        }
    }

    /// Creates a cluster of `nodes` nodes that have joined through node 0 and run for a few seconds.
    pub(super) fn converged(nodes: usize, seed: u64) -> Self {
        let mut cluster = Self::empty(seed);
        cluster.start_and_converge(nodes);
        cluster
    }

    /// Starts `nodes` nodes on an empty network, like [`SimulatedCluster::converged`].
    pub(super) fn start_and_converge(&mut self, nodes: usize) {
        for index in 0..nodes {
            self.start_node(&[addr(0)]);
            if index == 0 {
                self.run_for(ms(1));
            }
        }
        let elapsed = self.run_until(secs(20), |cluster| cluster.all_views_have(nodes));
        assert!(elapsed.is_some(), "{nodes} nodes have not found each other");
        self.run_for(secs(3));
    }

    /// Starts another node with these seeds. Returns its index.
    pub(super) fn start_node(&mut self, seeds: &[SocketAddr]) -> usize {
        self.start_node_in("test", seeds)
    }

    pub(super) fn start_node_in(&mut self, cluster: &str, seeds: &[SocketAddr]) -> usize {
        let index = self.hosts.len();
        let host = self.new_host(index, addr(index), cluster, 1);
        self.index_by_addr.insert(host.addr, index);
        self.hosts.push(host);
        self.with_membership(index, |membership, now| membership.join(now, seeds));
        index
    }

    /// Starts a process with the id of node `original`, as if both had a copy of the same state file. Returns its index.
    pub(super) fn start_copy(
        &mut self,
        original: usize,
        generation: Generation,
        seeds: &[SocketAddr],
    ) -> usize {
        let index = self.hosts.len();
        let mut host = self.new_host(index, addr(index), "test", 1);
        let identity = NodeIdentity::new(id(original), generation, host.addr);
        host.membership = Membership::new(identity, MembershipConfig::new("test"), self.rng.u64(..));
        self.index_by_addr.insert(host.addr, index);
        self.hosts.push(host);
        self.with_membership(index, |membership, now| membership.join(now, seeds));
        index
    }

    fn new_host(&mut self, index: usize, addr: SocketAddr, cluster: &str, start_count: u64) -> SimulatedHost {
        let forgotten_starts = self.hosts.get(index).map_or(0, |host| host.forgotten_starts);
        let generation = Generation(1_000 + start_count - forgotten_starts - self.clock_delay);
        let identity = NodeIdentity::new(id(index), generation, addr);
        let config = MembershipConfig::new(cluster)
            .acceptable_pause(self.acceptable_pause)
            .quorum(self.quorum_rule.clone());
        SimulatedHost {
            membership: Membership::new(identity, config, self.rng.u64(..)),
            addr,
            process_state: ProcessState::Running,
            cluster: cluster.to_owned(),
            start_count,
            forgotten_starts,
            timer_at: None,
            timer_runs: (None, 0),
            received_while_paused: Vec::new(),
            pending_requests: BTreeSet::new(),
            view: BTreeMap::new(),
            reported_failures: BTreeSet::new(),
            sent_bytes: 0,
            has_joined: false,
            has_left: false,
        }
    }

    /// Restarts node `index` at `addr` with a higher generation.
    pub(super) fn restart(&mut self, index: usize, addr: SocketAddr, seeds: &[SocketAddr]) {
        let old = self.hosts[index].addr;
        let (cluster, start_count) = (self.hosts[index].cluster.clone(), self.hosts[index].start_count + 1);
        if self.index_by_addr.get(&old) == Some(&index) {
            self.index_by_addr.remove(&old);
        }
        self.hosts[index] = self.new_host(index, addr, &cluster, start_count);
        self.index_by_addr.insert(addr, index);
        self.with_membership(index, |membership, now| membership.join(now, seeds));
    }

    /// Simulates a clock that was set back: the next process of this node gets the same generation as its first one.
    pub(super) fn forget_starts(&mut self, index: usize) {
        self.hosts[index].forgotten_starts = self.hosts[index].start_count;
    }

    /// Ends the process without a leave notice. Its host refuses connections.
    pub(super) fn exit_process(&mut self, index: usize) {
        self.hosts[index].process_state = ProcessState::Exited;
    }

    /// Makes the host unresponsive.
    pub(super) fn silence_host(&mut self, index: usize) {
        self.hosts[index].process_state = ProcessState::HostSilent;
    }

    pub(super) fn pause(&mut self, index: usize) {
        self.hosts[index].process_state = ProcessState::Paused;
    }

    /// Resumes a paused node. It first processes the received messages, then its timers.
    pub(super) fn resume(&mut self, index: usize) {
        self.hosts[index].process_state = ProcessState::Running;
        for event in std::mem::take(&mut self.hosts[index].received_while_paused) {
            self.deliver(index, event);
        }
        self.with_membership(index, Membership::handle_timeout);
    }

    /// Drops the messages received during a pause, as if the receive buffer had been full.
    pub(super) fn drop_received_while_paused(&mut self, index: usize) {
        self.hosts[index].received_while_paused.clear();
    }

    /// Blocks all packets between the first `nodes` nodes and the others.
    pub(super) fn split_at(&mut self, nodes: usize) {
        for other in nodes..self.hosts.len() {
            for one in 0..nodes {
                self.block_link(one, other);
                self.block_link(other, one);
            }
        }
    }

    /// Blocks all packets from `from` to `to`.
    pub(super) fn block_link(&mut self, from: usize, to: usize) {
        self.blocked_links.insert((from, to));
    }

    pub(super) fn unblock_links(&mut self) {
        self.blocked_links.clear();
    }

    /// Passes an input to a node and carries out its outputs.
    pub(super) fn with_membership<T>(
        &mut self,
        index: usize,
        f: impl FnOnce(&mut Membership, Instant) -> T,
    ) -> T {
        let result = f(&mut self.hosts[index].membership, self.now);
        self.drain_outputs(index);
        result
    }

    /// Delivers a datagram from an address outside the cluster. Returns whether it was accepted.
    pub(super) fn inject_datagram(&mut self, index: usize, bytes: &[u8]) -> bool {
        let from = SocketAddr::from(([192, 0, 2, 9], 9));
        self.with_membership(index, |membership, now| membership.handle_datagram(now, from, bytes)).is_ok()
    }

    fn drain_outputs(&mut self, index: usize) {
        while let Some(output) = self.hosts[index].membership.poll_output() {
            self.handle_output(index, output);
        }
        self.arm_timer(index);
    }

    fn arm_timer(&mut self, index: usize) {
        let Some(at) = self.hosts[index].membership.next_timeout().map(|at| at.max(self.now)) else { return };
        if self.hosts[index].timer_at.is_none_or(|armed| at < armed) {
            self.hosts[index].timer_at = Some(at);
            self.schedule(at, index, SimulationEvent::Timer);
        }
    }

    fn schedule(&mut self, at: Instant, host: usize, event: SimulationEvent) {
        self.sequence += 1;
        let start_count = self.hosts[host].start_count;
        self.event_queue.push(Reverse(ScheduledEvent {
            at,
            sequence: self.sequence,
            host,
            start_count,
            event,
        }));
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.step(until) {}
        self.now = until;
    }

    /// Runs until `done` returns `true`. Returns the elapsed time, or `None` after `limit`.
    pub(super) fn run_until(&mut self, limit: Duration, done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let (start, until) = (self.now, self.now + limit);
        loop {
            if done(self) {
                return Some(self.now - start);
            }
            // Checked every 10 ms, because `done` costs more than an event.
            let slice = (self.now + ms(10)).min(until);
            while self.step(slice) {}
            self.now = slice;
            if slice == until {
                return done(self).then(|| until - start);
            }
        }
    }

    fn step(&mut self, until: Instant) -> bool {
        if self.event_queue.peek().is_none_or(|Reverse(next)| next.at > until) {
            return false;
        }
        let Some(Reverse(next)) = self.event_queue.pop() else { return false };
        self.now = self.now.max(next.at);
        if next.start_count == self.hosts[next.host].start_count {
            self.dispatch(next);
        }
        true
    }

    fn dispatch(&mut self, next: ScheduledEvent) {
        let index = next.host;
        match (self.hosts[index].process_state, next.event) {
            (ProcessState::Running, SimulationEvent::Timer) => {
                if self.hosts[index].timer_at == Some(next.at) {
                    self.hosts[index].timer_at = None;
                    self.with_membership(index, Membership::handle_timeout);
                    self.assert_not_spinning(index);
                }
            }
            (ProcessState::Paused, SimulationEvent::Timer) => self.hosts[index].timer_at = None,
            (ProcessState::Running, event) => self.deliver(index, event),
            (ProcessState::Paused, event) => self.hosts[index].received_while_paused.push(event),
            (ProcessState::Exited | ProcessState::HostSilent, _) => {}
        }
    }

    /// A timer that is always due again immediately would cause a busy loop in a driver.
    fn assert_not_spinning(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let (last, count) = host.timer_runs;
        host.timer_runs = if last == Some(self.now) { (last, count + 1) } else { (Some(self.now), 0) };
        assert!(count < 100, "node {index} requests a timer at {:?} too often", self.now - self.started_at);
    }
}

/// Returns the address of node `index`.
pub(super) fn addr(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, (index / 250) as u8, (index % 250) as u8], 7_946))
}
