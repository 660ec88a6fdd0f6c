//! Streams that continue on another server.

mod certificates;
mod channel;
mod cluster;
mod random_faults;
mod versions;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rpcnet::{Status, prelude::*};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestNode},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const GRACE: Duration = Duration::from_secs(20);

/// Has no `Clone`, which resuming does not need.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Event {
    id: u32,
    data: Vec<u8>,
}

/// The items of a stream.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Plan {
    count: u32,
    interval: Duration,
    bytes: usize,
}

impl Plan {
    const ENDLESS: Self = Self { count: u32::MAX, interval: Duration::from_millis(10), bytes: 0 };
    const IDLE: Self = Self { interval: Duration::from_secs(3600), ..Self::ENDLESS };

    /// Returns the items with the ids from `first`.
    fn stream<T: Send + 'static>(
        self,
        first: u32,
        mut item: impl FnMut(u32) -> T + Send + 'static,
    ) -> Streaming<T> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move {
            for id in first..self.count {
                sleep(self.interval).await;
                if sender.send(item(id)).await.is_err() {
                    return;
                }
            }
            sender.finish();
        });
        items
    }

    fn events(self, after: Option<u32>) -> Streaming<Event> {
        self.stream(after.map_or(0, |id| id + 1), move |id| Event { id, data: vec![7; self.bytes] })
    }
}

#[rpc_trait]
trait Feed {
    #[rpc(read, resume = "after")]
    async fn follow(&self, plan: Plan, after: Option<Event>) -> Result<Streaming<Event>, String>;

    #[rpc(read, resume = "after", cursor = "id")]
    async fn download(
        &self,
        after: Option<u32>,
        ctx: Context,
        plan: Plan,
    ) -> rpcnet::Result<Streaming<Event>>;

    /// Each token is the sum of all earlier ones plus one.
    #[rpc(idempotent, resume = "so_far")]
    async fn generate(&self, plan: Plan, so_far: Vec<u32>) -> rpcnet::Result<Streaming<u32>>;

    #[rpc(read, resume = "so_far")]
    async fn collect(&self, plan: Plan, so_far: Vec<Event>) -> rpcnet::Result<Streaming<Event>>;

    #[rpc(read)]
    async fn follow_once(&self, plan: Plan) -> rpcnet::Result<Streaming<Event>>;
}

#[derive(Clone, Default)]
struct FeedHandler {
    /// The contexts of the calls of `download`.
    downloads: Arc<Mutex<Vec<Context>>>,
    /// Ends the streams of `download` in place of their items.
    failure: Option<Status>,
    has_lost_history: bool,
}

impl FeedHandler {
    fn download_count(&self) -> usize {
        self.downloads.lock().unwrap().len()
    }
}

impl Feed for FeedHandler {
    async fn follow(&self, plan: Plan, after: Option<Event>) -> Result<Streaming<Event>, String> {
        if self.has_lost_history && after.is_some() {
            return Err("the event is too old".to_owned());
        }
        Ok(plan.events(after.map(|event| event.id)))
    }

    async fn download(
        &self,
        after: Option<u32>,
        ctx: Context,
        plan: Plan,
    ) -> rpcnet::Result<Streaming<Event>> {
        self.downloads.lock().unwrap().push(ctx);
        let failure = self.failure.clone();
        Ok(plan.events(after).try_map(move |event| failure.clone().map_or(Ok(event), Err)))
    }

    async fn generate(&self, plan: Plan, so_far: Vec<u32>) -> rpcnet::Result<Streaming<u32>> {
        let mut sum = so_far.iter().copied().fold(0, u32::wrapping_add);
        Ok(plan.stream(so_far.len() as u32, move |_| next_token(&mut sum)))
    }

    async fn collect(&self, plan: Plan, so_far: Vec<Event>) -> rpcnet::Result<Streaming<Event>> {
        Ok(plan.events(so_far.last().map(|event| event.id)))
    }

    async fn follow_once(&self, plan: Plan) -> rpcnet::Result<Streaming<Event>> {
        Ok(plan.events(None))
    }
}

/// The modulus keeps the tokens different from each other.
fn next_token(sum: &mut u32) -> u32 {
    let token = *sum % 1_000_003 + 1;
    *sum = sum.wrapping_add(token);
    token
}

async fn start_worker(cluster: &TestCluster, label: &str, handler: &FeedHandler) -> TestNode {
    let service = FeedServer::new(handler.clone());
    cluster.node(label).serve(|server| server.service(service)).start().await
}

/// Workers with the same handler, and a client.
struct FeedCluster {
    cluster: TestCluster,
    client_node: TestNode,
    workers: Vec<TestNode>,
    handler: FeedHandler,
    feed: FeedClient<ResilientClient>,
}

impl FeedCluster {
    async fn new(worker_count: usize, handler: FeedHandler) -> Self {
        let cluster = TestCluster::new(7);
        let client_node = cluster.node("client").start().await;

        let mut workers = Vec::new();
        for index in 0..worker_count {
            workers.push(start_worker(&cluster, &format!("worker-{index}"), &handler).await);
        }
        cluster.converged().await;

        let feed = FeedClient::new(ResilientClient::new(client_node.registry()));
        Self { cluster, client_node, workers, handler, feed }
    }

    /// Returns the worker that has the only open stream.
    fn serving(&self) -> &TestNode {
        let workers = self.client_node.registry().workers();
        let busy = workers.iter().find(|worker| worker.in_flight() > 0).expect("a stream is open");
        self.workers.iter().find(|node| node.ip() == busy.addr.ip()).unwrap()
    }
}

/// Reads the events with these ids, and returns the longest wait.
async fn read_ids(events: &mut Streaming<Event>, ids: std::ops::Range<u32>) -> Duration {
    let mut longest = Duration::ZERO;
    for id in ids {
        let started_at = Instant::now();
        assert_eq!(events.next().await.expect("the stream has ended").unwrap().id, id);
        longest = longest.max(started_at.elapsed());
    }
    longest
}

/// Reads to the end of a stream that must fail.
async fn read_error<T>(mut items: Streaming<T>) -> Status {
    loop {
        if let Err(status) = items.next().await.expect("the stream looks complete") {
            assert!(items.next().await.is_none());
            return status;
        }
    }
}
