//! Sends one call to a worker.

// ANCHOR: client
use rpcnet_app::prelude::*;
use sums::ComputeClient;

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let compute = ComputeClient::new(App::from_env()?.connect().await?);

    let squared = compute.square(3).await?;
    println!("{} by {}", squared.value, squared.worker);
    Ok(())
}
// ANCHOR_END: client
