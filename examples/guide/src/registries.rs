//! The example code of the reference on registries outside of a cluster.

use rpcnet::{CallError, Server};
use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};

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
