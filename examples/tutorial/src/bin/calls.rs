//! Calls the workers of a cluster continuously, and prints the results.

// ANCHOR: client
use std::{collections::BTreeMap, time::Duration};

use rpcnet_app::{cluster::LoadBalancing, prelude::*};
use sums::ComputeClient;
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let workers = App::from_env()?.balancing(LoadBalancing::LeastConnections).connect().await?;
    let compute = ComputeClient::new(workers);
    // ANCHOR_END: client

    // ANCHOR: callers
    // Eight tasks, each of which sends one call after the other.
    let (sender, mut results) = mpsc::channel(8);
    for n in 1..=8 {
        let (compute, sender) = (compute.clone(), sender.clone());
        tokio::spawn(async move { while sender.send(compute.square(n).await).await.is_ok() {} });
    }
    // ANCHOR_END: callers

    // ANCHOR: loop
    let mut second = tokio::time::interval(Duration::from_secs(1));
    let (mut answered, mut failed) = (BTreeMap::<String, u32>::new(), 0);
    loop {
        tokio::select! {
            Some(result) = results.recv() => match result {
                Ok(squared) => *answered.entry(squared.worker).or_default() += 1,
                Err(error) => {
                    failed += 1;
                    println!("a call failed: {error}");
                }
            },
            _ = second.tick() => println!("answered {:?}, failed {failed}", std::mem::take(&mut answered)),
        }
    }
}
// ANCHOR_END: loop
