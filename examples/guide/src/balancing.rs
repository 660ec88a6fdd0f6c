//! The example code of the chapter on load balancing, and the values that the chapter quotes.

use rpcnet::prelude::*;
use rpcnet_cluster::{Balancer, Candidate, PickContext, Strategy, prelude::*};

#[rpc_trait]
trait Greeter {
    #[rpc(read)]
    async fn greet(&self, user: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn greet(&self, user: String) -> rpcnet::Result<String> {
        Ok(format!("hello {user}"))
    }
}

/// Starts a node that serves calls. It is the only worker of its cluster.
async fn start_node() -> Result<ClusterMembership, Box<dyn std::error::Error>> {
    let server = Server::builder().service(GreeterServer::new(GreeterService)).bind("127.0.0.1:0").await?;
    let builder = ClusterMembership::builder().tag("role", "worker").tag("zone", "eu-1").capacity(64);
    let node = builder.advertise(server.local_addr()).join().await?;
    tokio::spawn(server.serve());
    Ok(node)
}

#[tokio::test]
async fn a_registry_uses_the_configured_strategy() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = start_node().await?;
    // ANCHOR: registry
    let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
    let greeter = GreeterClient::new(ResilientClient::new(registry).select("role=worker")?);

    // With another strategy and a preferred zone:
    let balancer = Balancer::new(LoadBalancing::Weighted).zone("eu-1");
    let registry = WorkerRegistry::new(&cluster, balancer);
    // ANCHOR_END: registry
    assert_eq!(greeter.greet("ada".to_owned()).await?, "hello ada");
    let worker = registry.select_worker(Some("zone in (eu-1, eu-2)"))?;
    assert_eq!((worker.capacity, worker.is_healthy()), (Some(64), true));
    Ok(())
}

#[tokio::test]
async fn calls_can_have_a_key() -> Result<(), Box<dyn std::error::Error>> {
    let registry = WorkerRegistry::new(&start_node().await?, LoadBalancing::Consistent);
    let client = ResilientClient::new(registry);
    let user = "ada".to_owned();
    // ANCHOR: affinity
    let greeter = GreeterClient::new(client.affinity(&user));
    let greeting = greeter.greet(user).await?;
    // ANCHOR_END: affinity
    assert_eq!(greeting, "hello ada");
    Ok(())
}

// ANCHOR: own
/// Selects the worker with the most free capacity.
#[derive(Debug)]
struct MostFreeCapacity;

impl Strategy for MostFreeCapacity {
    fn pick(&mut self, candidates: &[Candidate<'_>], _: &mut PickContext<'_>) -> usize {
        let free_capacity = |index: &usize| {
            let candidate = &candidates[*index];
            let used = candidate.in_flight() + candidate.recent_failures();
            candidate.capacity().unwrap_or(u32::MAX).saturating_sub(used)
        };
        (0..candidates.len()).max_by_key(free_capacity).unwrap_or(0)
    }
}
// ANCHOR_END: own

fn most_free_capacity_registry(cluster: &ClusterMembership) -> WorkerRegistry {
    WorkerRegistry::new(cluster, Balancer::custom(|| MostFreeCapacity))
}

#[tokio::test]
async fn a_custom_strategy_selects_the_worker() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = start_node().await?;
    let worker = most_free_capacity_registry(&cluster).select_worker(None)?;
    assert_eq!(worker.id, cluster.local_node_id());
    Ok(())
}
