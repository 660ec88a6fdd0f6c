//! The code of the README's section about clusters.

use rpcnet::prelude::*;
use rpcnet_cluster::prelude::*;

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn hello(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

type BoxError = Box<dyn std::error::Error>;

async fn start_worker() -> Result<ClusterMembership, BoxError> {
    let server = Server::builder().service(GreeterServer::new(GreeterService)).bind("127.0.0.1:0").await?;
    // ANCHOR: worker
    let node = ClusterMembership::builder().bind_addr("127.0.0.1:0").tag("role", "worker");
    let node = node.advertise(server.local_addr()).join().await?;
    // ANCHOR_END: worker
    tokio::spawn(server.serve());
    Ok(node)
}

#[tokio::test]
async fn a_client_calls_the_workers_of_a_cluster() -> Result<(), BoxError> {
    let worker = start_worker().await?;
    let seed = worker.local_addr();
    // ANCHOR: client
    let node = ClusterMembership::builder().seeds([seed]).join().await?; // the address of any node
    let registry = WorkerRegistry::new(&node, LoadBalancing::PeakEwma);
    let greeter = GreeterClient::new(ResilientClient::new(registry).select("role=worker")?);
    println!("{}", greeter.hello("world".to_owned()).await?);
    // ANCHOR_END: client
    Ok(())
}
