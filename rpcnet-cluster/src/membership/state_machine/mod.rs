//! [`Membership`] and its public methods. It connects the four parts; `routing` has the connections.

mod routing;

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::trace;

use super::detection::FailureDetector;
use super::dissemination::{Disseminator, PendingRequest};
use super::lifecycle::{Lifecycle, leader};
use super::limits::{OUTPUTS_CAPACITY_MAX, SWEEP_INTERVAL};
use super::message::{
    Datagram, PeerResponse, RequestPurpose, cluster_hash, decode_request, decode_response, encode_response,
};
use super::table::{MemberRecord, MemberTable, RecordPool};
use super::{
    MembershipConfig, MembershipOutput, MessageError, NodeIdentity, StreamFailure, StreamRequestId, TagError,
    partition_glue,
};
use crate::base::{ClusterEvent, Generation, IDENTITY_TAG, MemberView, Node, NodeId, NodeState};
use crate::partition::{PartitionDetector, Quorum, QuorumRule};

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
    table: MemberTable,
    detector: FailureDetector,
    disseminator: Disseminator,
    lifecycle: Lifecycle,
    partitions: PartitionDetector,

    cluster_hash: u64,
    quorum_rule: QuorumRule,
    rng: Rng,
    /// The driver empties the queue after each input, so the outputs of one input bound its size.
    outputs: VecDeque<MembershipOutput>,
    next_sweep_at: Option<Instant>,
    last_input_at: Option<Instant>,
}

// Commands.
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
        let record = identity.into_record();
        let joined = MembershipOutput::Event(ClusterEvent::NodeJoined(record.to_node()));

        Self {
            partitions: partition_glue::new_detector(&config, record.id),
            table: MemberTable::new(record, pool),
            detector: FailureDetector::new(&config),
            disseminator: Disseminator::new(config.gossip_bytes_per_second),
            lifecycle: Lifecycle::default(),
            cluster_hash: cluster_hash(&config.cluster_name),
            quorum_rule: config.quorum,
            rng: Rng::with_seed(seed),
            outputs: VecDeque::from([joined]),
            next_sweep_at: None,
            last_input_at: None,
        }
    }

    /// Starts the node and sets its seeds. Each seed is contacted in the background until it is a responsive member.
    ///
    /// A further call replaces the list, for example after a name resolves to other addresses. Seeds that stay keep
    /// their retry state.
    ///
    /// Only the first 32 seeds are used.
    pub fn join(&mut self, now: Instant, seeds: &[SocketAddr]) {
        if self.lifecycle.start() {
            self.detector.start(now);
            self.next_sweep_at = Some(now + SWEEP_INTERVAL);
        }

        self.begin_input(now);
        self.lifecycle.seeds.replace(now, seeds);
        self.contact_due_seeds(now);
        self.finish_input(now);
    }

    /// Sets whether the node has further seeds, whose names have no address yet. Call it before [`join`](Self::join).
    pub(crate) fn set_unresolved_seeds(&mut self, has_unresolved: bool) {
        self.lifecycle.seeds.has_unresolved = has_unresolved;
    }

    /// Leaves the cluster.
    ///
    /// Notifies this node's observers and three other members, and repeats the notice until half of them have
    /// acknowledged, for at most two seconds. Then the node responds to probes for another second.
    /// [`MembershipOutput::Left`] is the last output.
    pub fn leave(&mut self, now: Instant) {
        if self.lifecycle.is_leaving() || self.lifecycle.has_left() {
            return;
        }
        self.begin_input(now);

        self.lifecycle.start_leave(now, &self.table, self.detector.responsive(&self.table), &mut self.rng);
        self.detector.stop();
        self.partitions.handle_leave();

        let mut record = self.local_record();
        record.status.state = NodeState::Left;
        self.update_local_record(now, record);

        let notices = self.lifecycle.drive_leave(now, &self.table);
        self.apply_lifecycle(now, notices);
        self.finish_input(now);
    }

    /// Sets a tag of this node and gossips it.
    ///
    /// # Errors
    /// Returns an error if a limit on tags is exceeded. The tags are unchanged then.
    pub fn set_tag(&mut self, now: Instant, key: &str, value: &str) -> Result<(), TagError> {
        let mut record = self.local_record();
        if record.tags.set(key, value)? {
            self.publish_tags(now, record, key);
        }
        Ok(())
    }

    /// Removes a tag of this node and gossips the change. Returns `false` if the tag does not exist.
    pub fn remove_tag(&mut self, now: Instant, key: &str) -> bool {
        let mut record = self.local_record();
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
        if !self.lifecycle.is_running() {
            return;
        }

        self.begin_input(now);
        let decisions = self.detector.probe(now, &self.table, id, &mut self.rng);
        self.apply_detection(now, decisions);
        self.finish_input(now);
    }

    /// Confirms that the application has reconciled the data of both sides, so that the partition is healed.
    ///
    /// Ignored unless [`MembershipConfig::requires_reconciliation`] is set and a
    /// [`ViewsMerged`](super::ClusterEvent::ViewsMerged) event waits for the confirmation.
    pub fn mark_reconciled(&mut self, now: Instant) {
        self.begin_input(now);
        self.partitions.handle_reconciled(now);
        self.apply_partition_outputs(now);
        self.finish_input(now);
    }

    /// Starts an anti-entropy sync with random members and contacts all seeds immediately.
    pub fn resync(&mut self, now: Instant) {
        self.begin_input(now);
        self.disseminator.resync(now, &self.table, self.detector.responsive(&self.table), &mut self.rng);
        self.lifecycle.seeds.retry_now(now);
        self.finish_input(now);
    }
}

// The inputs and outputs of the driver.
impl Membership {
    /// Processes a datagram that was received from the address `from`.
    ///
    /// # Errors
    /// Returns an error if it is not a valid message of another node in this cluster, or if it was received before. Nothing
    /// has changed; count the error.
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Result<(), MessageError> {
        let datagram =
            Datagram::decode(self.cluster_hash, bytes, &|id, bytes| self.table.lookup_encoded(id, bytes))?;
        let sender = &datagram.envelope;
        if sender.from == self.local_id() {
            return Err(MessageError::FromSelf);
        }
        if self.lifecycle.has_left() {
            return Ok(());
        }
        if !self.table.accept_sequence(sender.from, sender.generation, datagram.sequence) {
            return Err(MessageError::Replayed);
        }

        self.begin_input(now);
        self.route_datagram(now, from, datagram);
        self.finish_input(now);
        Ok(())
    }

    /// Processes an ICMP message "port unreachable" from the host at `addr`.
    ///
    /// If this node monitors a member at that address, it probes it over a stream immediately. The next message has an effect
    /// only after the member has restarted or refuted a suspicion. Otherwise the host would answer each probe with another
    /// message, which would trigger another probe.
    pub fn handle_port_unreachable(&mut self, now: Instant, addr: SocketAddr) {
        if !self.lifecycle.is_running() {
            return;
        }
        self.begin_input(now);

        let peers = self.detector.prober().peers();
        let peers_at_addr: Vec<_> = peers.filter(|&id| self.table.addr(id) == Some(addr)).collect();
        for id in peers_at_addr {
            trace!(node = ?self.local_id(), member = ?id, %addr, "port unreachable");
            let decisions = self.detector.verify_process(now, &self.table, id, &mut self.rng);
            self.apply_detection(now, decisions);
        }
        self.finish_input(now);
    }

    /// Processes a request that arrived over a stream, and returns the response. The request identifies its sender, so
    /// the address of the stream does not matter.
    ///
    /// # Errors
    /// Returns an error if it is not a valid request of this cluster. Nothing has changed; count the error and close
    /// the stream.
    pub fn handle_stream_request(&mut self, now: Instant, bytes: &[u8]) -> Result<Vec<u8>, MessageError> {
        let (sender, request) =
            decode_request(self.cluster_hash, bytes, &|id, bytes| self.table.lookup_encoded(id, bytes))?;
        if self.lifecycle.has_left() {
            // Not a valid response to a join or sync request, so the sender contacts another node.
            return Ok(encode_response(&self.envelope(), &PeerResponse::Done));
        }

        self.begin_input(now);
        let response = self.route_request(now, &sender, request);
        let bytes = encode_response(&self.envelope_to(sender.from), &response);
        self.finish_input(now);
        Ok(bytes)
    }

    /// Processes the response to a [`MembershipOutput::SendRequest`], or the reason why there is none. Ignores an id
    /// that is no longer pending.
    ///
    /// # Errors
    /// Returns an error if the response is not a valid message of this cluster. The request then counts as failed.
    pub fn handle_stream_response(
        &mut self,
        now: Instant,
        id: StreamRequestId,
        result: Result<Vec<u8>, StreamFailure>,
    ) -> Result<(), MessageError> {
        let request = self.disseminator.requests.remove(id);
        if self.lifecycle.has_left() {
            return Ok(());
        }

        self.begin_input(now);
        let mut outcome = Ok(());
        match (request, result) {
            (Some(request), Ok(bytes)) => outcome = self.handle_response_bytes(now, request, &bytes),
            (Some(request), Err(failure)) => self.route_failure(now, request, failure),
            (None, _) => {}
        }
        self.finish_input(now);
        outcome
    }

    fn handle_response_bytes(
        &mut self,
        now: Instant,
        request: PendingRequest,
        bytes: &[u8],
    ) -> Result<(), MessageError> {
        let decoded =
            decode_response(self.cluster_hash, bytes, &|id, bytes| self.table.lookup_encoded(id, bytes));
        let (sender, response) = decoded.inspect_err(|&error| {
            self.route_failure(now, request, StreamFailure::Undecodable(error.into()));
        })?;

        self.route_response(now, request, &sender, response);
        Ok(())
    }

    /// Runs all timers that have expired. Harmless if called early.
    pub fn handle_timeout(&mut self, now: Instant) {
        if !self.lifecycle.is_running() && !self.lifecycle.is_leaving() {
            return;
        }
        self.begin_input(now);

        if self.detector.poll_tick(now) {
            self.tick(now);
        }
        if self.lifecycle.is_running() {
            self.run_timers(now);
        }
        let nacks = self.detector.expire_relayed_probes(now);
        self.send_all(nacks);
        self.gossip_if_due(now);

        // Must be last: a node that has left sends nothing.
        let decisions = self.lifecycle.drive_leave(now, &self.table);
        self.apply_lifecycle(now, decisions);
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
        let now = self.last_input_at?;
        let timeouts = if self.lifecycle.is_running() {
            [
                self.detector.next_timeout(now),
                self.disseminator.next_timeout(),
                self.partitions.next_timeout(),
            ]
        } else if self.lifecycle.is_leaving() {
            [self.detector.next_timeout_after_stop(), self.disseminator.gossip.next_timeout(), None]
        } else {
            return None;
        };
        timeouts.into_iter().flatten().chain(self.lifecycle.next_timeout()).min()
    }
}

// Queries.
impl Membership {
    /// Returns the id of this node.
    pub fn local_id(&self) -> NodeId {
        self.table.local_id()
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

    pub(super) fn local_record(&self) -> MemberRecord {
        MemberRecord::clone(self.table.local_record())
    }

    /// Returns all nodes that are alive or suspect, including this one, ordered by id.
    pub fn visible_nodes(&self) -> impl Iterator<Item = Node> + '_ {
        self.table.visible_records().map(MemberRecord::to_node)
    }

    /// Returns all known members with their health, including failed and left ones that are not removed yet.
    pub fn members(&self, now: Instant) -> impl Iterator<Item = MemberView> + '_ {
        self.table.iter().map(move |(_, member)| self.detector.view_of(now, member))
    }

    /// Returns the state of a node, or `None` if it is unknown.
    pub fn node_state(&self, id: NodeId) -> Option<NodeState> {
        self.table.state(id)
    }

    /// Returns whether a node is a visible member and responds to this one, as far as is known. Always `true` for this
    /// node itself.
    pub fn can_reach(&self, id: NodeId) -> bool {
        self.detector.can_reach(&self.table, id)
    }

    /// Returns whether this node is isolated: neither members nor seeds respond to it. An isolated node suspects no
    /// member.
    pub fn is_isolated(&self) -> bool {
        self.detector.is_isolated()
    }

    /// Returns the quorum as this node sees it. During a network partition, only the side that holds the quorum may act
    /// as the cluster.
    ///
    /// The result expires; see [`quorum_expires_at`](Self::quorum_expires_at).
    pub fn quorum(&self) -> Quorum {
        self.partitions.quorum()
    }

    pub(crate) fn quorum_rule(&self) -> &QuorumRule {
        &self.quorum_rule
    }

    /// Returns when the quorum is no longer held unless this node receives another input: two heartbeat intervals after the
    /// last tick. If this time passes, the node was paused, and the other nodes may have continued without it.
    pub fn quorum_expires_at(&self) -> Option<Instant> {
        self.detector.stalled_at()
    }

    /// Returns whether this node holds the quorum at the time `now`, even if it was paused until then.
    pub fn holds_quorum(&self, now: Instant) -> bool {
        self.quorum().held && self.quorum_expires_at().is_some_and(|at| now <= at)
    }

    /// Returns an advisory leader; if two nodes must never act at once, use a [lease](crate::lease) instead.
    ///
    /// The leader is the oldest visible node with the tag `key` and, if given, this value. Nodes that joined or came back within the
    /// last five seconds are not selected.
    ///
    /// Returns `None` if this node does not hold the quorum at the time `now`, or if fewer than two thirds of its monitored
    /// peers see the same members.
    pub fn leader(&self, now: Instant, key: &str, value: Option<&str>) -> Option<Node> {
        self.leader_among(now, |tags| tags.get(key).is_some_and(|tag| value.is_none_or(|value| tag == value)))
    }

    /// Returns the [leader](Self::leader) among the nodes whose tags match.
    pub(crate) fn leader_among(
        &self,
        now: Instant,
        matches: impl Fn(&BTreeMap<String, String>) -> bool,
    ) -> Option<Node> {
        let peers = self.detector.prober().visible_peers(&self.table);
        if !self.holds_quorum(now) || !self.partitions.is_view_agreed(&peers) {
            return None;
        }
        leader::oldest_matching(&self.table, matches, |id| self.partitions.is_recent(id))
    }

    /// Returns how many records of new members were rejected because the table is full (32 768 members).
    pub fn records_rejected_by_limit(&self) -> u64 {
        self.table.records_rejected_by_limit()
    }

    /// Returns how many records were rejected because they are not newer than the last known version of a removed
    /// member.
    pub fn records_rejected_by_tombstone(&self) -> u64 {
        self.table.records_rejected_by_tombstone()
    }

    /// Returns how many records were rejected because the member responds at its known address, or because its generation is out
    /// of range.
    pub fn claims_rejected(&self) -> u64 {
        self.lifecycle.claims_rejected()
    }

    /// Returns whether a pending request is a join request.
    pub(crate) fn is_join_request(&self, id: StreamRequestId) -> bool {
        self.disseminator.requests.purpose(id) == Some(RequestPurpose::Join)
    }

    /// Returns whether this node still waits for the members that a seed knows. In a large cluster, the response to a join
    /// request has only a part of them, and a sync follows.
    pub(crate) fn is_receiving_members(&self, now: Instant) -> bool {
        let seeds = &self.lifecycle.seeds;
        seeds.is_first_response_pending()
            || seeds.is_join_pending(&self.table, self.detector.responsive(&self.table))
            || self.disseminator.anti_entropy.is_syncing(now)
    }
}

// Access for the tests of the whole protocol.
#[cfg(test)]
impl Membership {
    pub(super) fn table(&self) -> &MemberTable {
        &self.table
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        self.table.sweep(now);
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.disseminator.next_sequence()
    }

    pub(super) fn partitions_mut(&mut self) -> &mut PartitionDetector {
        &mut self.partitions
    }

    pub(super) fn was_excluded(&self) -> bool {
        self.lifecycle.was_excluded()
    }

    pub(super) fn outputs_capacity(&self) -> usize {
        self.outputs.capacity()
    }
}
