//! A worker of a cluster. Its settings come from the environment.

// ANCHOR: worker
use rpcnet_app::App;
use sums::{ComputeServer, worker::Worker};

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    let name = app.label();
    println!("{name}, process {}, gossips on {}", std::process::id(), app.node().local_addr());

    app.service(ComputeServer::new(Worker::new(name))).run().await?;
    Ok(())
}
// ANCHOR_END: worker
