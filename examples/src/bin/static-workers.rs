//! Workers without a cluster: the client has a static list, and detects stopped workers when calls to them fail.

use rpcnet::Address;
use rpcnet_app::{App, cluster::LoadBalancing};
use rpcnet_examples::{NodeInfoClient, NodeInfoServer, NodeInfoService, log_only_errors, responding_workers};
use tokio::task::JoinHandle;

async fn start_worker(name: &str) -> rpcnet::Result<(Address, JoinHandle<()>)> {
    let app = App::from_vars([("RPCNET_LABEL", name)])?.bind().await?;
    let address = app.server().expect("`bind` starts a server").local_addr();

    let app = app.service(NodeInfoServer::new(NodeInfoService(name.to_owned())));
    let task =
        tokio::spawn(async { _ = app.run_until(std::future::pending()).await.expect("the worker starts") });
    Ok((address, task))
}

// With one thread, a stopped worker cannot be in the middle of reading a call.
#[tokio::main(flavor = "current_thread")]
async fn main() -> rpcnet::Result<()> {
    log_only_errors();
    let (first_address, first_task) = start_worker("worker-1").await?;
    let (second_address, _second_task) = start_worker("worker-2").await?;

    // The list can also contain host names, such as "workers.example:7001". They are resolved repeatedly.
    let settings = App::from_vars([("RPCNET_WORKERS", format!("{first_address},{second_address}"))])?;
    let workers = settings.balancing(LoadBalancing::RoundRobin).connect().await?;
    let client = NodeInfoClient::new(workers.clone());
    println!("workers in the list: {}", workers.registry().worker_count());
    println!("responses from: {}", responding_workers(&client, 4).await?);

    // Like a crash: the next call to this worker fails, and is retried on the other one.
    first_task.abort();
    let _ = first_task.await;
    println!("100 calls after worker-1 stopped, responses from: {}", responding_workers(&client, 100).await?);
    println!("workers in the list: {}", workers.registry().worker_count());
    Ok(())
}
