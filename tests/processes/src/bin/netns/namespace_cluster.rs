//! A cluster of twelve node processes in network namespaces.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use crate::BoxResult;
use crate::namespace_network::{NamespaceNetwork, faketime_library, node_addr};
use crate::node_event::{MemberView, NodeEvent, NodeEventKind};

/// The number of nodes. They are numbered from 1.
pub(crate) const NODE_COUNT: usize = 12;
const PORT: u16 = 7_946;
/// The capacity of the event queue. The readers of the processes wait while it is full.
const QUEUED_EVENTS_MAX: usize = 10_000;

/// The cluster. Dropping it kills the processes and removes the network.
pub(crate) struct NamespaceCluster {
    // The fields are dropped in this order: the processes end before their namespaces are removed.
    processes: Vec<NodeProcess>,
    pub(crate) network: NamespaceNetwork,
    temp_dir: TempDir,
    event_receiver: mpsc::Receiver<NodeEvent>,
    event_sender: mpsc::Sender<NodeEvent>,
    /// The events since the last call to [`reset_events`](Self::reset_events).
    pub(crate) events: Vec<NodeEvent>,
}

struct NodeProcess {
    child: Option<Child>,
    start_number: u32,
    node_id: String,
    addr: SocketAddr,
    view: MemberView,
    /// The last status of its ledger, and the error.
    ledger_status: Option<(NodeEventKind, String)>,
    /// The id of the leader that it sees. Empty if there is none.
    leader_id: String,
    /// Additional environment variables.
    env: Vec<(&'static str, String)>,
}

impl NamespaceCluster {
    /// Creates the hosts. No process is started yet.
    pub(crate) fn new(mut network: NamespaceNetwork) -> BoxResult<Self> {
        for node in 1..=NODE_COUNT {
            network.add_host(node, node > NODE_COUNT / 2)?;
        }
        let (event_sender, event_receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
        let process = |node| NodeProcess {
            child: None,
            start_number: 0,
            node_id: String::new(),
            addr: SocketAddr::from((node_addr(node), PORT)),
            view: MemberView::default(),
            ledger_status: None,
            leader_id: String::new(),
            env: Vec::new(),
        };
        let processes = (1..=NODE_COUNT).map(process).collect();
        Ok(Self {
            processes,
            network,
            temp_dir: TempDir::new()?,
            event_receiver,
            event_sender,
            events: Vec::new(),
        })
    }

    /// Starts the process of a node at one of the addresses of its host.
    pub(crate) fn start_node(&mut self, node: usize, ip: std::net::Ipv4Addr) -> BoxResult<()> {
        let prefix = self.network.exec_prefix(node);
        let process = &mut self.processes[node - 1];
        process.start_number += 1;
        process.addr = SocketAddr::from((ip, PORT));
        process.view = MemberView::default();
        process.ledger_status = None;
        process.leader_id.clear();
        let mut command = Command::new(&prefix[0]);
        command.args(&prefix[1..]).arg(std::env::current_exe()?).arg("--node").arg(process.addr.to_string());
        command.arg(self.temp_dir.path().join(node.to_string())).envs(process.env.clone());
        command.args([1, 2, NODE_COUNT].map(|seed| SocketAddr::from((node_addr(seed), PORT)).to_string()));
        // With its own process group, the node does not receive a SIGINT from the terminal. This process ends it instead.
        command.process_group(0).kill_on_drop(true).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let stdout = child.stdout.take().ok_or("no standard output")?;
        let start_number = process.start_number;
        process.child = Some(child);
        let sender = self.event_sender.clone();
        tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Some(event) = NodeEvent::parse(&line, node, start_number) else { continue };
                if sender.send(event).await.is_err() {
                    return;
                }
            }
        });
        Ok(())
    }

    /// Starts a node with a new id and a wall clock that is late by `delay`.
    pub(crate) fn start_node_with_late_clock(&mut self, node: usize, delay: Duration) -> BoxResult<()> {
        // With its state file, the process would continue from the time of its predecessor.
        std::fs::remove_file(self.temp_dir.path().join(node.to_string()))?;
        // The program `faketime` would start the node as its child, which the signals of this process do not reach.
        self.processes[node - 1].env = vec![
            ("LD_PRELOAD", faketime_library()?),
            ("FAKETIME", format!("-{}", delay.as_secs())),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ];
        self.start_node(node, node_addr(node))
    }

    /// Kills the process of a node with SIGKILL.
    pub(crate) async fn kill_node(&mut self, node: usize) -> BoxResult<()> {
        if let Some(mut child) = self.processes[node - 1].child.take() {
            child.kill().await?;
        }
        self.processes[node - 1].view = MemberView::default();
        Ok(())
    }

    pub(crate) fn send_signal(&self, node: usize, signal: Signal) -> BoxResult<()> {
        let pid = self.processes[node - 1]
            .child
            .as_ref()
            .and_then(Child::id)
            .ok_or_else(|| format!("node {node} is not running"))?;
        let pid = Pid::from_raw(pid.try_into()?).ok_or("invalid process id")?;
        Ok(kill_process(pid, signal)?)
    }

    pub(crate) fn node_id(&self, node: usize) -> &str {
        &self.processes[node - 1].node_id
    }

    /// Returns the node that all `observers` see as the leader.
    pub(crate) fn common_leader(&self, observers: impl Iterator<Item = usize> + Clone) -> Option<usize> {
        (1..=NODE_COUNT).find(|&leader| {
            observers.clone().all(|node| self.processes[node - 1].leader_id == self.node_id(leader))
        })
    }

    pub(crate) fn view(&self, node: usize) -> &MemberView {
        &self.processes[node - 1].view
    }

    /// Returns the last status of the ledgers of these nodes, with their errors.
    pub(crate) fn ledger_statuses(
        &self,
        nodes: RangeInclusive<usize>,
    ) -> impl Iterator<Item = &(NodeEventKind, String)> {
        nodes.filter_map(|node| self.processes[node - 1].ledger_status.as_ref())
    }

    /// Returns whether the ledgers of all these nodes have this status. A ledger only counts as read-only if the quorum is lost.
    pub(crate) fn all_ledgers_are(&self, nodes: RangeInclusive<usize>, expected: NodeEventKind) -> bool {
        let count = nodes.clone().count();
        let quorum_lost = format!("{:?}", rpcnet_cluster::reason::QUORUM_LOST);
        let matches = |(status, error): &&(NodeEventKind, String)| {
            *status == expected && (expected == NodeEventKind::LedgerWritable || error.contains(&quorum_lost))
        };
        self.ledger_statuses(nodes).filter(matches).count() == count
    }

    /// Returns whether each node sees all nodes alive at their current addresses.
    pub(crate) fn is_converged(&self) -> bool {
        let is_view_complete = |process: &NodeProcess| {
            let is_visible =
                |other: &NodeProcess| process.view.is_alive_at(&other.node_id, &other.addr.to_string());
            process.view.len() == NODE_COUNT
                && process.view.has_no_suspects()
                && self.processes.iter().all(is_visible)
        };
        self.processes.iter().all(is_view_complete)
    }

    /// Discards all events so far, and returns the current time as the start of the next fault.
    pub(crate) fn reset_events(&mut self) -> Instant {
        while let Ok(event) = self.event_receiver.try_recv() {
            self.handle_event(event);
        }
        self.events.clear();
        Instant::now()
    }

    /// Processes events until the condition is met. Returns the time of the last event, or `None` after the timeout.
    pub(crate) async fn wait_until(
        &mut self,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<Instant> {
        let end = tokio::time::Instant::now() + timeout;
        let mut last_event_at = Instant::now();
        while !condition(self) {
            let event = tokio::time::timeout_at(end, self.event_receiver.recv()).await.ok().flatten()?;
            last_event_at = event.received_at;
            self.handle_event(event);
        }
        Some(last_event_at)
    }

    /// Processes events for this time.
    pub(crate) async fn collect_events_for(&mut self, time: Duration) {
        self.wait_until(time, |_| false).await;
    }

    fn handle_event(&mut self, event: NodeEvent) {
        let process = &mut self.processes[event.observer - 1];
        // Late events of a replaced process do not concern its successor.
        if event.start_number == process.start_number {
            if event.kind == NodeEventKind::Identified {
                process.node_id.clone_from(&event.subject);
            }
            if event.kind == NodeEventKind::LeaderChanged {
                process.leader_id.clone_from(&event.subject);
            }
            process.view.handle_event(&event);
            if matches!(
                event.kind,
                NodeEventKind::LedgerWritable
                    | NodeEventKind::LedgerReadOnly
                    | NodeEventKind::LedgerUnreadable
            ) {
                process.ledger_status = Some((event.kind, event.subject.clone()));
            }
            self.events.push(event);
        }
    }
}

impl Drop for NamespaceCluster {
    fn drop(&mut self) {
        for child in self.processes.iter_mut().filter_map(|process| process.child.as_mut()) {
            let pid = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
            // A namespace can only be removed after its last process has ended. `id` is `None` if the process was already reaped.
            if child.start_kill().is_ok() && pid.is_some() {
                let _ = waitpid(pid, WaitOptions::empty());
            }
        }
    }
}
