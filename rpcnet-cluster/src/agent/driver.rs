//! The task that runs a node: passes one input to the membership, handles its outputs, sets the timer, and waits.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rpcnet::Server;
use rpcnet::transport::{BoxFuture, Transport};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, Sleep};

use super::{
    ClusterMembership,
    clock::{self, now},
    counters::{AtomicCounters, increment},
    event_log::{LeaderLog, log_event, log_readiness},
    gossip_encryption::GossipEncryption,
    gossip_transport::GossipTransport,
    handle::{Command, Inner, ReconcileFn},
    readiness::announce_readiness,
    resolver::{BoundedResolver, ResolveResult, SystemResolver},
    seeds::Seeds,
    socket::DatagramSocket,
    state_file::StatePersister,
    streams::{self, StreamRequest},
    view_publisher::ViewPublisher,
};
use crate::{
    base::ClusterEvent,
    membership::{
        DecodeError, Membership, MembershipOutput, STREAM_SYNC_TIMEOUT, StreamFailure, StreamRequestId,
    },
    metrics::HealthyNodes,
};

/// The length of the command queue. If it is full, callers wait, and failure reports are dropped.
const COMMANDS_WAITING_MAX: usize = 256;
/// The maximum number of inputs that are handled before an expired timer fires.
///
/// After a stall, the node must read all waiting packets before it suspects a member for not responding, so this is more than
/// the socket's buffer holds. The limit is needed because a flood of packets must not stop the timers.
const INPUTS_BEFORE_TIMER_MAX: u32 = 4_096;
/// The pause after a failed receive, so that a persistent error does not cause a busy loop.
const RECEIVE_ERROR_PAUSE: Duration = Duration::from_millis(50);
/// The timeout while no timer is set.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The time for which a new node expects its first list of members:
/// the timeout of a join request. The first node of a cluster never
/// gets one, and its calls must not keep waiting.
const LOADING_TIMEOUT: Duration = STREAM_SYNC_TIMEOUT;

/// The sockets, transports and callbacks of a driver.
pub(super) struct DriverParts {
    pub(super) datagram_socket: Arc<dyn DatagramSocket>,
    pub(super) server: Server,
    pub(super) requests: mpsc::Receiver<StreamRequest>,
    pub(super) encryption: GossipEncryption,
    pub(super) gossip_transport: GossipTransport,
    /// The transport for calls to workers.
    pub(super) call_transport: Arc<dyn Transport>,
    pub(super) counters: Arc<AtomicCounters>,
    pub(super) reconcile: Option<ReconcileFn>,
}

type ReceiveFuture = BoxFuture<'static, std::io::Result<(Vec<u8>, SocketAddr)>>;

/// The state of a node's task.
pub(super) struct Driver {
    membership: Membership,
    commands: mpsc::Receiver<Command>,
    not_ready_reason: watch::Receiver<Option<String>>,
    datagram_socket: Arc<dyn DatagramSocket>,
    receive_future: ReceiveFuture,
    unreachable_future: BoxFuture<'static, SocketAddr>,
    requests: mpsc::Receiver<StreamRequest>,
    encryption: GossipEncryption,
    gossip_transport: GossipTransport,
    /// Outgoing requests, seed lookups, state file writes and reconciliations. They are cancelled when the driver ends.
    tasks: JoinSet<TaskResult>,
    timer: Pin<Box<Sleep>>,
    inputs_since_timer: u32,
    seeds: Seeds,
    resolver: BoundedResolver,
    state_persister: Option<StatePersister>,
    publisher: Arc<ViewPublisher>,
    counters: Arc<AtomicCounters>,
    reconcile: Option<ReconcileFn>,
    reconciliations_started: u64,
    joined: watch::Sender<bool>,
    is_loading: watch::Sender<bool>,
    started_at: Instant,
    healthy_nodes: HealthyNodes,
    leader_log: LeaderLog,
    /// Another node was found, and `joined` has not been updated yet.
    peer_found: bool,
    leave_waiters: Vec<oneshot::Sender<()>>,
    has_left: bool,
    server_task: AbortHandle,
}

/// The result of a background task.
enum TaskResult {
    StreamResponse(StreamRequestId, Result<Vec<u8>, StreamFailure>),
    SeedResolved(ResolveResult),
    StateWritten(std::io::Result<()>),
    /// The reconciliation with this number has ended.
    Reconciled(u64),
}

enum DriverInput {
    Command(Option<Command>),
    ReadinessChanged,
    Datagram(std::io::Result<(Vec<u8>, SocketAddr)>),
    PortUnreachable(SocketAddr),
    StreamRequest(StreamRequest),
    TaskFinished(TaskResult),
    Timer,
}

impl Driver {
    /// Starts the tasks of a node and returns its handle.
    pub(super) fn start(
        addr: SocketAddr,
        membership: Membership,
        parts: DriverParts,
        seeds: Seeds,
        state_persister: Option<StatePersister>,
    ) -> ClusterMembership {
        let id = membership.local_id();
        tracing::debug!(%id, %addr, seeds = ?seeds.addrs(), "node started");
        let (commands, command_receiver) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (joined, joined_receiver) = watch::channel(seeds.is_empty());
        let (is_loading, is_loading_receiver) = watch::channel(true);
        let (not_ready_reason, not_ready_reason_receiver) = watch::channel(None);
        let publisher = Arc::new(ViewPublisher::new());
        let counters = parts.counters;
        let server_task = tokio::spawn(parts.server.serve()).abort_handle();
        let mut driver = Self {
            membership,
            commands: command_receiver,
            not_ready_reason: not_ready_reason_receiver,
            receive_future: Arc::clone(&parts.datagram_socket).receive(),
            unreachable_future: Arc::clone(&parts.datagram_socket).next_unreachable(),
            datagram_socket: parts.datagram_socket,
            requests: parts.requests,
            encryption: parts.encryption,
            gossip_transport: parts.gossip_transport,
            tasks: JoinSet::new(),
            timer: Box::pin(tokio::time::sleep(IDLE_TIMEOUT)),
            inputs_since_timer: 0,
            seeds,
            resolver: BoundedResolver::new(Arc::new(SystemResolver)),
            state_persister,
            healthy_nodes: HealthyNodes::default(),
            leader_log: LeaderLog::default(),
            publisher: Arc::clone(&publisher),
            counters: Arc::clone(&counters),
            reconcile: parts.reconcile,
            reconciliations_started: 0,
            joined,
            is_loading,
            started_at: Instant::now(),
            peer_found: false,
            leave_waiters: Vec::new(),
            has_left: false,
            server_task,
        };
        // The view must contain this node before the caller gets the handle.
        driver.membership.join(now(), &driver.seeds.addrs());
        driver.seeds.mark_own(addr);
        driver.mark_joined_if_only_seed();
        driver.process_outputs();
        tokio::spawn(driver.run());
        ClusterMembership {
            inner: Arc::new(Inner {
                id,
                addr,
                commands,
                publisher,
                counters,
                joined: joined_receiver,
                is_loading: is_loading_receiver,
                not_ready_reason,
                call_transport: parts.call_transport,
            }),
        }
    }

    async fn run(mut self) {
        while !self.has_left {
            self.resolve_due_seeds();
            self.reset_timer();
            let input = self.next_input().await;
            self.inputs_since_timer += 1;
            match input {
                DriverInput::Command(None) => return,
                DriverInput::Command(Some(command)) => self.handle_command(command),
                DriverInput::ReadinessChanged => {
                    let reason = self.not_ready_reason.borrow_and_update().clone();
                    announce_readiness(&mut self.membership, reason.as_deref());
                }
                DriverInput::Datagram(result) => self.handle_datagram(result),
                DriverInput::PortUnreachable(addr) => self.handle_unreachable(addr),
                DriverInput::StreamRequest(request) => self.handle_request(request),
                DriverInput::TaskFinished(result) => self.handle_task_result(result),
                DriverInput::Timer => {
                    self.inputs_since_timer = 0;
                    self.membership.handle_timeout(now());
                }
            }
            self.process_outputs();
        }
    }

    /// Waits for the next input.
    ///
    /// The timer has the lowest priority, so that waiting packets are read before a member is suspected for not responding.
    async fn next_input(&mut self) -> DriverInput {
        if self.inputs_since_timer >= INPUTS_BEFORE_TIMER_MAX && self.timer.deadline() <= Instant::now() {
            return DriverInput::Timer;
        }
        tokio::select! {
            biased;
            command = self.commands.recv() => DriverInput::Command(command),
            Some(finished) = self.tasks.join_next() => match finished {
                Ok(result) => DriverInput::TaskFinished(result),
                // The task panicked. For a request, the state machine's own timeout handles the missing response.
                Err(_) => DriverInput::Timer,
            },
            result = self.receive_future.as_mut() => DriverInput::Datagram(result),
            addr = self.unreachable_future.as_mut() => DriverInput::PortUnreachable(addr),
            Ok(()) = self.not_ready_reason.changed() => DriverInput::ReadinessChanged,
            Some(request) = self.requests.recv() => DriverInput::StreamRequest(request),
            () = self.timer.as_mut() => DriverInput::Timer,
        }
    }

    fn reset_timer(&mut self) {
        let membership = self.membership.next_timeout().map(clock::to_timer);
        let next = [membership, self.seeds.next_timeout()].into_iter().flatten().min();
        let next = next.unwrap_or_else(|| Instant::now() + IDLE_TIMEOUT);
        if self.timer.deadline() != next {
            self.timer.as_mut().reset(next);
        }
    }

    fn handle_datagram(&mut self, result: std::io::Result<(Vec<u8>, SocketAddr)>) {
        match result {
            Ok((bytes, from)) => {
                self.receive_future = Arc::clone(&self.datagram_socket).receive();
                self.counters.record_received(&bytes);
                let handled = self.encryption.open_datagram(bytes).and_then(|bytes| {
                    self.membership.handle_datagram(now(), from, &bytes).map_err(DecodeError::from)
                });
                if let Err(error) = handled {
                    tracing::trace!(%from, %error, "datagram dropped");
                    self.counters.datagram_decode_errors.record(error);
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot receive datagrams");
                increment(&self.counters.datagram_io_errors);
                let socket = Arc::clone(&self.datagram_socket);
                self.receive_future = Box::pin(async move {
                    tokio::time::sleep(RECEIVE_ERROR_PAUSE).await;
                    socket.receive().await
                });
            }
        }
    }

    fn handle_unreachable(&mut self, addr: SocketAddr) {
        self.unreachable_future = Arc::clone(&self.datagram_socket).next_unreachable();
        tracing::debug!(%addr, "port unreachable");
        increment(&self.counters.ports_unreachable);
        self.membership.handle_port_unreachable(now(), addr);
    }

    fn handle_request(&mut self, request: StreamRequest) {
        let response = self.membership.handle_stream_request(now(), &request.bytes);
        if let Err(error) = &response {
            tracing::debug!(%error, "gossip request rejected");
            self.counters.stream_decode_errors.record((*error).into());
        }
        // Fails if the connection of the request is closed.
        let _ = request.response.send(response);
    }

    fn handle_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::StreamResponse(id, result) => {
                if let Err(error) = self.membership.handle_stream_response(now(), id, result) {
                    tracing::debug!(%error, "gossip response rejected");
                    self.counters.stream_decode_errors.record(error.into());
                }
            }
            TaskResult::SeedResolved(result) => {
                self.seeds.handle_resolved(result);
                self.membership.join(now(), &self.seeds.addrs());
                self.mark_joined_if_only_seed();
            }
            TaskResult::StateWritten(result) => {
                if let Some(persister) = &mut self.state_persister {
                    persister.handle_write_result(result);
                }
            }
            // An earlier reconciliation has not seen the data of the latest partition.
            TaskResult::Reconciled(number) if number < self.reconciliations_started => {}
            TaskResult::Reconciled(_) => {
                tracing::debug!("reconciliation finished");
                self.membership.mark_reconciled(now());
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        // Sending a response fails if the caller has dropped its future.
        match command {
            Command::SetTag { key, value, done } => {
                let _ = done.send(self.membership.set_tag(now(), &key, &value));
            }
            Command::RemoveTag { key, done } => {
                let _ = done.send(self.membership.remove_tag(now(), &key));
            }
            Command::Members { response } => {
                let _ = response.send(self.membership.members(now()).collect());
            }
            Command::Leader { key, value, response } => {
                let leader = self.membership.leader(now(), &key, value.as_deref());
                self.leader_log.record(key, value, leader.as_ref().map(|node| node.id));
                let _ = response.send(leader);
            }
            Command::CanReach { node, response } => {
                let _ = response.send(self.membership.can_reach(node));
            }
            Command::Resync => self.membership.resync(now()),
            Command::ReportFailure { node } => self.membership.report_failure(now(), node),
            Command::Leave { done } => {
                self.leave_waiters.push(done);
                self.membership.leave(now());
            }
        }
    }

    fn resolve_due_seeds(&mut self) {
        for name in self.seeds.take_due_names() {
            let resolver = self.resolver.clone();
            self.tasks.spawn(async move { TaskResult::SeedResolved(resolver.resolve(name).await) });
        }
    }

    fn persist_generation(&mut self) {
        let generation = self.membership.local_generation();
        if let Some((file, state)) =
            self.state_persister.as_mut().and_then(|persister| persister.take_due_write(generation))
        {
            self.tasks.spawn_blocking(move || TaskResult::StateWritten(file.write(state)));
        }
    }

    fn process_outputs(&mut self) {
        self.counters.update_from_membership(&self.membership);
        self.persist_generation();
        // The quorum is published before the events, so that it is held when a program receives `PartitionHealed`.
        self.publisher.set_quorum(self.membership.quorum(), self.membership.quorum_expires_at());
        while let Some(output) = self.membership.poll_output() {
            self.handle_output(output);
        }
        // `joined` is updated last, so that the view contains the other nodes when a waiting program continues.
        if std::mem::take(&mut self.peer_found) {
            self.joined.send_replace(true);
        }
        self.update_loading();
    }

    fn update_loading(&self) {
        if !*self.is_loading.borrow() {
            return;
        }

        let has_members = *self.joined.borrow() && !self.membership.is_receiving_members(now());
        if has_members || self.started_at.elapsed() >= LOADING_TIMEOUT {
            self.is_loading.send_replace(false);
        }
    }

    fn handle_output(&mut self, output: MembershipOutput) {
        match output {
            MembershipOutput::SendDatagram { to, bytes } => {
                let sent = self.encryption.seal_datagram(bytes).and_then(|bytes| {
                    self.datagram_socket.send(to, &bytes).map(|()| self.counters.record_sent(&bytes))
                });
                if let Err(error) = sent {
                    tracing::debug!(%to, %error, "cannot send datagram");
                    increment(&self.counters.datagram_io_errors);
                }
            }
            MembershipOutput::SendRequest { id, to, bytes, timeout } => {
                let is_join = self.membership.is_join_request(id);
                let request =
                    streams::send_request(self.gossip_transport.clone(), to, bytes, timeout, is_join);
                self.tasks.spawn(async move { TaskResult::StreamResponse(id, request.await) });
            }
            MembershipOutput::Event(event) => self.publish_event(event),
            MembershipOutput::Joined { seed } => {
                tracing::info!(seed = self.seeds.display_name(seed), "joined the cluster");
                self.peer_found = true;
            }
            MembershipOutput::SeedUnreachable { seed, failure, attempts, retry_in } => {
                self.log_seed_unreachable(seed, failure, attempts, retry_in);
                self.seeds.handle_unreachable(seed);
            }
            MembershipOutput::SeedIsSelf { seed } => {
                self.seeds.mark_own(seed);
                self.mark_joined_if_only_seed();
            }
            MembershipOutput::ReplacedByDuplicate { addr } => tracing::error!(
                id = %self.membership.local_id(),
                addr = %self.membership.local_node().addr,
                other_addr = %addr,
                "this node has stopped: the cluster has accepted another process with its id; give each node its own state \
                 file or `node_id`, and restart this one"
            ),
            MembershipOutput::Left => self.has_left = true,
        }
    }

    /// Marks the node as joined if all seeds are its own addresses: it is the first node of its cluster.
    fn mark_joined_if_only_seed(&mut self) {
        if self.seeds.are_all_own() {
            self.joined.send_replace(true);
        }
    }

    /// Logs a warning after 1, 2, 4, 8, … failed attempts, and other failures at debug level. Incompatible seeds have their own
    /// schedule, so that a new cause is logged at once.
    fn log_seed_unreachable(
        &self,
        seed_addr: SocketAddr,
        failure: StreamFailure,
        attempts: u32,
        retry_in: Duration,
    ) {
        let seed = self.seeds.display_name(seed_addr);
        if let (StreamFailure::IdInUse { addr, confirmed: true }, true) =
            (failure, attempts.is_power_of_two())
        {
            tracing::error!(
                id = %self.membership.local_id(),
                addr = %self.membership.local_node().addr,
                other_addr = %addr,
                seed,
                ?retry_in,
                "cannot join: another process uses the id of this node; give each node its own state file or `node_id`, or stop \
                 the other process"
            );
        } else if failure.is_rejection() && !matches!(failure, StreamFailure::IdInUse { .. }) {
            self.gossip_transport.rejection_log.record_seed(&seed, seed_addr, failure);
        } else if attempts.is_power_of_two() {
            tracing::warn!(seed, %failure, attempts, ?retry_in, "cannot reach seed; the node keeps running and retries");
        } else {
            tracing::debug!(seed, %failure, attempts, ?retry_in, "cannot reach seed");
        }
    }

    fn publish_event(&mut self, event: ClusterEvent) {
        log_event(&event);
        if let ClusterEvent::NodeJoined(node) | ClusterEvent::TagsChanged(node) = &event {
            log_readiness(self.publisher.node(node.id).as_ref(), node);
        }
        self.healthy_nodes.handle_event(&event);
        if let (ClusterEvent::ViewsMerged { rejoined, .. }, Some(reconcile)) = (&event, &self.reconcile) {
            tracing::debug!(rejoined = rejoined.len(), "reconciliation started");
            let reconciliation = reconcile(rejoined.clone());
            self.reconciliations_started += 1;
            let number = self.reconciliations_started;
            self.tasks.spawn(async move {
                // The reconciliation runs in a task of its own, because `Reconciled` must follow even if it panics. The set
                // cancels that task when the driver ends.
                let mut task = JoinSet::new();
                task.spawn(reconciliation);
                let _ = task.join_next().await;
                TaskResult::Reconciled(number)
            });
        }
        self.peer_found |=
            matches!(&event, ClusterEvent::NodeJoined(node) if node.id != self.membership.local_id());
        self.publisher.publish(event);
    }
}

impl Drop for Driver {
    /// Stops the server, closes all subscriptions, and completes pending `leave` calls, however the task ends.
    fn drop(&mut self) {
        self.server_task.abort();
        self.publisher.close();
        for done in self.leave_waiters.drain(..) {
            let _ = done.send(());
        }
    }
}
