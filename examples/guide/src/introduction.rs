//! The worker and the caller in the introduction. `callers.rs` runs the same code.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

// ANCHOR: worker
use rpcnet_app::prelude::*;

#[rpc_trait]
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
    let app = App::from_env()?.bind().await?;
    app.service(GreeterServer::new(GreeterService)).run().await?;
    Ok(())
}
// ANCHOR_END: worker

async fn greet() -> rpcnet::Result<()> {
    // ANCHOR: client
    let greeter = GreeterClient::new(App::from_env()?.connect().await?); // calls all workers of `Greeter`
    println!("{}", greeter.hello("world".to_owned()).await?);
    // ANCHOR_END: client
    Ok(())
}
