//! A counter that accepts writes on both sides of a network partition and merges them afterwards.
//!
//! It is a G-counter (Shapiro et al., "Conflict-free replicated data types", 2011): each node increments only its own count,
//! the value is the sum of all counts, and a merge takes the larger count of each node.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{Channel, prelude::*, transport::memory::MemoryHost};
use rpcnet_cluster::{
    ClusterEvent, ClusterMembership, NodeId,
    testkit::{TestCluster, TestNode},
};

type Counts = BTreeMap<String, u64>;

#[rpc_trait]
trait Visits {
    async fn visit(&self) -> rpcnet::Result<()>;

    #[rpc(read)]
    async fn counts(&self) -> rpcnet::Result<Counts>;
}

/// The replica of one node.
#[derive(Clone)]
struct Replica {
    name: &'static str,
    counts: Arc<Mutex<Counts>>,
    /// Finds and calls the other replicas. Set after the node has started.
    node: Arc<OnceLock<(ClusterMembership, MemoryHost)>>,
}

impl Visits for Replica {
    async fn visit(&self) -> rpcnet::Result<()> {
        *self.counts.lock().entry(self.name.to_owned()).or_default() += 1;
        Ok(())
    }

    async fn counts(&self) -> rpcnet::Result<Counts> {
        Ok(self.counts.lock().clone())
    }
}

impl Replica {
    /// Merges the counts of the nodes that are back. The larger count of a node is the later one.
    async fn merge_from(&self, back: Vec<NodeId>) {
        for node in back {
            // A node that is unreachable again is merged after the next partition.
            let Some(counts) = self.fetch_counts(node).await else { continue };
            let mut merged = self.counts.lock();
            for (name, count) in counts {
                let own = merged.entry(name).or_default();
                *own = count.max(*own);
            }
        }
    }
}

impl Replica {
    fn new(name: &'static str) -> Self {
        Self { name, counts: Arc::default(), node: Arc::default() }
    }

    async fn fetch_counts(&self, node: NodeId) -> Option<Counts> {
        let (membership, host) = self.node.get()?;
        let members = membership.visible_nodes();
        let addr = members.iter().find(|member| member.id == node)?.rpc_addr?;
        let visits = VisitsClient::new(Channel::builder(addr).transport(host.clone()).connect_lazy());
        visits.with(CallOptions::new().timeout(Duration::from_secs(2))).counts().await.ok()
    }

    fn describe_counts(&self) -> String {
        let counts = self.counts.lock();
        let counts_by_node: Vec<_> = counts.iter().map(|(name, count)| format!("{name}: {count}")).collect();
        format!("{}: total {} ({})", self.name, counts.values().sum::<u64>(), counts_by_node.join(", "))
    }
}

async fn start_replica(cluster: &TestCluster, replica: &Replica) -> TestNode {
    let (service, merging) = (replica.clone(), replica.clone());
    let node = cluster.node(replica.name).serve(|server| server.service(VisitsServer::new(service)));
    let node = node.reconcile(move |back| {
        let replica = merging.clone();
        async move { replica.merge_from(back).await }
    });
    let node = node.start().await;
    let connection = (node.membership().clone(), cluster.network().host(node.ip()));
    assert!(replica.node.set(connection).is_ok(), "each node is started once");
    node
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let replicas = ["node-1", "node-2", "node-3"].map(Replica::new);
    let mut nodes = Vec::new();
    for replica in &replicas {
        nodes.push(start_replica(&cluster, replica).await);
    }
    cluster.converged().await;
    let first = nodes[0].membership();
    first.quorum().wait_for(|quorum| quorum.held && quorum.total == 3).await.expect("the node is running");

    println!("-- partition: node-1 is disconnected, and all nodes count visits");
    cluster.partition(&[&nodes[0]], &[&nodes[1], &nodes[2]]);
    for (replica, visits) in replicas.iter().zip([2, 3, 1]) {
        for _ in 0..visits {
            replica.visit().await?;
        }
        println!("{}", replica.describe_counts());
    }
    tokio::time::sleep(Duration::from_secs(20)).await;

    println!("-- the nodes are connected again");
    let mut events = first.subscribe();
    cluster.heal();
    while let Some(event) = events.recv().await {
        match event {
            ClusterEvent::ViewsMerged { .. } => {
                println!("membership merged: {}", replicas[0].describe_counts());
            }
            ClusterEvent::PartitionHealed { .. } => break,
            _ => {}
        }
    }
    println!("counts merged: {}", replicas[0].describe_counts());
    Ok(())
}
