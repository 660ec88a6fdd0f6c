//! The task that runs a node: passes one input to the membership, handles its outputs, sets the timer, and waits.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rpcnet::{Server, workspace::watch};
use rpcnet::{transport::Transport, workspace::task};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, Sleep};

use super::{
    ClusterMembership,
    clock::{self, now},
    counters::SharedCounters,
    datagram_port::{DatagramPort, PortInput},
    event_log::{SeedFailure, log_event, log_readiness, log_replaced, log_seed_failure},
    gossip_encryption::GossipEncryption,
    gossip_transport::GossipTransport,
    handle::{Command, Inner},
    join_progress::JoinProgress,
    leader_query::{LeaderLog, LeaderQuery},
    quorum_problems::QuorumWatch,
    readiness::announce_readiness,
    reconciler::{ReconcileFn, Reconciler},
    resolver::{ResolveResult, SystemResolver, lookup},
    seeds::Seeds,
    socket::DatagramSocket,
    state_file::StatePersister,
    streams::{self, StreamRequest},
    view_publisher::ViewPublisher,
};
use crate::{
    base::{ClusterEvent, Interface, Node},
    membership::{Membership, MembershipOutput, StreamFailure, StreamRequestId},
    metrics::HealthyNodes,
};

/// The length of the command queue. If it is full, callers wait, and failure reports are dropped.
const COMMANDS_WAITING_MAX: usize = 256;
/// The maximum number of inputs that are handled before an expired timer fires.
///
/// After a stall, the node must read all waiting packets before it suspects a member for not responding, so this is more than
/// the socket's buffer holds. The limit is needed because a flood of packets must not stop the timers.
const INPUTS_BEFORE_TIMER_MAX: u32 = 4_096;
/// The timeout while no timer is set.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The sockets, transports and callbacks of a driver.
pub(super) struct DriverParts {
    pub(super) datagram_socket: Arc<dyn DatagramSocket>,
    pub(super) server: Server,
    pub(super) requests: mpsc::Receiver<StreamRequest>,
    pub(super) encryption: GossipEncryption,
    pub(super) gossip_transport: GossipTransport,
    /// The transport for calls to workers.
    pub(super) call_transport: Arc<dyn Transport>,
    pub(super) cluster_name: String,
    pub(super) has_gossip: bool,
    pub(super) counters: Arc<SharedCounters>,
    pub(super) reconcile: Option<ReconcileFn>,
}

/// The state of a node's task.
pub(super) struct Driver {
    membership: Membership,
    commands: mpsc::Receiver<Command>,
    not_ready_reason: watch::Receiver<Option<String>>,
    datagram_port: DatagramPort,
    requests: mpsc::Receiver<StreamRequest>,
    gossip_transport: GossipTransport,
    interface: Interface,
    /// Outgoing requests, seed lookups, state file writes and reconciliations. They are cancelled when the driver ends.
    tasks: JoinSet<TaskResult>,
    timer: Pin<Box<Sleep>>,
    inputs_since_timer: u32,
    seeds: Seeds,
    state_persister: Option<StatePersister>,
    publisher: Arc<ViewPublisher>,
    counters: Arc<SharedCounters>,
    reconciler: Reconciler,
    join_progress: JoinProgress,
    healthy_nodes: HealthyNodes,
    leader_log: LeaderLog,
    /// `None` without gossip: such a node never has a quorum.
    quorum_watch: Option<QuorumWatch>,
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
    Port(PortInput),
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
        let interface = Interface::of(addr);
        tracing::debug!(%id, %addr, seeds = ?seeds.addrs(), "node started");

        let (commands, command_receiver) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (not_ready_reason, not_ready_reason_receiver) = watch::channel(None);
        let publisher = Arc::new(ViewPublisher::new());
        let counters = parts.counters;
        let join_progress = JoinProgress::new(!seeds.is_empty());
        let quorum_watch = parts.has_gossip.then(|| QuorumWatch::new(membership.quorum_rule()));

        let node = ClusterMembership {
            inner: Arc::new(Inner {
                id,
                addr,
                commands,
                publisher: Arc::clone(&publisher),
                counters: Arc::clone(&counters),
                joined: join_progress.watch_joined(),
                is_loading: join_progress.watch_loading(),
                id_rejected_by: join_progress.watch_id_rejection(),
                not_ready_reason,
                call_transport: parts.call_transport,
                cluster_name: parts.cluster_name,
                has_gossip: parts.has_gossip,
                has_fixed_size: membership.quorum_rule().fixed_size().is_some(),
                missing_size_logged: std::sync::Once::new(),
                missing_gossip_logged: std::sync::Once::new(),
                clients: Default::default(),
            }),
        };

        let mut server = parts.server;
        node.serve_views_on_gossip_port(&mut server);
        let server_task = task::spawn(server.serve()).abort_handle();

        let mut driver = Self {
            membership,
            commands: command_receiver,
            not_ready_reason: not_ready_reason_receiver,
            datagram_port: DatagramPort::new(parts.datagram_socket, parts.encryption, Arc::clone(&counters)),
            requests: parts.requests,
            gossip_transport: parts.gossip_transport,
            interface,
            tasks: JoinSet::new(),
            timer: Box::pin(tokio::time::sleep(IDLE_TIMEOUT)),
            inputs_since_timer: 0,
            seeds: seeds.without_interface(interface),
            state_persister,
            healthy_nodes: HealthyNodes::default(),
            quorum_watch,
            leader_log: LeaderLog::default(),
            publisher,
            counters,
            reconciler: Reconciler::new(parts.reconcile),
            join_progress,
            leave_waiters: Vec::new(),
            has_left: false,
            server_task,
        };

        // The view must contain this node before the caller gets the handle.
        driver.seeds.mark_own(interface.remove_from(addr));
        driver.update_seeds();
        driver.process_outputs();
        task::spawn(driver.run());

        node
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
                DriverInput::Port(input) => self.handle_port_input(input),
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
            input = self.datagram_port.next_input() => DriverInput::Port(input),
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

    fn handle_port_input(&mut self, input: PortInput) {
        match input {
            PortInput::Datagram { from, bytes } => {
                let from = self.interface.remove_from(from);
                if let Err(error) = self.membership.handle_datagram(now(), from, &bytes) {
                    self.datagram_port.record_dropped(from, error.into());
                }
            }
            PortInput::Unreachable(addr) => self.membership.handle_port_unreachable(now(), addr),
            PortInput::Dropped => {}
        }
    }

    fn handle_request(&mut self, request: StreamRequest) {
        let response = self.membership.handle_stream_request(now(), &request.bytes);
        if let Err(error) = &response {
            tracing::debug!(%error, "gossip request rejected");
            self.counters.lock().stream_decode_errors.record((*error).into());
        }
        // Fails if the connection of the request is closed.
        let _ = request.response.send(response);
    }

    fn handle_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::StreamResponse(id, result) => {
                if let Err(error) = self.membership.handle_stream_response(now(), id, result) {
                    tracing::debug!(%error, "gossip response rejected");
                    self.counters.lock().stream_decode_errors.record(error.into());
                }
            }
            TaskResult::SeedResolved(result) => {
                self.seeds.handle_resolved(result);
                self.update_seeds();
            }
            TaskResult::StateWritten(result) => {
                if let Some(persister) = &mut self.state_persister {
                    persister.handle_write_result(result);
                }
            }
            TaskResult::Reconciled(number) => {
                if self.reconciler.is_latest(number) {
                    tracing::debug!("reconciliation finished");
                    self.membership.mark_reconciled(now());
                }
            }
        }
    }

    fn find_leader(&mut self, query: &LeaderQuery) -> Option<Node> {
        let leader = self.membership.leader_among(now(), |tags| query.matches(tags));

        let nodes = || self.membership.holds_quorum(now()).then(|| self.publisher.view());
        self.leader_log.record(query, leader.as_ref().map(|node| node.id), nodes);
        leader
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
            Command::Leader { query, response } => {
                let _ = response.send(self.find_leader(&query));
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

    fn update_seeds(&mut self) {
        self.membership.set_unresolved_seeds(self.seeds.has_unresolved());
        self.membership.join(now(), &self.seeds.addrs());
        self.mark_joined_if_only_seed();
    }

    fn resolve_due_seeds(&mut self) {
        for name in self.seeds.take_due_names() {
            let lookup = lookup(Arc::new(SystemResolver), name);
            self.tasks.spawn(async move { TaskResult::SeedResolved(lookup.await) });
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
        self.counters.lock().update_from_membership(&self.membership);
        self.persist_generation();
        self.publisher.renew_presence(
            now(),
            self.membership.quorum_expires_at(),
            self.membership.is_isolated(),
        );

        // The quorum is published before the events, so that it is held when a program receives `PartitionHealed`.
        self.publisher.set_quorum(self.membership.quorum(), self.membership.quorum_expires_at());
        if let Some(watch) = &mut self.quorum_watch {
            *self.publisher.quorum_problems.lock() = watch.update(now(), self.membership.quorum());
        }
        while let Some(output) = self.membership.poll_output() {
            self.handle_output(output);
        }

        // The progress is published last, so that the view contains the other nodes when a waiting program continues.
        self.join_progress.publish(|| self.membership.is_receiving_members(now()));
    }

    fn handle_output(&mut self, output: MembershipOutput) {
        match output {
            MembershipOutput::SendDatagram { to, bytes } => {
                self.datagram_port.send(self.interface.add_to(to), bytes);
            }
            MembershipOutput::SendRequest { id, to, bytes, timeout } => {
                let to = self.interface.add_to(to);
                let is_join = self.membership.is_join_request(id);
                let request =
                    streams::send_request(self.gossip_transport.clone(), to, bytes, timeout, is_join);
                self.tasks.spawn(async move { TaskResult::StreamResponse(id, request.await) });
            }
            MembershipOutput::Event(event) => self.publish_event(event),
            MembershipOutput::Joined { seed } => {
                tracing::info!(seed = self.seeds.display_name(seed), "joined the cluster");
                self.join_progress.handle_peer_found();
            }
            MembershipOutput::SeedUnreachable { seed, failure, attempts, retry_in } => {
                let name = self.seeds.display_name(seed);
                let has_peers = self.publisher.has_peers();
                let failed = SeedFailure { name: &name, addr: seed, failure, attempts, retry_in, has_peers };
                log_seed_failure(
                    &self.membership.local_node(),
                    &failed,
                    &self.gossip_transport.rejection_log,
                );

                self.join_progress.handle_seed_failure(seed, failure);
                self.seeds.handle_unreachable(seed);
            }
            MembershipOutput::SeedIsSelf { seed } => {
                self.seeds.mark_own(seed);
                self.mark_joined_if_only_seed();
            }
            MembershipOutput::ReplacedByDuplicate { addr } => {
                log_replaced(&self.membership.local_node(), addr);
            }
            MembershipOutput::Left => self.has_left = true,
        }
    }

    /// Marks the node as joined if all seeds are its own addresses: it is the first node of its cluster.
    fn mark_joined_if_only_seed(&mut self) {
        if self.seeds.are_all_own() {
            self.join_progress.handle_founded();
        }
    }

    fn publish_event(&mut self, event: ClusterEvent) {
        log_event(&event);
        if let ClusterEvent::NodeJoined(node) | ClusterEvent::TagsChanged(node) = &event {
            log_readiness(self.publisher.node(node.id).as_ref(), node);
        }
        self.healthy_nodes.handle_event(&event);

        match &event {
            ClusterEvent::ViewsMerged { rejoined, .. } => {
                if let Some(reconciliation) = self.reconciler.start(rejoined) {
                    self.tasks.spawn(async move { TaskResult::Reconciled(reconciliation.await) });
                }
            }
            ClusterEvent::NodeJoined(node) if node.id != self.membership.local_id() => {
                self.join_progress.handle_peer_found();
            }
            _ => {}
        }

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
