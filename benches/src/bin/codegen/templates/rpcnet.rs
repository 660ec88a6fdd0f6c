//! The sample services in a worker of RpcNet, which calls itself.

// {modules}
mod types;

use rpcnet_app::prelude::*;

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    let client = app.client();
    // {servers}
    tokio::spawn(app.run());

    let mut answered = 0;
    // {calls}
    println!("answered={answered}");
    Ok(())
}
