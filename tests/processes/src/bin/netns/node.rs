//! The node process. It prints its membership events and ends when its standard input is closed.

use std::{
    io::Write,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use rpcnet_cluster::{ClusterEvent, ClusterMembership, Node, QuorumRule};
use tokio::io::AsyncReadExt;

use crate::{BoxResult, ledger, namespace_cluster::NODE_COUNT};

/// The arguments of a node.
#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    bind: String,
    state: PathBuf,
    seeds: Vec<String>,
}

pub(crate) async fn run(NodeArgs { bind, state, seeds }: NodeArgs) -> BoxResult<()> {
    let node = ClusterMembership::builder().bind_addr(bind).state_file(state).seeds(seeds).allow_plaintext();
    let node = node.quorum(QuorumRule::FixedSize(NODE_COUNT.try_into()?));
    let node = node.cluster_name("ledger").tag("role", "writer").reconcile(|_| async {
        // An error means that the parent process has ended. This process ends too.
        let _ = print_event("reconciled");
    });
    let node = node.join().await?;
    print_event(&format!("id {}", node.local_node_id()))?;
    print_event(&format!("clock {}", UNIX_EPOCH.elapsed()?.as_secs()))?;
    tokio::spawn(print_leaders(node.clone()));
    ledger::serve_ledger(&node).await?;
    let mut events = node.subscribe();
    let mut parent = tokio::io::stdin();
    let mut byte = [0];
    loop {
        tokio::select! {
            event = events.recv() => match event.as_ref().and_then(event_line) {
                Some(line) => print_event(&line)?,
                None if event.is_none() => return Ok(()),
                None => {}
            },
            // The parent writes nothing. `read` returns when the parent ends.
            _ = parent.read(&mut byte) => std::process::exit(0),
        }
    }
}

/// Prints each change of the leader. The id is empty while there is none.
async fn print_leaders(node: ClusterMembership) -> std::io::Result<()> {
    let mut last = String::new();
    loop {
        let leader = node.leader("role=writer").await.map(|leader| leader.id.to_string()).unwrap_or_default();
        if leader != last {
            print_event(&format!("leader {leader}"))?;
        }
        last = leader;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn event_line(event: &ClusterEvent) -> Option<String> {
    let line = |event: &str, node: &Node| Some(format!("{event} {} {}", node.id, node.addr));
    match event {
        ClusterEvent::NodeJoined(node) => line("joined", node),
        ClusterEvent::NodeLeft(node) => line("left", node),
        ClusterEvent::NodeSuspected { node, .. } => line("suspected", node),
        ClusterEvent::NodeFailed(node) => line("failed", node),
        ClusterEvent::NodeRecovered(node) => line("recovered", node),
        ClusterEvent::PartitionDetected { .. } => Some("split".to_owned()),
        ClusterEvent::PartitionHealed { .. } => Some("healed".to_owned()),
        ClusterEvent::MassFailure { .. } => Some("mass-failure".to_owned()),
        _ => None,
    }
}

pub(crate) fn print_event(line: &str) -> std::io::Result<()> {
    writeln!(std::io::stdout(), "{line}")
}
