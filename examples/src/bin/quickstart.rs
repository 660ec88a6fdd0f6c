//! A worker and its client in one process.

// ANCHOR: program
use rpcnet_app::prelude::*;

#[rpc_trait] // generates `GreeterServer` and `GreeterClient`
trait Greeter {
    #[rpc(read)] // safe to retry on another worker
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn hello(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?; // a worker, on free local ports
    let greeter = GreeterClient::new(app.channel()); // calls any worker of the cluster
    tokio::spawn(app.service(GreeterServer::new(GreeterService)).run());

    println!("{}", greeter.hello("world".to_owned()).await?);
    Ok(())
}
// ANCHOR_END: program
