//! A client that is not a cluster member: it gets the list of workers from one of them, and switches to another if that one stops.

use rpcnet_app::{
    App,
    cluster::{LoadBalancing, WorkerRegistry},
};
use rpcnet_examples::{NodeInfoClient, NodeInfoServer, NodeInfoService, log_only_errors, responding_workers};
use tokio::sync::oneshot;

/// A worker that shuts down when this is dropped.
struct RunningWorker {
    rpc_address: String,
    gossip_address: String,
    _stop: oneshot::Sender<()>,
}

async fn start_worker(name: &str, seeds: &str) -> rpcnet::Result<RunningWorker> {
    let app = App::from_vars([("RPCNET_LABEL", name), ("RPCNET_SEEDS", seeds)])?.bind().await?;
    let rpc_address = app.server().expect("`bind` starts a server").local_addr().to_string();
    let gossip_address = app.node().local_addr().to_string();

    // Every client of this worker can read the list. `app.allow("rpcnet/feed", …)` restricts this.
    let app = app.service(NodeInfoServer::new(NodeInfoService(name.to_owned())));
    let (stop, stopped) = oneshot::channel();
    tokio::spawn(app.run_until(async { _ = stopped.await }));

    Ok(RunningWorker { rpc_address, gossip_address, _stop: stop })
}

/// Returns the names of the workers that get calls.
fn worker_names(registry: &WorkerRegistry) -> String {
    let workers = registry.workers().into_iter().filter(|worker| !worker.is_draining());
    let mut names: Vec<_> = workers.map(|worker| worker.label.to_string()).collect();
    names.sort_unstable();
    names.join(", ")
}

/// Waits until the registry contains exactly the `expected` workers.
async fn wait_for_workers(registry: &WorkerRegistry, expected: &str) {
    let mut events = registry.subscribe();
    while worker_names(registry) != expected {
        events.recv().await;
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    log_only_errors();
    let first = start_worker("worker-1", "").await?;
    let second = start_worker("worker-2", &first.gossip_address).await?;

    // The client does not join the cluster. The RPC address of one worker is enough.
    let settings = App::from_vars([("RPCNET_SEEDS", &first.rpc_address)])?;
    let workers = settings.balancing(LoadBalancing::RoundRobin).connect().await?;
    let client = NodeInfoClient::new(workers.clone());
    let registry = workers.registry();

    wait_for_workers(registry, "worker-1, worker-2").await;
    println!("workers: {}", worker_names(registry));
    println!("responses from: {}", responding_workers(&client, 200).await?);

    let _third = start_worker("worker-3", &second.gossip_address).await?;
    wait_for_workers(registry, "worker-1, worker-2, worker-3").await;
    println!("after worker-3 joined: {}", worker_names(registry));

    drop(first);
    wait_for_workers(registry, "worker-2, worker-3").await;
    println!("after worker-1 left: {}", worker_names(registry));
    println!("responses from: {}", responding_workers(&client, 200).await?);
    Ok(())
}
