//! The client in the README. `callers.rs` runs the same code against a worker.

use rpcnet::prelude::*;
use rpcnet_app::App;

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn greet() -> rpcnet::Result<()> {
    // ANCHOR: client
    let greeter = GreeterClient::new(App::from_env()?.connect().await?); // calls all workers of `Greeter`
    println!("{}", greeter.hello("world".to_owned()).await?);
    // ANCHOR_END: client
    Ok(())
}
