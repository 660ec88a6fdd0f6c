//! The workers that failed recently, for the health dashboard. The list of nodes does not contain them.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::base::{ClusterEvent, Node, NodeId};

/// The time for which a failed worker is listed. A worker that was replaced under another id never returns.
pub(super) const RETENTION: Duration = Duration::from_secs(600);

/// The maximum number of listed workers. If more fail, the list contains the most recent ones.
const FAILED_WORKERS_MAX: usize = 256;

#[derive(Debug, Clone)]
pub(crate) struct FailedWorker {
    pub(super) node: Node,
    pub(super) failed_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct FailedWorkers {
    by_id: BTreeMap<NodeId, FailedWorker>,
}

impl FailedWorkers {
    /// Applies one event.
    pub(super) fn apply(&mut self, event: &ClusterEvent, now: Instant) {
        match event {
            ClusterEvent::NodeFailed(node) if node.rpc_addr.is_some() => {
                let known = self.by_id.get(&node.id);
                if known.is_none_or(|worker| worker.node.generation <= node.generation) {
                    self.by_id.insert(node.id, FailedWorker { node: node.clone(), failed_at: now });
                }
            }
            ClusterEvent::NodeJoined(node)
            | ClusterEvent::NodeRecovered(node)
            | ClusterEvent::TagsChanged(node)
            | ClusterEvent::NodeSuspected { node, .. }
            | ClusterEvent::NodeLeft(node) => self.forget(node),
            _ => {}
        }
        self.by_id.retain(|_, worker| worker.is_recent(now));
        while self.by_id.len() > FAILED_WORKERS_MAX {
            let oldest =
                self.by_id.values().min_by_key(|worker| worker.failed_at).map(|worker| worker.node.id);
            oldest.map(|id| self.by_id.remove(&id));
        }
    }

    pub(super) fn list(&self) -> Vec<FailedWorker> {
        self.by_id.values().cloned().collect()
    }

    /// Removes a worker that has returned or left, and a worker whose address another node now uses. Ignores events that are
    /// older than the failure.
    fn forget(&mut self, node: &Node) {
        self.by_id.retain(|id, worker| match *id == node.id {
            true => worker.node.generation > node.generation,
            false => worker.node.rpc_addr != node.rpc_addr,
        });
    }
}

impl FailedWorker {
    pub(crate) fn id(&self) -> NodeId {
        self.node.id
    }

    pub(crate) fn addr(&self) -> Option<SocketAddr> {
        self.node.rpc_addr
    }

    pub(super) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.failed_at) < RETENTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::testing::node;
    use ClusterEvent::{NodeFailed, NodeJoined, NodeLeft, NodeRecovered};

    fn failed_ids_after(events: &[(ClusterEvent, u64)]) -> Vec<u128> {
        let (start, mut failed_workers) = (Instant::now(), FailedWorkers::default());
        for (event, second) in events {
            failed_workers.apply(event, start + Duration::from_secs(*second));
        }
        failed_workers.list().iter().map(|worker| worker.node.id.as_uuid().as_u128()).collect()
    }

    #[test]
    fn a_failed_worker_is_listed_until_it_returns_or_leaves_or_is_replaced() {
        let failed = (NodeFailed(node(1, 3)), 0);
        assert_eq!(failed_ids_after(std::slice::from_ref(&failed)), [1]);
        for back in [NodeRecovered(node(1, 3)), NodeJoined(node(1, 4)), NodeLeft(node(1, 3))] {
            assert_eq!(failed_ids_after(&[failed.clone(), (back.clone(), 1)]), [0_u128; 0], "{back:?}");
        }
        assert_eq!(
            failed_ids_after(&[failed.clone(), (NodeJoined(node(1, 2)), 1)]),
            [1],
            "an event of an older process"
        );
        let mut successor = node(2, 1);
        successor.rpc_addr = node(1, 3).rpc_addr;
        assert_eq!(
            failed_ids_after(&[failed, (NodeJoined(successor), 1)]),
            [0_u128; 0],
            "another node has the address"
        );
    }

    #[test]
    fn nodes_without_a_service_are_not_listed() {
        let mut without_service = node(1, 1);
        without_service.rpc_addr = None;
        assert_eq!(failed_ids_after(&[(NodeFailed(without_service), 0)]), [0_u128; 0]);
    }

    #[test]
    fn the_oldest_failures_are_removed() {
        assert_eq!(
            failed_ids_after(&[(NodeFailed(node(1, 1)), 0), (NodeFailed(node(2, 1)), RETENTION.as_secs())]),
            [2]
        );
        let mut failed_workers = FailedWorkers::default();
        let start = Instant::now();
        for number in 0..=FAILED_WORKERS_MAX {
            let mut failed_node = node(1, 1);
            failed_node.id = NodeId::new(uuid::Uuid::from_u128(number as u128));
            failed_workers.apply(&NodeFailed(failed_node), start + Duration::from_millis(number as u64));
        }
        let first = failed_workers.list().first().map(|worker| worker.node.id.as_uuid().as_u128());
        assert_eq!((failed_workers.list().len(), first), (FAILED_WORKERS_MAX, Some(1)));
    }
}
