//! Tests of registries in processes that are not members of the cluster.

use std::{collections::BTreeSet, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use rpcnet::{
    Address, CallOptions, Codec, Server, ServerHandle, Streaming,
    transport::{BoxFuture, BoxStream, Listener, Transport, memory::MemoryHost},
};

use super::{
    delta_applier::DeltaApplier, feed::FeedPublisher, protocol::FeedUpdate, service::stream_updates,
};
use crate::{
    ClusterEvent, ResilientClient, WorkerRegistry,
    agent::resolver::{ResolveFuture, Resolver},
    registry::testing::{TestSource, TestSourceHandle, node},
    testkit::{TestCluster, TestNode},
};

mod restarts;

/// The port of the registry feed.
const FEED_PORT: u16 = 7100;

async fn start_worker(cluster: &TestCluster, label: &str) -> TestNode {
    let worker = cluster.node(label).tag("role", "worker");
    worker.serve(|server| server.register("echo", |bytes| async move { Ok(bytes) })).start().await
}

/// Serves the registry feed of a node.
async fn serve_feed(cluster: &TestCluster, node: &TestNode) -> ServerHandle {
    let host = cluster.network().host(node.ip());
    let mut server = Server::builder().transport(host).bind(feed_addr(node)).await.expect("the port is free");
    server.service(WorkerRegistry::feed_service(node.membership())).expect("the server has no other service");
    let handle = server.handle();
    tokio::spawn(server.serve());
    handle
}

fn feed_addr(node: &TestNode) -> SocketAddr {
    SocketAddr::new(node.ip(), FEED_PORT)
}

/// Starts two members, of which the first serves its registry feed, and two workers.
async fn start_cluster() -> (TestCluster, TestNode, TestNode) {
    let cluster = TestCluster::new(7);
    let first = cluster.node("first").start().await;
    let second = cluster.node("second").start().await;
    start_worker(&cluster, "a").await;
    start_worker(&cluster, "b").await;
    cluster.converged().await;
    serve_feed(&cluster, &first).await;
    (cluster, first, second)
}

async fn start_follower(cluster: &TestCluster, nodes: &[&TestNode]) -> WorkerRegistry {
    let host = cluster.network().host([10, 9, 0, 1]);
    let registry = WorkerRegistry::remote(nodes.iter().map(|node| feed_addr(node))).transport(host).build();
    registry.wait_until_fresh().await;
    registry
}

fn worker_labels(registry: &WorkerRegistry) -> Vec<String> {
    let mut labels: Vec<_> = registry.workers().iter().map(|worker| worker.label.to_string()).collect();
    labels.sort();
    labels
}

/// Waits until the registry has exactly these workers.
async fn wait_for_workers(registry: &WorkerRegistry, expected: &[&str]) {
    let matches = async {
        while worker_labels(registry) != expected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(60), matches).await;
    assert!(result.is_ok(), "the workers are {:?}, expected {expected:?}", worker_labels(registry));
}

async fn can_call(registry: &WorkerRegistry) -> bool {
    let client = ResilientClient::new(registry.clone()).select("role=worker").expect("a valid selector");
    client.call("echo", vec![1]).await.is_ok()
}

/// Returns the events that have been received, as text.
async fn received_events(registry: &WorkerRegistry, events: &mut crate::RegistryEvents) -> Vec<String> {
    let mut received = Vec::new();
    while let Ok(Some(event)) = tokio::time::timeout(Duration::from_millis(1), events.recv()).await {
        received.push(match event {
            ClusterEvent::NodeJoined(node) => format!("+{}", node.label),
            ClusterEvent::NodeFailed(node) => format!("-{}", node.label),
            ClusterEvent::NodeLeft(node) => format!("left {}", node.label),
            ClusterEvent::NodeSuspected { node, .. } => format!("?{}", node.label),
            other => format!("{other:?}"),
        });
    }
    assert!(registry.worker_count() < 100, "the cluster is small");
    received
}

#[tokio::test(start_paused = true)]
async fn a_remote_registry_follows_all_changes() {
    let (cluster, first, _) = start_cluster().await;
    let registry = start_follower(&cluster, &[&first]).await;
    assert_eq!(
        (worker_labels(&registry), registry.staleness()),
        (vec!["a".to_owned(), "b".to_owned()], None)
    );
    assert!(can_call(&registry).await);
    let c = start_worker(&cluster, "c").await;
    wait_for_workers(&registry, &["a", "b", "c"]).await;
    c.membership().set_tag("gpu", "yes").await.expect("the tag fits into a datagram");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        registry.select_worker(Some("gpu")).map(|worker| worker.id).ok(),
        Some(c.membership().local_node_id())
    );
    let mut events = registry.subscribe();
    assert_eq!(received_events(&registry, &mut events).await.len(), 5, "the current nodes come first");
    c.kill();
    wait_for_workers(&registry, &["a", "b"]).await;
    let received = received_events(&registry, &mut events).await;
    assert_eq!(received.last().map(String::as_str), Some("-c"), "{received:?}");
    assert!(can_call(&registry).await);
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_of_the_followed_node_only_differences_are_reported() {
    let (cluster, first, second) = start_cluster().await;
    let registry = start_follower(&cluster, &[&first, &second]).await;
    // Served only now, so that the registry follows the first node.
    serve_feed(&cluster, &second).await;
    let mut events = registry.subscribe();
    assert_eq!(received_events(&registry, &mut events).await.len(), 4);
    first.kill();
    start_worker(&cluster, "c").await;
    wait_for_workers(&registry, &["a", "b", "c"]).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(registry.staleness(), None);
    let received = received_events(&registry, &mut events).await;
    let once: BTreeSet<_> = received.iter().cloned().collect();
    assert_eq!(
        (received.len(), once.contains("+c"), once.contains("-first")),
        (once.len(), true, true),
        "{received:?}"
    );
    assert!(!["+a", "+b", "-a", "-b"].iter().any(|event| once.contains(*event)), "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn addresses_that_stay_down_do_not_prolong_an_outage() {
    let (cluster, _first, second) = start_cluster().await;
    let addresses = (FEED_PORT..FEED_PORT + 20).map(|port| SocketAddr::new(second.ip(), port));
    let follow = |host| {
        WorkerRegistry::remote(addresses.clone()).transport(cluster.network().host([10, 9, 0, host])).build()
    };
    let registries = [1, 2, 3, 4].map(follow);
    tokio::time::sleep(Duration::from_secs(30)).await;

    serve_feed(&cluster, &second).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert_eq!(registries.map(|registry| registry.staleness()), [None; 4]);
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_node_is_replaced_within_twenty_seconds() {
    let (cluster, first, second) = start_cluster().await;
    let registry = start_follower(&cluster, &[&first, &second]).await;
    serve_feed(&cluster, &second).await;
    first.pause();
    tokio::time::sleep(Duration::from_secs(20)).await;
    start_worker(&cluster, "c").await;
    wait_for_workers(&registry, &["a", "b", "c"]).await;
    assert_eq!(registry.staleness(), None);
}

#[tokio::test(start_paused = true)]
async fn while_no_node_is_reachable_the_registry_is_stale_and_keeps_its_workers() {
    let (cluster, first, _) = start_cluster().await;
    let registry = start_follower(&cluster, &[&first]).await;
    first.kill();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(registry.staleness().is_some_and(|age| age > Duration::from_secs(59)));
    assert_eq!(worker_labels(&registry), ["a", "b"]);
    assert!(can_call(&registry).await);
    start_worker(&cluster, "c").await;
    let first = cluster.node("first").start().await;
    serve_feed(&cluster, &first).await;
    tokio::time::timeout(Duration::from_secs(15), registry.wait_until_fresh())
        .await
        .expect("the delay between attempts is at most 5 s");
    wait_for_workers(&registry, &["a", "b", "c"]).await;
}

#[tokio::test(start_paused = true)]
async fn when_the_followed_node_leaves_another_is_followed() {
    let (cluster, first, second) = start_cluster().await;
    let registry = start_follower(&cluster, &[&first, &second]).await;
    serve_feed(&cluster, &second).await;
    first.membership().leave().await;
    start_worker(&cluster, "c").await;
    wait_for_workers(&registry, &["a", "b", "c"]).await;
}

#[tokio::test(start_paused = true)]
async fn draining_the_followed_node_does_not_wait_for_remote_registries() {
    let (cluster, _, second) = start_cluster().await;
    let third = cluster.node("third").start().await;
    cluster.converged().await;
    let server = serve_feed(&cluster, &second).await;
    let registry = start_follower(&cluster, &[&second, &third]).await;
    // Served only now, so that the registry follows the second node.
    serve_feed(&cluster, &third).await;
    let started_at = tokio::time::Instant::now();
    let report = second.membership().drain(&server, Duration::from_secs(15)).await;
    assert_eq!(report.calls_aborted, 0);
    let expected_max = crate::ClusterMembership::DRAIN_NOTICE + Duration::from_secs(4);
    assert!(started_at.elapsed() < expected_max, "the drain took {:?}", started_at.elapsed());
    assert_eq!(registry.staleness(), None, "the registry follows the third node");
    start_worker(&cluster, "c").await;
    wait_for_workers(&registry, &["a", "b", "c"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_not_joined_rejects_remote_registries() {
    let cluster = TestCluster::new(7);
    let [first, second] = [cluster.node("first").start().await, cluster.node("second").start().await];
    cluster.converged().await;
    second.kill();
    first.kill();
    let alone = cluster.node("second").start().await;
    serve_feed(&cluster, &alone).await;
    let host = cluster.network().host([10, 9, 0, 1]);
    let registry = WorkerRegistry::remote([feed_addr(&alone)]).transport(host).build();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(registry.staleness().is_some());
    cluster.node("first").start().await;
    tokio::time::timeout(Duration::from_secs(30), registry.wait_until_fresh())
        .await
        .expect("the node has joined");
}

#[tokio::test(start_paused = true)]
async fn the_background_task_ends_with_the_last_handle() {
    let (cluster, _, second) = start_cluster().await;
    let server = serve_feed(&cluster, &second).await;
    let client = ResilientClient::new(start_follower(&cluster, &[&second]).await);
    assert!(client.with(CallOptions::new()).call("echo", vec![1]).await.is_ok());
    assert_eq!(server.load().connections(), 1);

    drop(client);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(server.load().connections(), 0);
}

/// Starts a feed whose events come from the test, with one node.
async fn start_feed() -> (Arc<FeedPublisher>, TestSourceHandle) {
    let (source, handle) = TestSource::new();
    let feed = FeedPublisher::start(source);
    handle.send(ClusterEvent::NodeJoined(node(1, 1)));
    tokio::time::sleep(Duration::from_millis(1)).await;
    (feed, handle)
}

#[tokio::test(start_paused = true)]
async fn changes_and_snapshots_are_encoded_once_for_all_subscribers() {
    let (feed, handle) = start_feed().await;
    let mut subscriptions: Vec<_> =
        (0..1_000).map(|_| feed.subscribe().expect("the feed is running")).collect();
    assert!(subscriptions.iter().all(|(snapshot, _)| Arc::ptr_eq(snapshot, &subscriptions[0].0)));
    handle.send(ClusterEvent::NodeSuspected { node: node(1, 1), phi: 9.0 });
    let mut addresses = BTreeSet::new();
    for (_, changes) in &mut subscriptions {
        addresses.insert(changes.recv().await.expect("the change is published").as_ptr());
    }
    assert_eq!(addresses.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_subscriber_gets_a_new_snapshot() {
    let (feed, handle) = start_feed().await;
    let (sender, mut stream) = Streaming::<Bytes>::channel(1);
    tokio::spawn(stream_updates(Arc::clone(&feed), sender, std::future::pending()));
    for round in 0..2_000 {
        let node = node(1, 1);
        let suspected = ClusterEvent::NodeSuspected { node: node.clone(), phi: 9.0 };
        handle.send(if round % 2 == 0 { suspected } else { ClusterEvent::NodeRecovered(node) });
        // Separately, because changes in one batch can cancel each other out.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    handle.send(ClusterEvent::NodeJoined(node(2, 1)));
    tokio::time::sleep(Duration::from_millis(1)).await;
    let (mut applier, mut snapshot_count, mut update_count, mut events) =
        (DeltaApplier::default(), 0, 0, Vec::new());
    while events.last() != Some(&ClusterEvent::NodeJoined(node(2, 1))) {
        let update = stream.next().await.expect("the feed is running");
        let update: FeedUpdate =
            Codec::Bincode.decode(&update.expect("the item is complete")).expect("the message is valid");
        snapshot_count += u32::from(matches!(update, FeedUpdate::Snapshot { .. }));
        update_count += 1;
        events
            .extend(applier.handle_update(std::time::Instant::now(), update).expect("no message is missing"));
    }
    assert!(snapshot_count == 2 && update_count < 10, "{snapshot_count} snapshots, {update_count} messages");
}

#[tokio::test(start_paused = true)]
async fn after_a_lag_only_differences_are_published() {
    let (feed, handle) = start_feed().await;
    let (_, mut changes) = feed.subscribe().expect("the feed is running");
    let repeated = [ClusterEvent::Lagged { dropped: 9 }, ClusterEvent::NodeJoined(node(1, 1))];
    repeated.into_iter().for_each(|event| handle.send(event));
    handle.send(ClusterEvent::NodeJoined(node(2, 1)));
    let mut applier = DeltaApplier::default();
    for chunk in feed.subscribe().expect("the feed is running").0.iter() {
        applier
            .handle_update(
                std::time::Instant::now(),
                Codec::Bincode.decode(chunk).expect("the chunk is valid"),
            )
            .expect("the chunk is applied");
    }
    let change = changes.recv().await.expect("the change is published");
    let events = applier.handle_update(
        std::time::Instant::now(),
        Codec::Bincode.decode(&change).expect("the message is valid"),
    );
    assert_eq!(events, Ok(vec![ClusterEvent::NodeJoined(node(2, 1))]));
}

/// A DNS name with several addresses, and a transport that connects to the first one.
#[derive(Debug, Clone)]
struct TestName(MemoryHost, Vec<SocketAddr>);

impl Resolver for TestName {
    fn resolve(&self, _: String) -> ResolveFuture {
        Box::pin(std::future::ready(Ok(self.1.clone())))
    }
}

impl Transport for TestName {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move { self.0.connect(&to.socket_addr().unwrap_or(self.1[0]).into()).await })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(at)
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_provides_the_list_if_any_of_its_addresses_has_a_feed() {
    let (cluster, first, second) = start_cluster().await;
    let without_feed = Server::builder().transport(cluster.network().host(second.ip()));
    tokio::spawn(without_feed.bind(feed_addr(&second)).await.expect("the port is free").serve());

    let connect = |nodes: &[&TestNode]| {
        let addrs = nodes.iter().map(|node| feed_addr(node)).collect();
        let name = TestName(cluster.network().host([10, 9, 0, 1]), addrs);

        let mut registry = WorkerRegistry::remote(["workers.example:7100"]).transport(name.clone());
        registry.access.resolver = Arc::new(name);
        registry.connect()
    };

    let registry = connect(&[&second, &first]).await.expect("the second address has a feed");
    assert_eq!(worker_labels(&registry), ["a", "b"]);

    let error = connect(&[&second]).await.expect_err("no address has a feed");
    assert!(error.message().contains("serves no list of workers"), "{error}");

    let loading = cluster.node("loading").start().await;
    let server = Server::builder().transport(cluster.network().host(loading.ip()));
    let _starting = server.bind(feed_addr(&loading)).await.expect("the port is free").reply_starting();
    connect(&[&loading, &second, &first]).await.expect("the last address has a feed");
}
