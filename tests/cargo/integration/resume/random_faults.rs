//! Numbered items pass through random faults. `RPCNET_LONG_TESTS=1` runs 1000 seeds.

use std::sync::atomic::{AtomicUsize, Ordering};

use fastrand::Rng;
use rpcnet_cluster::testkit::for_each_seed;
use tokio::task::JoinSet;

use super::{versions::newer, *};

const FAULT_COUNT: usize = 5;
/// At most one stream in this many seeds may end because three of its workers have failed in a row.
const SEEDS_PER_ENDED_STREAM: u64 = 50;

#[test]
fn no_item_is_lost_repeated_or_reordered() {
    let seed_count = if std::env::var_os("RPCNET_LONG_TESTS").is_some() { 1000 } else { 12 };
    let ended = &AtomicUsize::new(0);
    for_each_seed(
        0..seed_count,
        |seed| async move { _ = ended.fetch_add(run(seed).await, Ordering::Relaxed) },
    );

    let ended = ended.load(Ordering::Relaxed) as u64;
    assert!(ended <= seed_count.div_ceil(SEEDS_PER_ENDED_STREAM), "{ended} streams have ended early");
}

/// Returns the number of streams that have ended early.
async fn run(seed: u64) -> usize {
    let mut random = Rng::with_seed(seed);
    let cluster = TestCluster::new(seed);
    let client_node = cluster.node("client").start().await;

    let mut workers = Vec::new();
    for label in ["a", "b", "c"] {
        workers.push(start_any_version(&cluster, label, &mut random).await);
    }
    cluster.converged().await;

    let feed = FeedClient::new(ResilientClient::new(client_node.registry()));
    let (mut readers, losses) = (JoinSet::new(), Arc::<AtomicUsize>::default());
    for kind in 0..6 {
        readers.spawn(read_stream(feed.clone(), kind % 3, Arc::clone(&losses), random.fork()));
    }

    for _ in 0..FAULT_COUNT {
        sleep(Duration::from_millis(random.u64(50..3000))).await;
        let worker = workers.swap_remove(random.usize(..workers.len()));
        let duration = Duration::from_millis(random.u64(100..12_000));

        let fault = random.u8(..5);
        losses.fetch_add(usize::from(fault != 1), Ordering::Relaxed);

        let has_stopped = match fault {
            0 => {
                worker.kill();
                true
            }
            1 => {
                assert_eq!(worker.drain(GRACE).await.calls_aborted, 0);
                true
            }
            2 => {
                worker.pause();
                sleep(duration).await;
                worker.resume();
                false
            }
            _ => {
                let others = workers.iter().filter(|_| fault == 3).chain([&client_node]);
                cluster.partition(&[&worker], &Vec::from_iter(others));
                sleep(duration).await;
                cluster.heal();
                false
            }
        };
        workers.push(if has_stopped {
            start_any_version(&cluster, worker.label(), &mut random).await
        } else {
            worker
        });
    }
    readers.join_all().await.into_iter().filter(|is_complete| !is_complete).count()
}

async fn start_any_version(cluster: &TestCluster, label: &str, random: &mut Rng) -> TestNode {
    if random.bool() {
        return start_worker(cluster, label, &FeedHandler::default()).await;
    }
    cluster.node(label).serve(|server| server.service(newer::FeedServer::new(newer::Handler))).start().await
}

/// Reads a stream with pauses, and returns whether it was complete. `losses` counts the faults other than drains.
async fn read_stream(
    feed: FeedClient<ResilientClient>,
    kind: u8,
    losses: Arc<AtomicUsize>,
    mut random: Rng,
) -> bool {
    // A fast writer of large items fills the window of its stream.
    let plan = match random.u8(..4) {
        0 => Plan { count: 12, interval: Duration::ZERO, bytes: 80 << 10 },
        _ => Plan { count: 40, interval: Duration::from_millis(random.u64(100..900)), bytes: 3 },
    };

    let mut sum = 0;
    let expected =
        Vec::from_iter((0..plan.count).map(|id| if kind == 2 { next_token(&mut sum) } else { id }));
    let mut items = match kind {
        0 => feed.follow(plan, None).await.unwrap().try_map(|event| Ok(event.id)),
        1 => feed.download(None, plan).await.unwrap().try_map(|event| Ok(event.id)),
        _ => feed.generate(plan, Vec::new()).await.unwrap(),
    };

    let mut received = Vec::new();
    let mut losses_at_item = 0;
    while let Some(item) = items.next().await {
        let losses = losses.load(Ordering::Relaxed);
        match item {
            Ok(item) => received.push(item),
            // Three workers have failed before the next item, as if it crashed them. The first can have failed before the last item
            // was read.
            Err(status) if losses >= 3.max(losses_at_item + 2) => {
                assert!(status.message().contains("times without a new item"), "{status}");
                assert_eq!(received, expected[..received.len()]);
                return false;
            }
            Err(status) => panic!("{status}"),
        }
        losses_at_item = losses;

        if plan.interval.is_zero() || random.u8(..10) == 0 {
            sleep(Duration::from_millis(random.u64(..4000))).await;
        }
    }
    assert_eq!(received, expected);
    true
}
