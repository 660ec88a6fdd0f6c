//! Workers without a cluster: the client has a static list, and detects stopped workers when calls to them fail.

use rpcnet::{Address, Server};
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry};
use rpcnet_examples::{NodeInfoClient, NodeInfoServer, NodeInfoService, responding_workers};
use tokio::task::JoinHandle;

type BoxResult<T> = Result<T, Box<dyn std::error::Error>>;

async fn start_worker(name: &str) -> BoxResult<(Address, JoinHandle<()>)> {
    let server = Server::builder()
        .service(NodeInfoServer::new(NodeInfoService(name.to_owned())))
        .bind("127.0.0.1:0")
        .await?;
    Ok((server.local_addr(), tokio::spawn(server.serve())))
}

// With one thread, a stopped worker cannot be in the middle of reading a call.
#[tokio::main(flavor = "current_thread")]
async fn main() -> BoxResult<()> {
    let (first_address, first_task) = start_worker("worker-1").await?;
    let (second_address, _second_task) = start_worker("worker-2").await?;

    // The list can also contain host names, such as "workers.example:7001". They are resolved repeatedly.
    let registry = WorkerRegistry::static_list([first_address.to_string(), second_address.to_string()])
        .tag("role", "worker")
        .capacity(100)
        .balancing(LoadBalancing::RoundRobin)
        .build();
    let client = NodeInfoClient::new(ResilientClient::new(registry.clone()).select("role=worker")?);
    println!("workers in the list: {}", registry.worker_count());
    println!("responses from: {}", responding_workers(&client, 4).await?);

    // Like a crash: the next call to this worker fails, and is retried on the other one.
    first_task.abort();
    let _ = first_task.await;
    println!("100 calls after worker-1 stopped, responses from: {}", responding_workers(&client, 100).await?);
    println!("workers in the list: {}", registry.worker_count());
    Ok(())
}
