//! The recent events of the cluster, and the current network partition.

use std::{collections::VecDeque, time::SystemTime};

use rpcnet_cluster::{ClusterEvent, Node, NodeId, membership::DRAINING_TAG};

/// The number of events that the page shows. The log of the process has all of them.
const EVENTS_MAX: usize = 50;

#[derive(Debug, Default)]
pub(crate) struct EventLog {
    /// The newest event is first.
    pub(crate) events: VecDeque<LoggedEvent>,
    /// The minority and the majority.
    pub(crate) partition: Option<[Vec<NodeId>; 2]>,
    /// Whether this node has left the cluster.
    pub(crate) has_left: bool,
}

#[derive(Debug)]
pub(crate) struct LoggedEvent {
    pub(crate) time: SystemTime,
    /// The class that selects the colour on the page.
    pub(crate) level: &'static str,
    pub(crate) text: String,
}

impl EventLog {
    pub(crate) fn record(&mut self, event: ClusterEvent) {
        let about = |node: &Node, what| format!("{} {what}", display_name(&node.label, node.id));
        let (level, text) = match event {
            ClusterEvent::NodeJoined(node) => ("good", about(&node, "joined")),
            ClusterEvent::NodeRecovered(node) => ("good", about(&node, "recovered")),
            ClusterEvent::NodeLeft(node) => ("neutral", about(&node, "left")),
            ClusterEvent::NodeSuspected { node, .. } => ("warning", about(&node, "is suspect")),
            ClusterEvent::NodeFailed(node) => ("bad", about(&node, "failed")),
            ClusterEvent::TagsChanged(node)
                if node.tag(DRAINING_TAG).is_some_and(|why| why != "starting") =>
            {
                ("neutral", about(&node, "is draining"))
            }
            ClusterEvent::TagsChanged(node) if node.degraded => ("warning", about(&node, "is degraded")),
            ClusterEvent::PartitionDetected { minority, majority }
            | ClusterEvent::PartitionChanged { minority, majority } => {
                let text = format!(
                    "network partition with sides of {} and {} nodes",
                    minority.len(),
                    majority.len()
                );
                self.partition = Some([minority, majority]);
                ("bad", text)
            }
            ClusterEvent::ViewsMerged { .. } => {
                ("neutral", "the sides of the partition have reconnected".to_owned())
            }
            ClusterEvent::PartitionHealed { duration, .. } => {
                self.partition = None;
                ("good", format!("network partition healed after {} s", duration.as_secs()))
            }
            ClusterEvent::MassFailure { nodes } => {
                ("bad", format!("a large part of the cluster crashed (nodes: {})", nodes.len()))
            }
            ClusterEvent::Lagged { dropped } => {
                // The end of the partition can be among the dropped events.
                self.partition = None;
                ("warning", format!("{dropped} events were dropped"))
            }
            _ => return,
        };
        self.events.truncate(EVENTS_MAX - 1);
        self.events.push_front(LoggedEvent { time: SystemTime::now(), level, text });
    }
}

/// Returns the label of a node, or the start of its id if it has none.
pub(crate) fn display_name(label: &str, id: NodeId) -> String {
    if label.is_empty() { id.to_string().chars().take(8).collect() } else { label.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_a_partition_until_it_heals_and_only_the_newest_events() {
        let (mut log, id) = (EventLog::default(), NodeId::new(uuid::Uuid::nil()));
        log.record(ClusterEvent::PartitionDetected { minority: vec![id], majority: Vec::new() });
        (0..100).for_each(|_| log.record(ClusterEvent::MassFailure { nodes: Vec::new() }));
        assert_eq!((log.events.len(), &log.partition), (EVENTS_MAX, &Some([vec![id], Vec::new()])));
        let (rejoined, missing, duration) = Default::default();
        log.record(ClusterEvent::PartitionHealed { rejoined, missing, duration });
        assert_eq!((log.events[0].level, log.partition), ("good", None));
    }
}
