//! A network partition of five nodes with a ledger each. The minority rejects writes. Runs in memory and in virtual time.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use rpcnet::{Channel, Server, prelude::*};
use rpcnet_cluster::{
    ClusterEvent, ClusterMembership, MembershipEvents,
    testkit::{TestCluster, TestNode},
};
use tokio::time::sleep;

#[rpc_trait]
trait Ledger {
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<u64>;

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64>;
}

#[derive(Default)]
struct LedgerService(AtomicU64);

impl Ledger for LedgerService {
    async fn balance(&self) -> rpcnet::Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64> {
        Ok(self.0.fetch_add(cents, Ordering::Relaxed) + cents)
    }
}

/// The layer `quorum_gate` is the only difference to a ledger that always accepts writes.
fn quorum_gated_server(cluster: &ClusterMembership) -> rpcnet::ServerBuilder {
    Server::builder().layer(cluster.quorum_gate()).service(LedgerServer::new(LedgerService::default()))
}

/// Starts a ledger on the host of a node, and returns a client on the same host.
async fn start_ledger(cluster: &TestCluster, node: &TestNode) -> rpcnet::Result<LedgerClient> {
    let host = cluster.network().host(node.ip());
    let server = quorum_gated_server(node.membership()).transport(host.clone());
    let server = server.bind(SocketAddr::new(node.ip(), 9000)).await?;
    let client = LedgerClient::new(Channel::builder(server.local_addr()).transport(host).connect_lazy());
    tokio::spawn(server.serve());
    Ok(client)
}

/// Prints the start and the end of a network partition.
async fn print_partition_events(cluster: ClusterMembership, mut events: MembershipEvents) {
    let me = cluster.local_node_id();
    while let Some(event) = events.recv().await {
        match event {
            ClusterEvent::PartitionDetected { minority, majority } => {
                let side = if minority.contains(&me) { "minority" } else { "majority" };
                println!("this node is in the {side}: {} nodes against {}", minority.len(), majority.len());
            }
            ClusterEvent::PartitionHealed { rejoined, .. } => {
                println!("the partition has healed: {} nodes are back", rejoined.len());
            }
            _ => {}
        }
    }
}

async fn try_deposit(name: &str, ledger: &LedgerClient) {
    match ledger.deposit(5).await {
        Ok(balance) => println!("{name} accepts a deposit: balance {balance}"),
        Err(error) => println!("{name} rejects a deposit: {error}"),
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let mut nodes = Vec::new();
    for name in ["node-1", "node-2", "node-3", "node-4", "node-5"] {
        nodes.push(cluster.node(name).start().await);
    }
    cluster.converged().await;
    let (first, last) = (&nodes[0], &nodes[4]);
    for node in [first, last] {
        let mut quorum = node.membership().quorum();
        quorum.wait_for(|quorum| quorum.held && quorum.total == 5).await.expect("the node is running");
    }
    tokio::spawn(print_partition_events(first.membership().clone(), first.membership().subscribe()));
    let first_ledger = start_ledger(&cluster, first).await?;
    let last_ledger = start_ledger(&cluster, last).await?;
    try_deposit("node-1", &first_ledger).await;

    println!("-- partition: node-1 and node-2 are disconnected from the other nodes");
    let (minority, majority) = nodes.split_at(2);
    cluster.partition(&minority.iter().collect::<Vec<_>>(), &majority.iter().collect::<Vec<_>>());
    first.membership().quorum().wait_for(|quorum| !quorum.held).await.expect("the node is running");
    try_deposit("node-1", &first_ledger).await;
    println!("node-1 still accepts reads: balance {}", first_ledger.balance().await?);
    try_deposit("node-5", &last_ledger).await;
    sleep(Duration::from_secs(20)).await;

    println!("-- the nodes are connected again");
    cluster.heal();
    first.membership().quorum().wait_for(|quorum| quorum.held).await.expect("the node is running");
    sleep(Duration::from_secs(5)).await;
    try_deposit("node-1", &first_ledger).await;
    Ok(())
}
