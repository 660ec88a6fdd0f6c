//! The state machine of a node: its parts, commands and timers.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::debug;

use crate::detector::inverse_phi;

use super::address_claims::AddressClaims;
use super::anti_entropy::AntiEntropy;
use super::broadcast_queue::BroadcastQueue;
use super::degraded_detector::DegradedDetector;
use super::duplicate_id::DuplicateDetector;
use super::encoded_record::RecordPool;
use super::isolation::IsolationDetector;
use super::join::SeedJoiner;
use super::leave::LeaveState;
use super::limits::{OUTPUTS_CAPACITY_MAX, SWEEP_INTERVAL};
use super::local_health::{LocalHealth, StallDetector};
use super::message::cluster_hash;
use super::outbound::GossipRateLimiter;
use super::partition_glue::new_partition_detector;
use super::peer_monitor::{PeerMonitor, PhiParams};
use super::probe_relay::RelayedProbes;
use super::record::MemberRecord;

use super::refutation::RefutationLimiter;
use super::stream_requests::StreamRequests;
use super::suspect_notices::SuspectNoticeQueue;
use super::suspicion::SuspicionTimers;
use super::table::MemberTable;
use crate::partition::PartitionDetector;

use super::{
    ClusterEvent, Generation, IDENTITY_TAG, Incarnation, MemberView, MembershipConfig, MembershipOutput,
    Node, NodeId, NodeIdentity, NodeState, TagError,
};

/// The membership protocol of one node, as a state machine without sockets, clocks or tasks.
///
/// A driver runs this loop: pass one input (`handle_datagram`, `handle_port_unreachable`, `handle_stream_response`,
/// `handle_stream_request`, `handle_timeout` or a command), call [`poll_output`](Self::poll_output) until it returns
/// `None`, set a timer for [`next_timeout`](Self::next_timeout), and wait. Two rules are required for correctness:
///
/// * Process all received messages *before* the timer. Otherwise a node that was stalled suspects others although their
///   responses are in its receive queue.
/// * `now` never goes back.
///
/// [`join`](Self::join) starts the node, with or without seeds. The same inputs and the same seed of the random number
/// generator give the same outputs.
///
/// ```
/// use std::time::Instant;
/// use rpcnet_cluster::membership::{MembershipConfig, Generation, NodeIdentity, Membership, NodeId, MembershipOutput};
///
/// let id = NodeId::new(uuid::Uuid::from_u128(1));
/// let identity = NodeIdentity::new(id, Generation(1), "127.0.0.1:7946".parse().expect("an address"));
/// let mut node = Membership::new(identity, MembershipConfig::new("example"), 42);
/// let now = Instant::now();
/// node.join(now, &["127.0.0.1:7947".parse().expect("an address")]);
/// while let Some(output) = node.poll_output() {
///     match output {
///         MembershipOutput::SendRequest { to, .. } => assert_eq!(to.port(), 7947), // the join request
///         MembershipOutput::Event(event) => println!("{event:?}"), // this node has joined
///         other => println!("{other:?}"),
///     }
/// }
/// assert!(node.next_timeout().expect("the node is running") >= now);
/// ```
#[derive(Debug)]
pub struct Membership {
    pub(super) local_id: NodeId,
    pub(super) config: MembershipConfig,
    pub(super) cluster_hash: u64,
    pub(super) phi_threshold_sigmas: f64,
    pub(super) rng: Rng,
    pub(super) phase: LifecyclePhase,
    pub(super) table: MemberTable,
    pub(super) broadcasts: BroadcastQueue,
    pub(super) gossip_limiter: GossipRateLimiter,
    pub(super) suspect_notices: SuspectNoticeQueue,
    pub(super) monitors: BTreeMap<NodeId, PeerMonitor>,
    /// The monitors must be recomputed at the end of the current input.
    pub(super) monitors_stale: bool,
    pub(super) relayed_probes: RelayedProbes,
    pub(super) suspicion_timers: SuspicionTimers,
    pub(super) refutation_limiter: RefutationLimiter,
    /// The last incarnation in which this node learned that the side with the quorum had marked it as failed.
    pub(super) excluded_in: Option<(Generation, Incarnation)>,
    pub(super) address_claims: AddressClaims,
    pub(super) duplicate_detector: DuplicateDetector,
    pub(super) local_health: LocalHealth,
    pub(super) stall_detector: StallDetector,
    pub(super) degraded_detector: DegradedDetector,
    pub(super) isolation_detector: IsolationDetector,
    pub(super) seeds: SeedJoiner,
    pub(super) anti_entropy: AntiEntropy,
    pub(super) stream_requests: StreamRequests,
    pub(super) partition_detector: PartitionDetector,
    /// The driver empties the queue after each input, so the outputs of one input bound its size.
    pub(super) outputs: VecDeque<MembershipOutput>,
    /// The sequence number of the last sent datagram.
    pub(super) datagrams_sent: u64,
    next_sweep_at: Option<Instant>,
    /// The time of the last input.
    last_input_at: Option<Instant>,
}

/// The phase in a node's lifecycle.
#[derive(Debug)]
pub(super) enum LifecyclePhase {
    /// Created and not started: responds to messages, but sends none on its own.
    Idle,
    Running,
    Leaving(LeaveState),
    Left,
}

impl Membership {
    /// Creates a node that knows no other node. `seed` initializes its random number generator.
    pub fn new(identity: NodeIdentity, config: MembershipConfig, seed: u64) -> Self {
        Self::with_optional_pool(identity, config, seed, None)
    }

    /// Creates a node that shares its member records with other nodes of the process, for simulations of large
    /// clusters.
    #[cfg(feature = "__internals")]
    #[doc(hidden)]
    pub fn with_record_pool(
        identity: NodeIdentity,
        config: MembershipConfig,
        seed: u64,
        pool: &RecordPool,
    ) -> Self {
        Self::with_optional_pool(identity, config, seed, Some(pool.clone()))
    }

    fn with_optional_pool(
        identity: NodeIdentity,
        config: MembershipConfig,
        seed: u64,
        pool: Option<RecordPool>,
    ) -> Self {
        let (id, record) = (identity.id(), identity.into_record());
        let mut outputs = VecDeque::new();
        outputs.push_back(MembershipOutput::Event(ClusterEvent::NodeJoined(record.to_node())));
        Self {
            local_id: id,
            cluster_hash: cluster_hash(&config.cluster_name),
            phi_threshold_sigmas: inverse_phi(config.phi_threshold),
            rng: Rng::with_seed(seed),
            phase: LifecyclePhase::Idle,
            table: MemberTable::new(record, pool),
            broadcasts: BroadcastQueue::default(),
            gossip_limiter: GossipRateLimiter::default(),
            suspect_notices: SuspectNoticeQueue::default(),
            monitors: BTreeMap::new(),
            monitors_stale: false,
            relayed_probes: RelayedProbes::default(),
            suspicion_timers: SuspicionTimers::default(),
            refutation_limiter: RefutationLimiter::default(),
            excluded_in: None,
            address_claims: AddressClaims::default(),
            duplicate_detector: DuplicateDetector::default(),
            local_health: LocalHealth::default(),
            stall_detector: StallDetector::default(),
            degraded_detector: DegradedDetector::default(),
            isolation_detector: IsolationDetector::default(),
            seeds: SeedJoiner::default(),
            anti_entropy: AntiEntropy::default(),
            stream_requests: StreamRequests::default(),
            partition_detector: new_partition_detector(&config, id),
            outputs,
            datagrams_sent: 0,
            next_sweep_at: None,
            last_input_at: None,
            config,
        }
    }

    /// Starts the node and sets its seeds. Each seed is contacted in the background until it is a responsive member.
    ///
    /// A further call replaces the list, for example after a name resolves to other addresses. Seeds that stay keep
    /// their retry state.
    ///
    /// Only the first 32 seeds are used.
    pub fn join(&mut self, now: Instant, seeds: &[SocketAddr]) {
        if matches!(self.phase, LifecyclePhase::Idle) {
            self.phase = LifecyclePhase::Running;
            self.stall_detector.record_tick(now);
            self.next_sweep_at = Some(now + SWEEP_INTERVAL);
        }
        self.begin_input(now);
        self.seeds.replace(now, seeds);
        self.contact_due_seeds(now);
        self.finish_input(now);
    }

    /// Sets a tag of this node and gossips it.
    ///
    /// # Errors
    /// Returns an error if a limit on tags is exceeded. The tags are unchanged then.
    pub fn set_tag(&mut self, now: Instant, key: &str, value: &str) -> Result<(), TagError> {
        let mut record = MemberRecord::clone(self.table.local_record());
        if record.tags.set(key, value)? {
            self.publish_tags(now, record, key);
        }
        Ok(())
    }

    /// Removes a tag of this node and gossips the change. Returns `false` if the tag does not exist.
    pub fn remove_tag(&mut self, now: Instant, key: &str) -> bool {
        let mut record = MemberRecord::clone(self.table.local_record());
        let removed = record.tags.remove(key);
        if removed {
            self.publish_tags(now, record, key);
        }
        removed
    }

    /// Replaces this node's record after the tag `key` has changed.
    fn publish_tags(&mut self, now: Instant, mut record: MemberRecord, key: &str) {
        if key == IDENTITY_TAG {
            // The members accept another identity only in a new generation.
            record.generation = record.generation.next();
        }
        self.update_local_record(now, record);
        self.finish_input(now);
    }

    /// Reports that a call to a node failed. The node is probed immediately, but not suspected because of the report.
    pub fn report_failure(&mut self, now: Instant, id: NodeId) {
        if matches!(self.phase, LifecyclePhase::Running) {
            self.begin_input(now);
            self.probe_reported_node(now, id);
            self.finish_input(now);
        }
    }

    /// Runs all timers that have expired. Harmless if called early.
    pub fn handle_timeout(&mut self, now: Instant) {
        if matches!(self.phase, LifecyclePhase::Idle | LifecyclePhase::Left) {
            return;
        }
        self.begin_input(now);
        if self.stall_detector.next_tick_at(self.config.heartbeat_interval).is_some_and(|at| at <= now) {
            self.tick(now);
        }
        if matches!(self.phase, LifecyclePhase::Running) {
            self.refute_deferred(now);
            self.drive_monitors(now);
            self.expire_suspicions(now);
            self.contact_due_seeds(now);
            self.sync_if_due(now);
        }
        self.expire_relayed_probes(now);
        self.gossip_if_due(now);
        // Must be last: a node that has left sends nothing.
        self.drive_leave(now);
        self.finish_input(now);
    }

    /// Returns the next action for the driver, or `None` if there is none.
    pub fn poll_output(&mut self) -> Option<MembershipOutput> {
        let next = self.outputs.pop_front();
        if next.is_none() && self.outputs.capacity() > OUTPUTS_CAPACITY_MAX {
            // A page with thousands of new members leaves room for as many events, which is not needed again.
            self.outputs = VecDeque::new();
        }
        next
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout). A time in the past means immediately.
    ///
    /// Returns `None` before [`join`](Self::join) and after the node has left.
    pub fn next_timeout(&self) -> Option<Instant> {
        let (LifecyclePhase::Running | LifecyclePhase::Leaving(_), Some(now)) =
            (&self.phase, self.last_input_at)
        else {
            return None;
        };
        let tick = self.stall_detector.next_tick_at(self.config.heartbeat_interval);
        let common = [tick, self.gossip_limiter.next_timeout(), self.relayed_probes.next_timeout()];
        let by_phase = match &self.phase {
            LifecyclePhase::Leaving(leave) => {
                [Some(leave.next_timeout()), None, None, None, None, None, None, None, None]
            }
            _ => [
                self.next_monitor_timeout(),
                self.isolation_detector.next_timeout(now),
                self.suspicion_timers.next_timeout(),
                self.seeds.next_timeout(),
                self.anti_entropy.next_timeout(),
                self.refutation_limiter.next_timeout(),
                self.degraded_detector.next_timeout(),
                self.partition_detector.next_timeout(),
                self.suspect_notices.next_timeout(),
            ],
        };
        common.into_iter().chain(by_phase).flatten().min()
    }

    /// Returns the id of this node.
    pub fn local_id(&self) -> NodeId {
        self.local_id
    }

    /// Returns the generation of this node. It increases at runtime if the cluster has a newer version of this node
    /// that this process did not create, for example after the clock was set back.
    pub fn local_generation(&self) -> Generation {
        self.table.local_record().generation
    }

    /// Returns this node as other nodes see it.
    pub fn local_node(&self) -> Node {
        self.table.local_record().to_node()
    }

    #[cfg(test)]
    pub(super) fn local_record(&self) -> MemberRecord {
        MemberRecord::clone(self.table.local_record())
    }

    /// Returns all nodes that are alive or suspect, including this one, ordered by id.
    pub fn visible_nodes(&self) -> impl Iterator<Item = Node> + '_ {
        self.table
            .iter()
            .filter(|(_, member)| member.state().is_visible())
            .map(|(_, member)| member.record.to_node())
    }

    /// Returns all known members with their health, including failed and left ones that are not removed yet.
    pub fn members(&self, now: Instant) -> impl Iterator<Item = MemberView> + '_ {
        let params = self.phi_params();
        self.table.iter().map(move |(id, member)| {
            let monitor = self.monitors.get(&id).filter(|_| member.state().is_visible());
            let suspect_at = monitor.and_then(|monitor| monitor.suspect_at(&params));
            MemberView {
                node: member.record.to_node(),
                state: member.state(),
                monitored: monitor.is_some(),
                phi: monitor.map_or(0.0, |monitor| monitor.phi(now, &params)),
                time_to_suspicion: suspect_at.map(|at| at.saturating_duration_since(now)),
                mean_round_trip: monitor.and_then(PeerMonitor::mean_round_trip),
                link_down: member.observations().link_down,
            }
        })
    }

    /// Returns the state of a node, or `None` if it is unknown.
    pub fn node_state(&self, id: NodeId) -> Option<NodeState> {
        self.table.state(id)
    }

    /// Returns Lifeguard's local health score, from 0 (healthy) to 8. A node with a higher score waits longer before it
    /// suspects others.
    pub fn local_health(&self) -> u8 {
        self.local_health.score()
    }

    /// Returns whether this node is isolated: neither members nor seeds respond to it. An isolated node suspects no
    /// member.
    pub fn is_isolated(&self) -> bool {
        self.isolation_detector.is_isolated()
    }

    /// Returns how many records of new members were rejected because the table is full (32 768 members).
    pub fn records_rejected_by_limit(&self) -> u64 {
        self.table.records_rejected_by_limit
    }

    /// Returns how many records were rejected because they are not newer than the last known version of a removed
    /// member.
    pub fn records_rejected_by_tombstone(&self) -> u64 {
        self.table.records_rejected_by_tombstone
    }

    /// Must be called before each input. Detects whether this node was stalled since its last tick.
    pub(super) fn begin_input(&mut self, now: Instant) {
        self.last_input_at = Some(now);
        if self.stall_detector.detect_stall(now, self.config.heartbeat_interval) {
            self.local_health.worsen();
            self.degraded_detector.record_incident(now);
            debug!(
                node = ?self.local_id,
                health = self.local_health.score(),
                "this node was stalled for more than two heartbeat intervals"
            );
            self.reset_monitors(now);
            self.partition_detector.handle_pause(now);
        }
    }

    /// Must be called after each input. Updates everything that depends on several parts.
    pub(super) fn finish_input(&mut self, now: Instant) {
        if matches!(self.phase, LifecyclePhase::Running) {
            self.publish_degraded(now);
            self.update_isolation(now);
            self.update_monitors(now);
            self.update_partition(now);
        }
        self.flush_suspect_notices(now);
        self.schedule_gossip(now);
    }

    fn tick(&mut self, now: Instant) {
        self.stall_detector.record_tick(now);
        self.expire_stream_requests(now);
        // The rings stop looking past a failed member after some time, without an event. Checking once per second is
        // enough.
        self.monitors_stale = true;
        if matches!(self.phase, LifecyclePhase::Running) {
            self.probe_random_member(now);
        }
        if self.next_sweep_at.is_some_and(|at| at <= now) {
            self.table.sweep(now);
            self.next_sweep_at = Some(now + SWEEP_INTERVAL);
        }
    }

    /// Returns the parameters of φ. The acceptable pause grows with this node's local health score.
    pub(super) fn phi_params(&self) -> PhiParams {
        let multiplier = u32::from(self.local_health.score()) + 1;
        PhiParams {
            heartbeat_interval: self.config.heartbeat_interval,
            acceptable_pause: self.config.acceptable_pause * multiplier,
            threshold_sigmas: self.phi_threshold_sigmas,
        }
    }

    /// Returns when to check again if this node may neither suspect members nor mark them as failed now, or `None` if
    /// it may.
    pub(super) fn suspicion_paused_until(&self, now: Instant) -> Option<Instant> {
        let recheck_at = self.isolation_detector.is_isolated().then(|| now + Duration::from_millis(250));
        self.stall_detector.grace_until(now).or(recheck_at)
    }
}
