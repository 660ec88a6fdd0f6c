//! A load generator: joins the cluster, runs 40 jobs per second until it is stopped, and prints the result of each.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_cluster::prelude::*;
use rpcnet_http::HttpExt;
use tokio::{task::JoinSet, time::Instant};

use crate::{config::Config, service::ComputeClient};

pub(crate) async fn run(config: &Config, stop: impl Future<Output = ()>) -> rpcnet::Result<()> {
    let http = config.bind_http().await?;
    let node = config.node_builder().http(&http).join().await?;
    let registry = WorkerRegistry::new(&node, LoadBalancing::default());
    let client = ResilientClient::new(registry).select("role=compute")?;
    http.set_client(&client);

    let compute = ComputeClient::new(client);
    let mut jobs = JoinSet::new();
    let start_jobs = async {
        node.joined().await;
        let mut interval = tokio::time::interval(Duration::from_millis(25));
        for number in 1u64.. {
            interval.tick().await;
            // The long jobs exceed the 2 s in which a draining worker still accepts calls. Both durations are at the start of a
            // wide histogram bucket, so that delays do not change the results of `tests/operations`.
            jobs.spawn(run_job(compute.clone(), if number % 10 == 0 { 2600 } else { 1050 }));
            while jobs.try_join_next().is_some() {}
        }
    };
    tokio::select! {
        () = start_jobs => {}
        () = stop => {}
    }
    jobs.join_all().await;
    node.leave().await;
    Ok(())
}

async fn run_job(compute: ComputeClient<ResilientClient>, millis: u16) {
    if let Err(error) = compute.create_job(Uuid::new_v4()).await {
        return println!("failed: {error}");
    }
    let start = Instant::now();
    match compute.run_job(millis).await {
        Ok(()) => println!("ok: seconds={:.4}", start.elapsed().as_secs_f64()),
        Err(error) => println!("failed: {error}"),
    }
}
