//! The checks of a simulation: each second, and at the end.

use super::host::{Host, ProcessState};
use super::invariants::{FinalState, Violation};
use super::protocol_core::ProtocolCore;
use super::simulation::Simulation;
use super::time_series::SecondSample;

/// The largest number of nodes for which all views are compared with their events at the end. The comparison takes O(N²).
const CHECKED_VIEWS_MAX: usize = 1_000;

impl<C: ProtocolCore> Simulation<C> {
    /// Returns whether a process may write now, although it has had the time to detect a split.
    fn may_write(&self, node: u32) -> bool {
        let host = self.hosts[node as usize].as_ref().filter(|host| host.state == ProcessState::Running);
        host.is_some_and(|host| {
            self.now >= host.may_hold_quorum_until
                && host.core.may_write(self.epoch + self.now - host.clock_lag)
        })
    }

    /// Checks whether nodes on two sides of a split may write, and whether an excluded node may write before it has reconciled.
    fn check_writers(&mut self) {
        let writers: Vec<_> = (0..self.hosts.len() as u32).filter(|&node| self.may_write(node)).collect();
        if self.script.nodes_with_same_id.is_none()
            && self.partitions.count_majorities(self.now, || writers.iter().copied())
        {
            self.event_log.record(self.now, || format!("two majorities: {writers:?} hold the quorum"));
        }
        let processes = self.hosts.iter().flatten().filter(|host| host.has_process()).count();
        if let Some(node) = self.exclusions.check_writers(self.now, &writers, processes) {
            self.event_log.record(self.now, || format!("{node} may write, but has not reconciled"));
        }
    }

    /// Checks that exactly one of the processes with the same id is part of the cluster, which means that it sees node 0.
    pub(super) fn check_one_process_per_id(&mut self) {
        let Some(nodes) = self.script.nodes_with_same_id else { return };
        let hosts = nodes.iter().filter_map(|&node| self.hosts[node as usize].as_ref());
        let count = hosts.filter(|host| host.has_process() && host.core.is_visible(0)).count();
        if count != 1 {
            let description = format!("{count} of the nodes {nodes:?} are part of the cluster");
            self.invariants.record(Violation {
                at: self.now,
                invariant: "one process per id remains",
                description,
            });
        }
    }

    pub(super) fn finish_second(&mut self) {
        if self.script.has_unique_quorum() {
            self.check_writers();
        }
        let (mut sent_bytes_peak, mut sent_bytes) = (0, 0);
        for host in self.hosts.iter_mut().flatten() {
            let sent_by_host = host.sent_bytes - host.sent_bytes_before_second;
            host.sent_bytes_before_second = host.sent_bytes;
            sent_bytes_peak = sent_by_host.max(sent_bytes_peak);
            sent_bytes += sent_by_host;
        }
        let running_nodes = self.view_tracker.running_count();
        self.time_series.push(SecondSample {
            second: self.time_series.len() as u64 + 1,
            running_nodes,
            sent_bytes_per_node: sent_bytes as f64 / running_nodes.max(1) as f64,
            sent_bytes_peak,
            suspicions: self.measurements.suspicions,
            failures: self.measurements.failures,
            false_failures: self.measurements.false_failures,
            visible_pairs: self.view_tracker.visible_pair_count(),
        });
    }

    /// Returns whether the node is the only one of its cluster. All its seeds belong to the other cluster then, so it never
    /// learns that its view is complete.
    fn is_alone_in_cluster(&self, node: u32) -> bool {
        let cluster_size = (0..self.hosts.len() as u32).filter(|other| other % 2 == node % 2).count();
        self.script.two_clusters && cluster_size == 1
    }

    /// Checks the final state. `must_converge` states whether all views must be complete.
    pub(crate) fn finish(&mut self, must_converge: bool) {
        let incomplete_view = self.view_tracker.find_incomplete_view();
        let nodes = self.hosts.len() as u32;
        let checked_views = if self.hosts.len() <= CHECKED_VIEWS_MAX { nodes } else { 8 };
        let is_running = |host: &&Host<C>| host.state == ProcessState::Running;
        let event_mismatch = (0..checked_views).find_map(|observer| {
            let host = self.hosts[observer as usize].as_ref().filter(is_running)?;
            let mismatch = (0..nodes)
                .find(|&node| host.core.is_visible(node) != self.view_tracker.is_visible(observer, node));
            mismatch.map(|node| (observer, node))
        });
        let without_quorum = (0..nodes).find(|&node| {
            let host = self.hosts[node as usize].as_ref().filter(is_running);
            host.and_then(|host| host.last_quorum).is_some_and(|(holds_quorum, ..)| !holds_quorum)
                && !self.is_alone_in_cluster(node)
        });
        let mut partition_errors = self.partitions.errors();
        partition_errors.unreconciled_writes = self.exclusions.unreconciled_writes;
        self.invariants.check_final_state(
            self.now,
            &FinalState { must_converge, incomplete_view, event_mismatch, without_quorum, partition_errors },
        );
    }
}
