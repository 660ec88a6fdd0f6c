//! The example code of the chapters on discovery and failure detection.

use std::path::Path;

use rpcnet::{CallError, Server};
use rpcnet_cluster::{ClusterMembership, JoinError, LoadBalancing, ResilientClient, WorkerRegistry};

// ANCHOR: join
async fn join_cluster(state: &Path, seeds: &[String]) -> Result<ClusterMembership, JoinError> {
    ClusterMembership::builder()
        .bind_addr("127.0.0.1:0") // in production: the IP address of this host and a fixed port
        .seeds(seeds) // "10.0.0.5:7946", "seeds.example:7946"
        .state_file(state) // keeps the node id across restarts
        .label("orders-3")
        .tag("role", "worker")
        .tag("zone", "eu-1")
        .join()
        .await
}
// ANCHOR_END: join

async fn print_members(cluster: &ClusterMembership) {
    // ANCHOR: table
    for member in cluster.members().await {
        // The time until this node suspects the member, if the member does not respond.
        let deadline = member.time_to_suspicion.map(|time| time.as_millis());
        println!("{} {:?} phi={:.1} deadline_ms={deadline:?}", member.node.label, member.state, member.phi);
    }
    // ANCHOR_END: table
}

async fn start_member() -> Result<ClusterMembership, Box<dyn std::error::Error>> {
    // ANCHOR: service
    let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) });
    let mut server = server.bind("127.0.0.1:0").await?;
    let cluster = ClusterMembership::builder().advertise(server.local_addr()).join().await?;
    server.service(WorkerRegistry::feed_service(&cluster))?; // serves the list of workers
    tokio::spawn(server.serve());
    // ANCHOR_END: service
    Ok(cluster)
}

async fn call_without_joining(nodes: &[String]) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    // ANCHOR: follow
    let registry = WorkerRegistry::remote(nodes).build(); // with TLS: .transport(tls)
    registry.wait_until_fresh().await; // optional: calls also wait
    let response = ResilientClient::new(registry.clone()).call("echo", vec![1, 2, 3]).await?;
    if let Some(age) = registry.staleness() {
        println!("no node was reachable for {age:?}: the list of workers may be outdated");
    }
    // ANCHOR_END: follow
    Ok(response.to_vec())
}

// ANCHOR: listed
async fn call_static_workers(workers: &[String]) -> Result<Vec<u8>, CallError> {
    let registry = WorkerRegistry::static_list(workers) // "workers.example:7001", "10.0.0.6:7001"
        .tag("role", "worker") // applies to all workers in the list
        .build(); // with TLS: .transport(tls)
    Ok(ResilientClient::new(registry).call("echo", vec![1, 2, 3]).await?.to_vec())
}
// ANCHOR_END: listed

#[tokio::test]
async fn a_static_list_replaces_the_cluster() -> Result<(), Box<dyn std::error::Error>> {
    let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) });
    let server = server.bind("127.0.0.1:0").await?;
    let workers = [server.local_addr().to_string()];
    tokio::spawn(server.serve());
    assert_eq!(call_static_workers(&workers).await?, [1, 2, 3]);
    Ok(())
}

#[tokio::test]
async fn a_remote_registry_follows_a_member() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = start_member().await?;
    let workers = WorkerRegistry::new(&cluster, LoadBalancing::default()).workers();
    let nodes = [workers[0].addr.to_string()];
    assert_eq!(call_without_joining(&nodes).await?, [1, 2, 3]);
    Ok(())
}

#[tokio::test]
async fn a_state_file_keeps_the_node_id_across_restarts() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let state = folder.path().join("state");
    let seed = ClusterMembership::builder().join().await?;
    let seeds = [seed.local_addr().to_string()];
    let node = join_cluster(&state, &seeds).await?;
    node.joined().await;
    print_members(&node).await;
    let id = node.local_node_id();
    node.leave().await;
    let again = join_cluster(&state, &seeds).await?;
    assert_eq!(again.local_node_id(), id);
    again.joined().await;
    assert_eq!(again.visible_nodes().len(), 2);
    Ok(())
}
