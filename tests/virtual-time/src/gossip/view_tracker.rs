//! The views of all nodes, derived from the view changes that the processes report.

use super::node_set::NodeSet;
use super::protocol_core::{ViewChange, ViewChangeKind};

/// The view of each node, with one bit per pair of nodes.
#[derive(Debug)]
pub(crate) struct ViewTracker {
    views: Vec<NodeSet>,
    /// The nodes with a running process, by cluster.
    running_nodes: [NodeSet; 2],
    cluster_by_node: Vec<u8>,
    /// The node whose view was incomplete in the last check. The next check starts with it.
    last_incomplete: usize,
}

impl ViewTracker {
    pub(crate) fn new(cluster_by_node: Vec<u8>) -> Self {
        let nodes = cluster_by_node.len();
        Self {
            views: vec![NodeSet::with_capacity(nodes); nodes],
            running_nodes: [NodeSet::with_capacity(nodes), NodeSet::with_capacity(nodes)],
            cluster_by_node,
            last_incomplete: 0,
        }
    }

    pub(crate) fn record_start(&mut self, node: u32) {
        let nodes = self.views.len();
        self.views[node as usize] = NodeSet::with_capacity(nodes);
        self.running_nodes[self.cluster(node)].insert(node);
    }

    pub(crate) fn record_end(&mut self, node: u32) {
        self.running_nodes[self.cluster(node)].remove(node);
    }

    pub(crate) fn record_change(&mut self, observer: u32, change: &ViewChange) {
        let view = &mut self.views[observer as usize];
        match change.kind {
            ViewChangeKind::Joined | ViewChangeKind::Recovered => {
                view.insert(change.node);
            }
            ViewChangeKind::Left | ViewChangeKind::Failed => {
                view.remove(change.node);
            }
            ViewChangeKind::Suspected | ViewChangeKind::MetadataChanged => {}
        }
    }

    pub(crate) fn is_visible(&self, observer: u32, node: u32) -> bool {
        self.views[observer as usize].contains(node)
    }

    pub(crate) fn running_count(&self) -> usize {
        self.running_nodes.iter().map(NodeSet::len).sum()
    }

    /// Returns the number of pairs of a running observer and a node that it sees.
    pub(crate) fn visible_pair_count(&self) -> u64 {
        let running = |&node: &usize| self.running_nodes[self.cluster(node as u32)].contains(node as u32);
        (0..self.views.len()).filter(running).map(|node| self.views[node].len() as u64).sum()
    }

    /// Returns whether each running node sees exactly the running nodes of its cluster.
    pub(crate) fn is_converged(&mut self) -> bool {
        self.find_incomplete_view().is_none()
    }

    /// Returns a running node whose view is wrong, and the first nodes about which it is wrong.
    pub(crate) fn find_incomplete_view(&mut self) -> Option<(u32, Vec<u32>)> {
        let nodes = self.views.len();
        for offset in 0..nodes {
            let observer = (self.last_incomplete + offset) % nodes;
            let running = &self.running_nodes[self.cluster(observer as u32)];
            if running.contains(observer as u32) && self.views[observer] != *running {
                self.last_incomplete = observer;
                return Some((observer as u32, self.views[observer].first_differences(running)));
            }
        }
        None
    }

    fn cluster(&self, node: u32) -> usize {
        usize::from(self.cluster_by_node[node as usize])
    }
}
