//! The worker in the introduction.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

// ANCHOR: worker
use rpcnet::prelude::*;
use rpcnet_app::App;

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)] // safe to retry on another worker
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
