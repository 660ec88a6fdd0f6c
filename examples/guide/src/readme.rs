//! The client in the README. The tutorial runs the same code against real workers.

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
    let app = App::from_env()?.join().await?;
    let greeter = GreeterClient::new(app.client()); // calls the workers that serve `Greeter`
    println!("{}", greeter.hello("world".to_owned()).await?);
    // ANCHOR_END: client
    Ok(())
}
