//! Apps whose handlers wait for a bottleneck, and their two callers.

use std::{sync::Arc, time::Duration};

use futures_util::{TryStreamExt, stream};
use rpcnet::prelude::*;
use rpcnet_app::{
    App, AppBuilder, StartError,
    testkit::{TestCluster, TestClusterExt},
};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::bottleneck::{Bottleneck, Resource};

/// The index of the method with a response stream.
pub(super) const STREAM: usize = 4;

#[rpc_trait]
trait Library {
    async fn get(&self, task: Task) -> rpcnet::Result<()>;
    async fn list(&self, task: Task) -> rpcnet::Result<()>;
    async fn search(&self, task: Task) -> rpcnet::Result<()>;
    async fn report(&self, task: Task) -> rpcnet::Result<()>;
    async fn summarize(&self, task: Task) -> rpcnet::Result<Streaming<u8>>;
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Task {
    millis: u64,
    needs_bottleneck: bool,
}

/// One call. All times are seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) at: f64,
    pub(super) work: f64,
    pub(super) needs_bottleneck: bool,
    /// The position in the trait.
    pub(super) method: usize,
    /// 0 or 1.
    pub(super) caller: usize,
    /// The time until its response, if it has succeeded.
    pub(super) latency: Option<f64>,
}

impl Call {
    pub(super) fn new(at: f64, work: f64) -> Self {
        Self { at, work, needs_bottleneck: true, method: 0, caller: 0, latency: None }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Automatic,
    Off,
    /// Per worker, for all methods together.
    Slots(usize),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct System {
    pub(super) workers: usize,
    pub(super) bottleneck: Bottleneck,
    pub(super) limit: Limit,
    /// In seconds.
    pub(super) timeout: f64,
    /// For a caller that is a batch job, the number of calls that it makes at once.
    pub(super) widths: [Option<usize>; 2],
    /// From when and until when no call gets past the bottleneck, in seconds.
    pub(super) stall: (f64, f64),
}

impl System {
    /// Makes the calls, and returns them with their results.
    pub(super) async fn run(self, seed: u64, calls: &[Call]) -> Vec<Call> {
        /// The time in which the apps start and find each other.
        const START_TIME: Duration = Duration::from_secs(5);

        let cluster = TestCluster::new(seed);
        cluster.network().set_latency(Duration::from_millis(1));
        let epoch = Instant::now() + START_TIME;
        let time = move |seconds| epoch + Duration::from_secs_f64(seconds);

        let resource = Resource::new(self.bottleneck);
        let mut apps = Vec::new();
        for number in 0..self.workers {
            let handler =
                Handler { resource: resource.for_worker(), stall: time(self.stall.0)..time(self.stall.1) };
            let app = cluster.app(&format!("worker-{number}")).start(|settings| self.wire(settings, handler));
            apps.push(Box::pin(app).await.expect("a worker starts"));
        }

        let mut results = JoinSet::new();
        for (caller, width) in self.widths.into_iter().enumerate() {
            let app = cluster.app(&format!("caller-{caller}")).connect().await.expect("a caller starts");
            let client = app.client().with(CallOptions::new().timeout(Duration::from_secs_f64(self.timeout)));
            let turns = Arc::new(Semaphore::new(width.unwrap_or(calls.len())));
            apps.push(app);

            for call in calls.iter().copied().filter(|call| call.caller == caller) {
                let client = client.clone();
                let turns = Arc::clone(&turns);
                results.spawn(async move {
                    sleep_until(time(call.at)).await;
                    let _turn = turns.acquire().await;

                    let started_at = Instant::now();
                    let result = Box::pin(make_call(client, call)).await;
                    Call { latency: result.ok().map(|()| started_at.elapsed().as_secs_f64()), ..call }
                });
            }
        }
        results.join_all().await
    }

    async fn wire(self, settings: AppBuilder, handler: Handler) -> Result<App, StartError> {
        let app = Box::pin(settings.bind()).await?.service(LibraryServer::new(handler));
        Ok(match self.limit {
            Limit::Automatic => app,
            Limit::Off => app.without_automatic_limit(["*"]),
            Limit::Slots(count) => app.slots("bottleneck", count, ["Library/*"]),
        })
    }
}

async fn make_call(client: ResilientClient, call: Call) -> rpcnet::Result<()> {
    let library = LibraryClient::new(client);
    let task =
        Task { millis: (call.work * 1e3).round().max(1.0) as u64, needs_bottleneck: call.needs_bottleneck };

    match call.method {
        0 => library.get(task).await?,
        1 => library.list(task).await?,
        2 => library.search(task).await?,
        3 => library.report(task).await?,
        _ => _ = TryStreamExt::try_collect::<Vec<_>>(library.summarize(task).await?).await?,
    }
    Ok(())
}

struct Handler {
    resource: Resource,
    stall: std::ops::Range<Instant>,
}

impl Library for Handler {
    async fn get(&self, task: Task) -> rpcnet::Result<()> {
        if self.stall.contains(&Instant::now()) {
            sleep_until(self.stall.end).await;
        }

        let work = Duration::from_millis(task.millis);
        if task.needs_bottleneck {
            self.resource.clone().serve(work).await;
        } else {
            sleep(work).await;
        }
        Ok(())
    }

    async fn list(&self, task: Task) -> rpcnet::Result<()> {
        self.get(task).await
    }

    async fn search(&self, task: Task) -> rpcnet::Result<()> {
        self.get(task).await
    }

    async fn report(&self, task: Task) -> rpcnet::Result<()> {
        self.get(task).await
    }

    async fn summarize(&self, task: Task) -> rpcnet::Result<Streaming<u8>> {
        let resource = self.resource.clone();
        Ok(Streaming::from_results(stream::once(async move {
            resource.serve(Duration::from_millis(task.millis)).await;
            Ok(0)
        })))
    }
}
