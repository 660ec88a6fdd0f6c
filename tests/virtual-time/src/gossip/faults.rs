//! Executes the actions of a script.

use std::time::Duration;

use super::host::{Host, ProcessState};
use super::partition_tracker::DETECTION_TIME_MAX;
use super::protocol_core::ProtocolCore;
use super::script::ScriptAction;
use super::simulation::Simulation;

/// The interval at which a condition is checked while the script waits for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The time after a fault in which reports about the node do not count as false: the longest suspicion timeout plus the time to
/// spread its result.
const FAULT_GRACE: Duration = Duration::from_secs(60);
/// The loss ratio from which a node counts as isolated. With 80 % loss in both directions, one in 25 round trips succeeds.
const ISOLATION_LOSS_MIN: f64 = 0.8;

impl<C: ProtocolCore> Simulation<C> {
    pub(crate) fn apply_action(&mut self, action: &ScriptAction) {
        match action {
            ScriptAction::Start(nodes) => self.for_each_node(nodes, Self::restart),
            ScriptAction::RestartAtNewAddress(nodes) => {
                self.for_each_node(nodes, Self::restart_at_new_address);
            }
            ScriptAction::StartAtAddressOf { node, predecessor } => {
                self.counts.restarts += 1;
                self.start_process(*node, self.addr_of(*predecessor));
            }
            ScriptAction::Crash(nodes) if nodes.len() > 1 => {
                self.partitions.excuse_reports();
                self.for_each_node(nodes, |simulation, node| {
                    simulation.stop_process(node, ProcessState::HostDown);
                });
            }
            ScriptAction::Crash(nodes) => self.for_each_node(nodes, |simulation, node| {
                simulation.stop_process(node, ProcessState::HostDown);
            }),
            ScriptAction::Exit(nodes) => self
                .for_each_node(nodes, |simulation, node| simulation.stop_process(node, ProcessState::Exited)),
            ScriptAction::Leave(nodes) => self.for_each_node(nodes, Self::leave),
            ScriptAction::AnnounceShutdown(nodes) => self.for_each_node(nodes, Self::announce_shutdown),
            ScriptAction::SwapAddresses(nodes) => self.swap_addresses(*nodes),
            ScriptAction::Stall(nodes) => self.for_each_node(nodes, Self::stall),
            ScriptAction::Suspend(nodes) => self.for_each_node(nodes, Self::suspend),
            ScriptAction::Resume(nodes) => self.for_each_node(nodes, Self::resume),
            ScriptAction::SetLoss(ratio) => self.network.loss_ratio = *ratio,
            ScriptAction::SetDuplicationAndDelay { duplicate_ratio, delay_ratio } => {
                (self.network.duplicate_ratio, self.network.delay_ratio) = (*duplicate_ratio, *delay_ratio);
            }
            ScriptAction::RejectBlockedPackets(rejects) => self.network.rejects_blocked = *rejects,
            ScriptAction::SetNodeLoss { nodes, ingress_loss, egress_loss } => {
                self.set_node_loss(nodes, *ingress_loss, *egress_loss);
            }
            ScriptAction::BlockLinks(links) => {
                self.counts.network_faults += links.len() as u64;
                links.iter().for_each(|&(from, to)| self.network.block_link(from, to));
            }
            ScriptAction::Split { sides, bridged } => {
                self.counts.network_faults += 1;
                self.network.split(sides, *bridged);
                if !bridged {
                    self.partitions.start_split(self.now, self.network.sides());
                }
            }
            ScriptAction::ExpectPartitionReports(nodes) => self.partitions.expect_reports_from(nodes.clone()),
            ScriptAction::AwaitPartitionHealed(limit) => {
                self.run_until(*limit, |simulation| simulation.partitions.is_healed());
            }
            ScriptAction::HealNetwork => {
                self.network.heal(self.now);
                self.partitions.end_split(self.now);
            }
            ScriptAction::ExcuseAllFaults => {
                self.excuse_all_until = Duration::MAX;
                self.partitions.excuse_reports();
            }
            ScriptAction::EndFaultExcuse(delay) => self.end_fault_excuse(*delay),
            ScriptAction::ExpectDetection { observers, subjects } => {
                let nodes = self.hosts.len();
                self.measurements.expect_detection(self.now, nodes, observers, subjects);
            }
            ScriptAction::AwaitDetection(limit) => {
                self.run_until(*limit, |simulation| simulation.measurements.is_detection_complete());
            }
            ScriptAction::AwaitConvergence(name, limit) => self.await_convergence(name, *limit),
            ScriptAction::StartMeasuring => self.measurements.open_window(self.now, self.sent_bytes),
            ScriptAction::StopMeasuring => {
                let running = self.view_tracker.running_count();
                self.measurements.close_window(self.now, self.sent_bytes, running);
            }
            ScriptAction::RequireOneProcessPerId => self.check_one_process_per_id(),
            ScriptAction::RequireConvergence | ScriptAction::NoAction => {}
        }
    }

    fn for_each_node(&mut self, nodes: &[u32], action: impl Fn(&mut Self, u32)) {
        nodes.iter().for_each(|&node| action(self, node));
    }

    fn restart(&mut self, node: u32) {
        let previous_addr = self.hosts[node as usize].as_ref().map(|host| host.addr);
        if previous_addr.is_some() {
            self.counts.restarts += 1;
        }
        self.start_process(node, previous_addr.unwrap_or(node));
    }

    fn restart_at_new_address(&mut self, node: u32) {
        self.counts.restarts += 1;
        if let Some(host) = &self.hosts[node as usize] {
            self.node_by_addr[host.addr as usize] = None;
        }
        self.node_by_addr.push(None);
        let addr = self.node_by_addr.len() as u32 - 1;
        self.start_process(node, addr);
    }

    fn stop_process(&mut self, node: u32, state: ProcessState) {
        let Some(host) = self.hosts[node as usize].as_mut().filter(|host| host.has_process()) else { return };
        host.state = state;
        host.pending_events.clear();
        host.faulty_until = Duration::MAX;
        self.view_tracker.record_end(node);
        self.partitions.forget_observer(node);
        self.exclusions.forget(node);
        match state {
            ProcessState::HostDown => self.counts.crashes += 1,
            _ => self.counts.exits += 1,
        }
    }

    fn leave(&mut self, node: u32) {
        if self.hosts[node as usize].as_ref().is_some_and(|host| host.state == ProcessState::Running) {
            self.counts.leaves += 1;
            self.mark_faulty_until(node, Duration::MAX);
            // From now on, other nodes need not see it.
            self.view_tracker.record_end(node);
            self.handle_input(node, |core, now| core.leave(now));
        }
    }

    fn announce_shutdown(&mut self, node: u32) {
        if self.hosts[node as usize].as_ref().is_some_and(|host| host.state == ProcessState::Running) {
            self.handle_input(node, |core, now| core.announce_shutdown(now));
        }
    }

    fn swap_addresses(&mut self, [one, other]: [u32; 2]) {
        self.counts.restarts += 2;
        let addrs = [one, other].map(|node| self.addr_of(node));
        self.start_process(one, addrs[1]);
        self.start_process(other, addrs[0]);
    }

    fn stall(&mut self, node: u32) {
        if let Some(host) =
            self.hosts[node as usize].as_mut().filter(|host| host.state == ProcessState::Running)
        {
            host.state = ProcessState::Stalled;
            host.faulty_until = Duration::MAX;
            self.counts.stalls += 1;
        }
    }

    fn suspend(&mut self, node: u32) {
        let is_running = |host: &&mut Host<C>| host.state == ProcessState::Running;
        if let Some(host) = self.hosts[node as usize].as_mut().filter(is_running) {
            host.state = ProcessState::Stalled;
            host.suspended_since = Some(self.now);
            host.faulty_until = Duration::MAX;
            self.counts.suspensions += 1;
        }
    }

    fn resume(&mut self, node: u32) {
        let Some(host) =
            self.hosts[node as usize].as_mut().filter(|host| host.state == ProcessState::Stalled)
        else {
            return;
        };
        host.state = ProcessState::Running;
        if let Some(since) = host.suspended_since.take() {
            host.clock_lag += self.now - since;
            host.may_hold_quorum_until = self.now + DETECTION_TIME_MAX;
        }
        host.faulty_until = self.now + FAULT_GRACE;
        for event in std::mem::take(&mut host.pending_events) {
            self.deliver(node, event);
        }
        self.handle_input(node, |core, now| core.handle_timeout(now));
    }

    fn set_node_loss(&mut self, nodes: &[u32], ingress: f64, egress: f64) {
        self.counts.network_faults += nodes.len() as u64;
        if ingress >= ISOLATION_LOSS_MIN {
            // An isolated node correctly reports a partition.
            self.partitions.excuse_reports();
        }
        let until = if ingress + egress > 0.0 { Duration::MAX } else { self.now + FAULT_GRACE };
        for &node in nodes {
            self.network.set_node_loss(node, ingress, egress);
            self.mark_faulty_until(node, until);
        }
    }

    fn mark_faulty_until(&mut self, node: u32, until: Duration) {
        if let Some(host) = &mut self.hosts[node as usize] {
            host.faulty_until = until;
        }
    }

    /// Ends the effect of all faults on the evaluation after `delay`: from then on, false reports count again.
    fn end_fault_excuse(&mut self, delay: Duration) {
        let until = self.now + delay;
        self.excuse_all_until = self.excuse_all_until.min(until);
        for host in self.hosts.iter_mut().flatten().filter(|host| host.state == ProcessState::Running) {
            host.faulty_until = host.faulty_until.min(until);
        }
    }

    fn await_convergence(&mut self, name: &'static str, limit: Duration) {
        let started_at = self.now;
        self.run_until(limit, |simulation| simulation.view_tracker.is_converged());
        let duration = self.view_tracker.is_converged().then(|| self.now - started_at);
        self.measurements.milestones.push((name, duration));
    }

    fn run_until(&mut self, limit: Duration, is_done: impl Fn(&mut Self) -> bool) {
        let until = self.now + limit;
        while self.now < until && !is_done(self) {
            self.run_to((self.now + CHECK_INTERVAL).min(until));
        }
    }
}
