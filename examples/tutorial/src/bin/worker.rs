//! A worker of a cluster. Its settings come from the environment.

// ANCHOR: worker
use rpcnet_app::prelude::*;
use sums::{ComputeServer, worker::Worker};

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    let name = app.label();
    println!("{name} is process {}", std::process::id());

    app.service(ComputeServer::new(Worker::new(name))).run().await?;
    Ok(())
}
// ANCHOR_END: worker
