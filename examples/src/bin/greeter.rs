//! A complete worker. Environment variables add seeds, mutual TLS and a shared store.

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

// ANCHOR: main
#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    app.service(GreeterServer::new(GreeterService))
        .allow("*", ["spiffe://prod/clients/*"]) // for RPC and HTTP
        .run() // serves until SIGTERM or Ctrl-C, then finishes its calls
        .await?;
    Ok(())
}
// ANCHOR_END: main
