//! A load generator: joins the cluster, runs 40 jobs per second until it is stopped, and prints the result of each.

use std::time::Duration;

use rpcnet_app::{cluster::ClusterMembership, prelude::*};
use rpcnet_examples::signal::stop_signal;
use tokio::{task::JoinSet, time::Instant};

use crate::{CALLERS, service::ComputeClient};

pub(crate) async fn run(settings: AppBuilder) -> rpcnet::Result<()> {
    let stop = stop_signal()?;

    // The HTTP port of this process forwards calls to the workers.
    let is_secured = settings.security().is_some();
    let settings = settings.with_http(|http| Ok(http.forwarded_services(Schema::of::<ComputeClient>())));

    let mut app = settings.join().await?;
    if is_secured {
        app = app.allow("Compute/*", CALLERS);
    }

    let (node, compute) = (app.node().clone(), ComputeClient::new(app.client()));
    app.run_until(run_jobs(node, compute, stop)).await?;
    Ok(())
}

/// Starts jobs until `stop` completes, and waits for their results.
async fn run_jobs(node: ClusterMembership, compute: ComputeClient<ResilientClient>, stop: impl Future) {
    let mut jobs = JoinSet::new();
    let start_jobs = async {
        node.joined().await;
        let mut interval = tokio::time::interval(Duration::from_millis(25));
        for number in 1u64.. {
            interval.tick().await;
            // The long jobs exceed the 2 s in which a draining worker still accepts calls. Both durations are at the start of a
            // wide histogram bucket, so that delays do not change the results of `tests/processes/operations`.
            jobs.spawn(run_job(compute.clone(), if number % 10 == 0 { 2600 } else { 1050 }));
            while jobs.try_join_next().is_some() {}
        }
    };
    tokio::select! {
        () = start_jobs => {}
        _ = stop => {}
    }
    jobs.join_all().await;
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
