//! The main loop of the simulator: hosts, network and virtual time.

use std::time::{Duration, Instant};

use fastrand::Rng;

use super::event_counts::EventCounts;
use super::event_log::EventLog;
use super::event_queue::{EventQueue, HostEvent, ScheduledEvent};
use super::exclusions::ExclusionTracker;
use super::host::{Host, PENDING_EVENTS_MAX, ProcessState};
use super::invariants::{InvariantChecker, KnownFault, Observation, ProcessActivity};
use super::measurements::Measurements;
use super::network::{Delivery, FIRST_RETRANSMISSION, Network};
use super::partition_tracker::{PartitionReport, PartitionTracker};
use super::protocol_core::{
    Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, ViewChange, ViewChangeKind,
};
use super::script::Script;
use super::time_series::SecondSample;
use super::trace_hash::TraceHash;
use super::view_tracker::ViewTracker;

/// The bytes of packet headers and connection setup that are added to each request and response on a stream.
const STREAM_OVERHEAD_BYTES: usize = 200;
/// The Unix time in milliseconds at the start of a simulation.
const START_MILLIS: u64 = 1_700_000_000_000;

/// The complete state of one run.
pub struct Simulation<C: ProtocolCore> {
    shared: C::Shared,
    /// The instant that corresponds to virtual time zero.
    pub(crate) epoch: Instant,
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    event_queue: EventQueue,
    pub(crate) hosts: Vec<Option<Host<C>>>,
    /// The node that uses each address.
    pub(crate) node_by_addr: Vec<Option<u32>>,
    pub(crate) network: Network,
    pub(crate) view_tracker: ViewTracker,
    pub(crate) measurements: Measurements,
    pub(crate) partitions: PartitionTracker,
    pub(crate) exclusions: ExclusionTracker,
    pub(crate) invariants: InvariantChecker,
    pub(crate) counts: EventCounts,
    pub(crate) trace_hash: TraceHash,
    pub(crate) event_log: EventLog,
    pub(crate) time_series: Vec<SecondSample>,
    pub(crate) queued_events_peak: usize,
    pub(crate) sent_bytes: u64,
    /// The time until which all nodes count as faulty.
    pub(crate) excuse_all_until: Duration,
    pub(crate) script: Script,
}

impl<C: ProtocolCore> Simulation<C> {
    /// Creates a simulation in which no process runs yet.
    pub fn new(script: Script, seed: u64) -> Self {
        let nodes = script.node_count;
        let cluster_by_node = (0..nodes).map(|node| u8::from(script.two_clusters && node % 2 == 1)).collect();
        Self {
            shared: C::Shared::default(),
            epoch: Instant::now(),
            now: Duration::ZERO,
            rng: Rng::with_seed(seed),
            event_queue: EventQueue::default(),
            hosts: (0..nodes).map(|_| None).collect(),
            node_by_addr: vec![None; nodes],
            network: Network::new(nodes),
            view_tracker: ViewTracker::new(cluster_by_node),
            measurements: Measurements::default(),
            partitions: PartitionTracker::default(),
            exclusions: ExclusionTracker::default(),
            invariants: InvariantChecker::default(),
            counts: EventCounts::default(),
            trace_hash: TraceHash::default(),
            event_log: EventLog::default(),
            time_series: Vec::new(),
            queued_events_peak: 0,
            sent_bytes: 0,
            excuse_all_until: Duration::ZERO,
            script,
        }
    }

    /// Starts the process of a node at an address. Replaces the previous process of the node.
    pub(crate) fn start_process(&mut self, node: u32, addr: u32) {
        let start_number = self.hosts[node as usize].as_ref().map_or(1, |host| host.start_number + 1);
        let is_second = self.script.two_clusters && node % 2 == 1;
        let cluster = u32::from(is_second && self.script.second_seeds.is_none());
        let seed = self.rng.u64(..);
        let node_count = self.script.node_count;
        let started_at_millis = self.next_start_time(node);
        let core = C::new(
            &ProcessConfig {
                node: self.script.id_of(node),
                start_number,
                addr,
                node_count,
                seed,
                started_at_millis,
                cluster,
                fixed_size: self.script.fixed_size,
            },
            &self.shared,
        );
        let mut host = Host::new(core, addr, start_number);
        if let Some(previous) = &self.hosts[node as usize] {
            (host.sent_bytes, host.sent_bytes_before_second) =
                (previous.sent_bytes, previous.sent_bytes_before_second);
        }
        // Nodes that do not know the new process yet may still report its predecessor as failed.
        host.faulty_until =
            if start_number > 1 { self.now + Duration::from_secs(60) } else { Duration::ZERO };
        self.hosts[node as usize] = Some(host);
        self.node_by_addr[addr as usize] = Some(node);
        self.view_tracker.record_start(node);
        self.partitions.forget_observer(node);
        self.exclusions.forget(node);
        let seeds = self.script.second_seeds.as_ref().filter(|_| is_second).unwrap_or(&self.script.seeds);
        let seeds: Vec<_> = seeds.iter().copied().filter(|&seed| seed != addr).collect();
        self.handle_input(node, |core, now| core.join(now, &seeds));
    }

    /// Returns the start time of a new process by the node's wall clock. A process saves its start time, so that the next one
    /// can choose a later one.
    fn next_start_time(&self, node: u32) -> u64 {
        let clock_offset = self.script.clock_offsets.get(node as usize).copied().unwrap_or_default();
        let by_clock = START_MILLIS + clock_offset + self.now.as_millis() as u64;
        let previous = self.hosts[node as usize].as_ref().map_or(0, |host| host.core.version().generation);
        by_clock.max(previous + 1)
    }

    /// Passes one input to a process and executes the resulting actions.
    pub(crate) fn handle_input<T>(
        &mut self,
        node: u32,
        input: impl FnOnce(&mut C, Instant) -> T,
    ) -> Option<T> {
        let host = self.hosts[node as usize].as_mut()?;
        let result = input(&mut host.core, self.epoch + self.now - host.clock_lag);
        let mut datagrams = 0;
        while let Some(action) = self.hosts[node as usize].as_mut().and_then(|host| host.core.poll_action()) {
            datagrams += usize::from(matches!(action, Action::Send { .. }));
            self.handle_action(node, action);
        }
        self.invariants.check_activity(self.now, ProcessActivity::InputHandled { datagrams });
        self.update_quorum(node);
        self.schedule_timer(node);
        Some(result)
    }

    fn update_quorum(&mut self, node: u32) {
        let Some(host) = &mut self.hosts[node as usize] else { return };
        let quorum = host.core.quorum();
        if quorum != host.last_quorum {
            host.last_quorum = quorum;
            let (holds_quorum, visible, total) = quorum.unwrap_or_default();
            host.has_held_quorum |= holds_quorum;
            let verb = if holds_quorum { "holds" } else { "lacks" };
            self.event_log
                .record(self.now, || format!("{node} {verb} the quorum: it sees {visible} of {total} nodes"));
        }
    }

    fn schedule_timer(&mut self, node: u32) {
        let (epoch, now) = (self.epoch, self.now);
        let Some(host) = &mut self.hosts[node as usize] else { return };
        let Some(at) = host.core.next_timeout() else { return };
        let at = (at.saturating_duration_since(epoch) + host.clock_lag).max(now);
        if host.next_timer.is_none_or(|scheduled| at < scheduled) {
            host.next_timer = Some(at);
            let start_number = host.start_number;
            self.event_queue.push(at, (node, start_number), HostEvent::Timer);
        }
    }

    fn handle_action(&mut self, node: u32, action: Action) {
        match action {
            Action::Send { to, bytes } => self.send_datagram(node, to, bytes),
            Action::StreamRequest { id, to, bytes, timeout } => {
                self.send_stream_request(node, id, to, bytes, timeout);
            }
            Action::ViewChanged(change) => self.record_view_change(node, change),
            Action::PartitionReported(report) => self.record_partition_report(node, &report),
            Action::LeaveCompleted => {
                if let Some(host) = &mut self.hosts[node as usize] {
                    host.state = ProcessState::Exited;
                }
                self.view_tracker.record_end(node);
            }
        }
    }

    fn count_sent_bytes(&mut self, node: u32, bytes: usize) {
        self.sent_bytes += bytes as u64;
        if let Some(host) = &mut self.hosts[node as usize] {
            host.sent_bytes += bytes as u64;
        }
    }

    fn process_at(&self, addr: u32) -> Option<(u32, u32, ProcessState)> {
        let node = *self.node_by_addr.get(addr as usize)?.as_ref()?;
        self.hosts[node as usize].as_ref().map(|host| (node, host.start_number, host.state))
    }

    pub(crate) fn addr_of(&self, node: u32) -> u32 {
        self.hosts[node as usize].as_ref().map_or(node, |host| host.addr)
    }

    fn start_number_of(&self, node: u32) -> u32 {
        self.hosts[node as usize].as_ref().map_or(0, |host| host.start_number)
    }

    fn send_datagram(&mut self, node: u32, to: u32, bytes: Vec<u8>) {
        self.counts.datagrams += 1;
        self.count_sent_bytes(node, bytes.len() + C::DATAGRAM_OVERHEAD);
        self.invariants.check_activity(
            self.now,
            ProcessActivity::DatagramSent { bytes: bytes.len(), bytes_max: C::DATAGRAM_MAX },
        );
        let Some((target, start_number, _)) = self.process_at(to) else { return };
        let from = self.addr_of(node);
        match self.network.draw_delivery(&mut self.rng, node, target) {
            Delivery::Lost => {
                self.counts.datagrams_lost += 1;
                if self.network.is_rejected(node, target) {
                    self.counts.packets_rejected += 1;
                    let sender = (node, self.start_number_of(node));
                    self.event_queue.push(
                        self.now + Duration::from_millis(1),
                        sender,
                        HostEvent::Unreachable { addr: to },
                    );
                }
            }
            Delivery::Delivered { delay, duplicate_delay, is_delayed } => {
                self.counts.datagrams_delayed += u64::from(is_delayed);
                let at = self.now + delay;
                if let Some(duplicate_delay) = duplicate_delay {
                    self.counts.datagrams_duplicated += 1;
                    let duplicate = HostEvent::Datagram { from, bytes: bytes.clone() };
                    self.event_queue.push(at + duplicate_delay, (target, start_number), duplicate);
                }
                self.event_queue.push(at, (target, start_number), HostEvent::Datagram { from, bytes });
            }
        }
    }

    fn send_stream_request(&mut self, node: u32, id: u64, to: u32, bytes: Vec<u8>, timeout: Duration) {
        self.counts.streams += 1;
        self.count_sent_bytes(node, bytes.len() + STREAM_OVERHEAD_BYTES);
        self.invariants.check_activity(self.now, ProcessActivity::StreamMessageSent { bytes: bytes.len() });
        let sender = (node, self.start_number_of(node));
        let timed_out = HostEvent::Reply { id, result: Err(RequestFailure::TimedOut) };
        self.event_queue.push(self.now + timeout, sender, timed_out);
        let Some((target, start_number, state)) = self.process_at(to) else {
            return self.refuse_connection(sender, id, Duration::from_millis(1));
        };
        let duration = self
            .network
            .stream_duration(&mut self.rng, node, target, 2)
            .filter(|_| state != ProcessState::HostDown);
        match duration {
            None if self.network.is_rejected(node, target) => {
                self.counts.packets_rejected += 1;
                self.refuse_connection(sender, id, Duration::from_millis(1));
            }
            None => self.counts.streams_failed += 1,
            Some(duration) if state == ProcessState::Exited => {
                self.refuse_connection(sender, id, duration / 2);
            }
            Some(duration) => {
                let needs_retransmission = duration >= FIRST_RETRANSMISSION;
                let request = HostEvent::Request {
                    from: node,
                    from_start_number: sender.1,
                    id,
                    bytes,
                    needs_retransmission,
                };
                self.event_queue.push(self.now + duration, (target, start_number), request);
            }
        }
    }

    fn refuse_connection(&mut self, sender: (u32, u32), id: u64, delay: Duration) {
        self.counts.streams_failed += 1;
        let refused = HostEvent::Reply { id, result: Err(RequestFailure::Refused) };
        self.event_queue.push(self.now + delay, sender, refused);
    }

    fn record_view_change(&mut self, observer: u32, change: ViewChange) {
        let MemberVersion { generation, incarnation } = change.version;
        self.event_log.record(self.now, || {
            format!("{observer} sees {:?} {} {generation}.{incarnation}", change.kind, change.node)
        });
        let words = [change.kind as u64, u64::from(change.node), change.version.generation];
        self.trace_hash.update(self.now, observer, words);
        self.trace_hash.update(self.now, observer, [change.version.incarnation, 0, 0]);
        let mut subjects =
            self.script.nodes_with_id(change.node).filter_map(|node| self.hosts[node as usize].as_ref());
        let Some(subject_version) = subjects.clone().map(|host| host.core.version()).max() else { return };
        let is_subject_running =
            subjects.any(|host| host.has_process() && host.core.version().generation == generation);
        let observation = Observation {
            observer,
            observer_start_number: self.start_number_of(observer),
            change,
            subject_version,
            is_subject_running,
            known_fault: self.known_fault(observer, change.node),
        };
        self.record_exclusion(&observation);
        self.view_tracker.record_change(observer, &change);
        self.measurements.record(self.now, &observation);
        self.invariants.check_observation(self.now, &observation);
    }

    fn record_exclusion(&mut self, observation: &Observation) {
        let Observation { observer, change, is_subject_running, .. } = *observation;
        let has_held_quorum =
            self.hosts[change.node as usize].as_ref().is_some_and(|host| host.has_held_quorum);
        match change.kind {
            ViewChangeKind::Failed if is_subject_running && has_held_quorum => {
                self.exclusions.record_failure(observer, change.node);
            }
            ViewChangeKind::Joined | ViewChangeKind::Recovered => {
                self.exclusions.record_return(observer, change.node);
            }
            _ => {}
        }
    }

    fn record_partition_report(&mut self, observer: u32, report: &PartitionReport) {
        let words = match report {
            PartitionReport::Split { minority, majority, .. } => {
                [20, minority.len() as u64, majority.len() as u64]
            }
            PartitionReport::Healed => [21, 0, 0],
            PartitionReport::MassFailure => [22, 0, 0],
        };
        self.event_log.record(self.now, || format!("{observer} reports {report:?}"));
        if *report == PartitionReport::Healed {
            self.exclusions.record_reconciled(observer);
        }
        self.trace_hash.update(self.now, observer, words);
        self.partitions.record_report(self.now, observer, report);
    }

    fn known_fault(&self, observer: u32, subject: u32) -> Option<KnownFault> {
        let is_faulty =
            |node: u32| self.hosts[node as usize].as_ref().is_none_or(|host| self.now < host.faulty_until);
        if self.now < self.excuse_all_until || is_faulty(subject) {
            Some(KnownFault::SubjectFaulty)
        } else if is_faulty(observer) {
            Some(KnownFault::ObserverFaulty)
        } else {
            self.network.is_partitioned(self.now, observer, subject).then_some(KnownFault::Partitioned)
        }
    }

    /// Runs until this virtual time.
    pub(crate) fn run_to(&mut self, until: Duration) {
        while self.now < until {
            let second = Duration::from_secs(self.time_series.len() as u64 + 1);
            let slice = until.min(second);
            while let Some(next) = self.event_queue.pop(slice) {
                self.now = self.now.max(next.at);
                self.dispatch_event(next);
            }
            self.now = slice;
            if slice == second {
                self.finish_second();
            }
        }
    }

    fn dispatch_event(&mut self, next: ScheduledEvent) {
        self.counts.events += 1;
        if self.counts.events.is_multiple_of(1_024) {
            self.queued_events_peak = self.queued_events_peak.max(self.event_queue.len());
        }
        if let HostEvent::Request { from, needs_retransmission: true, .. } = next.event
            && self.hosts[from as usize].as_ref().is_some_and(|host| host.state == ProcessState::HostDown)
        {
            return;
        }

        let Some(host) =
            self.hosts[next.node as usize].as_mut().filter(|host| host.start_number == next.start_number)
        else {
            return;
        };
        match (host.state, next.event) {
            (ProcessState::Running, HostEvent::Timer) if host.next_timer == Some(next.at) => {
                host.next_timer = None;
                let (last_run, repetitions) = host.timer_runs;
                host.timer_runs =
                    if last_run == self.now { (last_run, repetitions + 1) } else { (self.now, 0) };
                let repetitions = host.timer_runs.1;
                self.trace_hash.update(self.now, next.node, [0; 3]);
                self.handle_input(next.node, |core, now| core.handle_timeout(now));
                self.invariants.check_activity(self.now, ProcessActivity::TimerRan { repetitions });
            }
            (ProcessState::Stalled, HostEvent::Timer) => host.next_timer = None,
            (ProcessState::Exited, HostEvent::Datagram { from, .. }) => {
                self.send_unreachable(next.node, from);
            }
            (_, HostEvent::Timer) | (ProcessState::Exited | ProcessState::HostDown, _) => {}
            (ProcessState::Running, event) => self.deliver(next.node, event),
            (ProcessState::Stalled, _) if host.suspended_since.is_some() => self.counts.datagrams_lost += 1,
            (ProcessState::Stalled, event) if host.pending_events.len() < PENDING_EVENTS_MAX => {
                host.pending_events.push(event);
            }
            (ProcessState::Stalled, _) => self.counts.datagrams_lost += 1,
        }
    }

    /// Sends "port unreachable" for a datagram to a process that has ended. The message can be lost.
    fn send_unreachable(&mut self, node: u32, to: u32) {
        let Some((target, start_number, _)) = self.process_at(to) else { return };
        if let Delivery::Delivered { delay, .. } = self.network.draw_delivery(&mut self.rng, node, target) {
            let event = HostEvent::Unreachable { addr: self.addr_of(node) };
            self.event_queue.push(self.now + delay, (target, start_number), event);
        }
    }

    pub(crate) fn deliver(&mut self, node: u32, event: HostEvent) {
        self.trace_hash.update(self.now, node, [event.digest(), 0, 0]);
        match event {
            HostEvent::Timer => {}
            HostEvent::Datagram { from, bytes } => {
                let accepted = self.handle_input(node, |core, now| core.handle_datagram(now, from, &bytes));
                self.counts.datagrams_rejected += u64::from(accepted == Some(false));
            }
            HostEvent::Unreachable { addr } => {
                self.handle_input(node, |core, now| core.handle_unreachable(now, addr));
            }
            HostEvent::Request { from, from_start_number, id, bytes, .. } => {
                let response =
                    self.handle_input(node, |core, now| core.handle_stream_request(now, &bytes)).flatten();
                let size = response.as_ref().map_or(0, Vec::len);
                self.count_sent_bytes(node, size + STREAM_OVERHEAD_BYTES);
                self.invariants.check_activity(self.now, ProcessActivity::StreamMessageSent { bytes: size });
                if self.network.is_reachable(node, from) && self.network.is_reachable(from, node) {
                    let at = self.now + Network::latency(&mut self.rng);
                    let result = response.ok_or(RequestFailure::Unreachable);
                    self.event_queue.push(at, (from, from_start_number), HostEvent::Reply { id, result });
                }
            }
            HostEvent::Reply { id, result } => {
                self.handle_input(node, |core, now| core.handle_stream_reply(now, id, result));
            }
        }
    }
}
