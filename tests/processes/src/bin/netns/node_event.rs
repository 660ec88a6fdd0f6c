//! The events that the node processes print, and the views that follow from them.

use std::collections::BTreeMap;
use std::time::Instant;

/// An event of a node process.
#[derive(Clone, Debug)]
pub(crate) struct NodeEvent {
    pub(crate) received_at: Instant,
    /// The node that reports the event.
    pub(crate) observer: usize,
    /// Identifies the process of the node.
    pub(crate) start_number: u32,
    pub(crate) kind: NodeEventKind,
    /// The id of the node that the event is about, or the error of the ledger.
    pub(crate) subject: String,
    pub(crate) addr: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeEventKind {
    Identified,
    Joined,
    Left,
    Suspected,
    Failed,
    Recovered,
    PartitionDetected,
    PartitionHealed,
    MassFailure,
    /// The `reconcile` function has run.
    Reconciled,
    LeaderChanged,
    /// The subject is the wall clock of the process, in seconds since 1970.
    Clock,
    LedgerWritable,
    /// The ledger rejects writes.
    LedgerReadOnly,
    /// The ledger rejects reads.
    LedgerUnreadable,
}

impl NodeEvent {
    /// Parses a line of a node. Returns `None` if it is not an event.
    pub(crate) fn parse(line: &str, observer: usize, start_number: u32) -> Option<Self> {
        let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
        let kind = match name {
            "id" => NodeEventKind::Identified,
            "joined" => NodeEventKind::Joined,
            "left" => NodeEventKind::Left,
            "suspected" => NodeEventKind::Suspected,
            "failed" => NodeEventKind::Failed,
            "recovered" => NodeEventKind::Recovered,
            "split" => NodeEventKind::PartitionDetected,
            "healed" => NodeEventKind::PartitionHealed,
            "mass-failure" => NodeEventKind::MassFailure,
            "reconciled" => NodeEventKind::Reconciled,
            "leader" => NodeEventKind::LeaderChanged,
            "clock" => NodeEventKind::Clock,
            "writes" => NodeEventKind::LedgerWritable,
            "refuses" => NodeEventKind::LedgerReadOnly,
            "unread" => NodeEventKind::LedgerUnreadable,
            _ => return None,
        };
        let is_about_node = !matches!(
            kind,
            NodeEventKind::LedgerWritable | NodeEventKind::LedgerReadOnly | NodeEventKind::LedgerUnreadable
        );
        let (subject, addr) = rest.split_once(' ').filter(|_| is_about_node).unwrap_or((rest, ""));
        let (subject, addr) = (subject.to_owned(), addr.to_owned());
        Some(Self { received_at: Instant::now(), observer, start_number, kind, subject, addr })
    }
}

/// The members that one process sees, with their addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberView(BTreeMap<String, MemberEntry>);

#[derive(Clone, Debug)]
struct MemberEntry {
    addr: String,
    is_suspect: bool,
}

impl MemberView {
    pub(crate) fn handle_event(&mut self, event: &NodeEvent) {
        match event.kind {
            NodeEventKind::Joined | NodeEventKind::Recovered | NodeEventKind::Suspected => {
                let entry = MemberEntry {
                    addr: event.addr.clone(),
                    is_suspect: event.kind == NodeEventKind::Suspected,
                };
                self.0.insert(event.subject.clone(), entry);
            }
            NodeEventKind::Left | NodeEventKind::Failed => {
                self.0.remove(&event.subject);
            }
            _ => {}
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    pub(crate) fn is_alive_at(&self, id: &str, addr: &str) -> bool {
        self.0.get(id).is_some_and(|entry| entry.addr == addr && !entry.is_suspect)
    }

    pub(crate) fn has_no_suspects(&self) -> bool {
        self.0.values().all(|entry| !entry.is_suspect)
    }
}
