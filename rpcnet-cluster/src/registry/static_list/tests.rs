//! Tests of static lists whose DNS names change while calls are made.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{Server, ServerHandle, transport::memory::MemoryNetwork};

use super::{worker_list::WORKERS_MAX, *};
use crate::{ClusterEvent, LoadBalancing, ResilientClient, agent::resolver::ResolveFuture};

mod replacement;
mod runtimes;
mod streams;

const NAME: &str = "workers.example:80";

/// Resolves all names to the same addresses, which the test sets. `None` means that resolving fails. Never responds for
/// `hangs.example`.
#[derive(Debug, Clone, Default)]
struct TestResolver(Arc<Mutex<Option<Vec<SocketAddr>>>>);

impl TestResolver {
    fn set_hosts(&self, hosts: &[u8]) {
        *self.0.lock() = Some(hosts.iter().map(|host| addr(*host)).collect());
    }
}

impl Resolver for TestResolver {
    fn resolve(&self, name: String) -> ResolveFuture {
        if name.starts_with("hangs.") {
            return Box::pin(std::future::pending());
        }
        let found = self.0.lock().clone().ok_or(io::ErrorKind::TimedOut);
        Box::pin(std::future::ready(found.map_err(io::Error::from)))
    }
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 80))
}

/// Starts a worker whose method `whoami` returns its host number. The number of request bytes is the response time in
/// milliseconds.
async fn start_worker(network: &MemoryNetwork, host: u8) -> ServerHandle {
    let server = Server::builder().transport(network.host([10, 0, 0, host])).register(
        "whoami",
        move |bytes: Bytes| async move {
            tokio::time::sleep(Duration::from_millis(bytes.len() as u64)).await;
            Ok(Bytes::from(vec![host]))
        },
    );
    let server = server.bind("0.0.0.0:80").await.expect("the port is free");
    let handle = server.handle();
    tokio::spawn(server.serve());
    handle
}

/// Makes calls and returns the hosts that responded.
async fn responding_hosts(client: &ResilientClient, calls: usize) -> Vec<u8> {
    let mut hosts = Vec::new();
    for _ in 0..calls {
        hosts.push(client.call("whoami", Bytes::new()).await.expect("a worker responds")[0]);
    }
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

fn start_registry(network: &MemoryNetwork, names: &[&str], resolver: &TestResolver) -> WorkerRegistry {
    let builder = WorkerRegistry::static_list(names.iter().copied()).tag("role", "worker");
    let builder = builder.transport(network.host([10, 0, 0, 250])).resolver(resolver.clone());
    builder.balancing(LoadBalancing::RoundRobin).build()
}

#[tokio::test(start_paused = true)]
async fn workers_with_an_address_are_available_immediately() {
    let network = MemoryNetwork::new(7);
    for host in [1, 2] {
        start_worker(&network, host).await;
    }
    let registry = start_registry(&network, &["10.0.0.1:80", "10.0.0.2:80"], &TestResolver::default());
    assert_eq!(registry.worker_count(), 2);
    let client = ResilientClient::new(registry).select("role=worker").unwrap();
    assert_eq!(responding_hosts(&client, 4).await, [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn workers_follow_the_addresses_of_their_dns_name() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    for host in [1, 2, 3] {
        start_worker(&network, host).await;
    }
    resolver.set_hosts(&[1, 2]);
    let registry = start_registry(&network, &[NAME], &resolver);
    let client = ResilientClient::new(registry.clone());
    assert_eq!(responding_hosts(&client, 4).await, [1, 2], "a call waits until the name is resolved");
    let long = tokio::spawn({
        let client = client.clone();
        async move { client.call("whoami", vec![0; 9_000]).await }
    });
    tokio::time::sleep(Duration::from_secs(58)).await;
    let mut events = registry.subscribe();
    resolver.set_hosts(&[2, 3]);
    tokio::time::sleep(Duration::from_secs(3)).await;
    // Many calls, because a new worker gets few calls at first.
    assert_eq!(responding_hosts(&client, 200).await, [2, 3]);
    assert!(long.await.expect("no panic").is_ok(), "a removed worker finishes its calls");
    let mut left = Vec::new();
    while left.is_empty() {
        if let Some(ClusterEvent::NodeLeft(node)) = events.recv().await {
            left.push(node.rpc_addr);
        }
    }
    assert_eq!(left, [Some(addr(1))], "the worker has left, not failed");
}

#[tokio::test(start_paused = true)]
async fn workers_that_a_name_gains_are_listed_within_five_seconds() {
    let resolver = TestResolver::default();
    resolver.set_hosts(&[1]);
    let registry = start_registry(&MemoryNetwork::new(7), &[NAME], &resolver);
    tokio::time::sleep(Duration::from_millis(10)).await;

    resolver.set_hosts(&[1, 2, 3]);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(registry.worker_count(), 3);
}

#[tokio::test(start_paused = true)]
async fn subscriptions_end_after_a_lookup_has_panicked() {
    #[derive(Debug)]
    struct PanickingResolver;

    impl Resolver for PanickingResolver {
        fn resolve(&self, _: String) -> ResolveFuture {
            Box::pin(async { panic!("the test requested a panic") })
        }
    }

    let builder = WorkerRegistry::static_list([NAME]).transport(MemoryNetwork::new(7).host([10, 0, 0, 250]));
    let mut events = builder.resolver(PanickingResolver).build().subscribe();
    assert!(tokio::time::timeout(Duration::from_secs(60), events.recv()).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_last_addresses_stay_valid_while_resolving_fails() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    start_worker(&network, 1).await;
    resolver.set_hosts(&[1]);
    let registry = start_registry(&network, &[NAME], &resolver);
    let client = ResilientClient::new(registry.clone());
    assert_eq!(responding_hosts(&client, 1).await, [1]);
    for result in [None, Some(Vec::new()), Some(vec![SocketAddr::from(([0, 0, 0, 0], 80))])] {
        *resolver.0.lock() = result;
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(responding_hosts(&client, 1).await, [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_name_of_an_unreachable_worker_is_resolved_again_within_seconds() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    start_worker(&network, 2).await;
    resolver.set_hosts(&[1]);
    let registry = start_registry(&network, &[NAME], &resolver);
    let client = ResilientClient::new(registry).ready_timeout(Duration::from_secs(1));
    assert!(client.call("whoami", Bytes::new()).await.is_err(), "no worker is running");
    resolver.set_hosts(&[2]);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(responding_hosts(&client, 1).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn all_registries_derive_the_same_id_from_an_address() {
    let network = MemoryNetwork::new(7);
    let ids = || -> Vec<_> {
        let registry = start_registry(&network, &["10.0.0.1:80", "10.0.0.2:80"], &TestResolver::default());
        registry.workers().iter().map(|worker| worker.id).collect()
    };
    assert_eq!(ids(), ids());
    assert_ne!(ids()[0], ids()[1]);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_lookup_does_not_delay_other_workers() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    for host in [1, 2, 3] {
        start_worker(&network, host).await;
    }
    resolver.set_hosts(&[1]);
    let registry = start_registry(&network, &["hangs.example:80", NAME, "10.0.0.2:80"], &resolver);
    let client = ResilientClient::new(registry);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(responding_hosts(&client, 4).await, [1, 2]);
    resolver.set_hosts(&[3]);
    tokio::time::sleep(Duration::from_secs(62)).await;
    assert_eq!(responding_hosts(&client, 200).await, [2, 3], "the other name is still resolved");
}

#[tokio::test(start_paused = true)]
async fn too_many_addresses_are_truncated_and_known_workers_stay() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    let addresses_from = |from: u32| {
        let addr = |number: u32| SocketAddr::from(((0x0a01_0000 + number).to_be_bytes(), 80));
        Some((from..16_000).map(addr).collect())
    };
    *resolver.0.lock() = addresses_from(5_000);
    let registry = start_registry(&network, &[NAME], &resolver);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut events = registry.subscribe();
    let ids =
        |registry: &WorkerRegistry| -> Vec<_> { registry.workers().iter().map(|worker| worker.id).collect() };
    let ids_before = ids(&registry);
    assert_eq!(ids_before.len(), WORKERS_MAX);
    for _ in 0..WORKERS_MAX {
        assert!(
            matches!(events.recv().await, Some(ClusterEvent::NodeJoined(_))),
            "the current nodes come first"
        );
    }
    *resolver.0.lock() = addresses_from(0);
    tokio::time::sleep(Duration::from_secs(62)).await;
    assert!(ids(&registry) == ids_before, "known workers stay, although there are lower addresses now");
    let event = tokio::time::timeout(Duration::from_secs(1), events.recv()).await;
    assert!(event.is_err(), "no worker was added or removed: {event:?}");
}

#[tokio::test(start_paused = true)]
async fn workers_that_leave_and_return_repeatedly_stay_usable() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    for host in [1, 2] {
        start_worker(&network, host).await;
    }
    resolver.set_hosts(&[1, 2]);
    let registry = start_registry(&network, &[NAME], &resolver);
    let client = ResilientClient::new(registry.clone());
    assert_eq!(responding_hosts(&client, 4).await, [1, 2]);
    for round in 0..20 {
        resolver.set_hosts(if round % 2 == 0 { &[1] } else { &[1, 2] });
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(registry.worker_count(), 1 + round % 2, "round {round}");
        assert!(responding_hosts(&client, 4).await.starts_with(&[1]));
    }
    assert_eq!(responding_hosts(&client, 200).await, [1, 2]);
    assert!(registry.workers().iter().all(|worker| worker.in_flight() == 0 && worker.is_healthy()));
}

#[tokio::test(start_paused = true)]
async fn the_first_broadcast_waits_a_limited_time_for_dns_names() {
    let (network, resolver) = (MemoryNetwork::new(7), TestResolver::default());
    for host in [1, 2] {
        start_worker(&network, host).await;
    }
    resolver.set_hosts(&[2]);
    // Connecting and calling take 5 ms.
    for (name, responses, millis) in [(NAME, 2, 5), ("hangs.example:80", 1, 505)] {
        let client = ResilientClient::new(start_registry(&network, &["10.0.0.1:80", name], &resolver));
        let started_at = tokio::time::Instant::now();
        let broadcast = client.broadcast("role", |worker| async move { worker.call("whoami", "").await });
        let results = broadcast.unwrap().timeout(Duration::from_secs(1)).await;
        assert_eq!(results.iter().filter(|(_, result)| result.is_ok()).count(), responses);
        assert_eq!(started_at.elapsed(), Duration::from_millis(millis));
    }
}
