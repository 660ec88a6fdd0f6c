//! Tests of a DNS name whose servers are replaced.

use rpcnet::{CallOptions, ServerHandle};
use tokio::time::{Instant, sleep};

use super::*;

/// Starts the old servers 1 and 2, the new servers 3 and 4, and a client that is connected to the old ones.
async fn start_servers(resolver: &TestResolver) -> (MemoryNetwork, Vec<ServerHandle>, ResilientClient) {
    fastrand::seed(7);
    let network = MemoryNetwork::new(7);
    let mut old_servers = Vec::new();
    for host in 1..=4 {
        old_servers.push(start_worker(&network, host).await);
    }
    old_servers.truncate(2);

    resolver.set_hosts(&[1, 2]);
    let client = ResilientClient::new(start_registry(&network, &[NAME], resolver));
    assert_eq!(responding_hosts(&client, 4).await, [1, 2]);
    (network, old_servers, client)
}

fn start_draining(servers: Vec<ServerHandle>) {
    for server in servers {
        tokio::spawn(async move { server.drain(Duration::from_secs(30)).await });
    }
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_or_waits_while_the_old_servers_drain() {
    let resolver = TestResolver::default();
    let (_network, old_servers, client) = start_servers(&resolver).await;
    let client = client.with(CallOptions::new().idempotent(true).timeout(Duration::from_millis(200)));

    resolver.set_hosts(&[3, 4]);
    start_draining(old_servers);

    for _ in 0..160 {
        assert!(client.call("whoami", "").await.expect("a new server responds")[0] >= 3);
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_call_that_a_draining_server_rejects_causes_a_lookup() {
    let resolver = TestResolver::default();
    let (_network, mut old_servers, client) = start_servers(&resolver).await;
    let first = client.registry().workers().into_iter().find(|worker| worker.addr == addr(1)).unwrap();

    resolver.set_hosts(&[3]);
    start_draining(vec![old_servers.remove(0)]);
    let error = first.call("whoami", "").await.expect_err("the call crosses the notice of the server");
    assert!(error.to_string().contains("draining"), "{error}");

    sleep(Duration::from_millis(1)).await;
    assert_eq!(responding_hosts(&client, 4).await, [3]);
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_name_that_changes_after_the_old_servers_have_stopped() {
    let resolver = TestResolver::default();
    let (network, _, client) = start_servers(&resolver).await;

    [1, 2].into_iter().for_each(|host| network.kill(addr(host).ip()));
    sleep(Duration::from_millis(10)).await;
    let stopped_at = Instant::now();
    let change_name = async {
        sleep(Duration::from_millis(700)).await;
        resolver.set_hosts(&[3]);
    };

    assert_eq!(tokio::join!(responding_hosts(&client, 1), change_name).0, [3]);
    assert!(stopped_at.elapsed() < Duration::from_millis(1_100), "{:?}", stopped_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_name_whose_first_lookup_fails() {
    let network = MemoryNetwork::new(7);
    let resolver = TestResolver::default();
    start_worker(&network, 1).await;
    let client = ResilientClient::new(start_registry(&network, &[NAME], &resolver));

    sleep(Duration::from_millis(100)).await;
    resolver.set_hosts(&[1]);
    assert_eq!(responding_hosts(&client, 1).await, [1]);
}

/// Returns the hosts that a broadcast has reached, or `None` for each failed call.
async fn broadcast_hosts(client: &ResilientClient) -> Vec<Option<u8>> {
    let broadcast = client.broadcast("role", |worker| async move { worker.call("whoami", "").await });
    let mut hosts =
        Vec::from_iter(broadcast.unwrap().await.into_iter().map(|(_, result)| Some(result.ok()?[0])));

    hosts.sort_unstable();
    hosts
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_reaches_the_servers_that_have_replaced_the_old_ones() {
    for has_stopped in [false, true] {
        let resolver = TestResolver::default();
        let (network, _, client) = start_servers(&resolver).await;

        resolver.set_hosts(&[3, 4]);
        [1, 2].into_iter().filter(|_| has_stopped).for_each(|host| network.kill(addr(host).ip()));
        sleep(Duration::from_secs(10)).await;

        assert_eq!(broadcast_hosts(&client).await, [Some(3), Some(4)]);
    }
}

/// Counts the lookups. Only the first ones get a response.
#[derive(Debug)]
struct FailingResolver {
    lookups: Arc<Mutex<usize>>,
    responses: usize,
}

impl Resolver for FailingResolver {
    fn resolve(&self, _: String) -> ResolveFuture {
        *self.lookups.lock() += 1;
        if *self.lookups.lock() > self.responses {
            return Box::pin(std::future::pending());
        }
        Box::pin(std::future::ready(Ok(vec![addr(1)])))
    }
}

#[tokio::test(start_paused = true)]
async fn broadcasts_cause_two_lookups_per_second_and_continue_while_dns_hangs() {
    let network = MemoryNetwork::new(7);
    start_worker(&network, 1).await;

    let lookups = Arc::default();
    let resolver = FailingResolver { lookups: Arc::clone(&lookups), responses: 5 };
    let registry = WorkerRegistry::static_list([NAME]).tag("role", "worker").resolver(resolver);
    let client = ResilientClient::new(registry.transport(network.host([10, 0, 0, 250])).build());

    let broadcast_millis = async || {
        let started_at = Instant::now();
        assert_eq!(broadcast_hosts(&client).await, [Some(1)]);
        started_at.elapsed().as_millis()
    };

    let started_at = Instant::now();
    while started_at.elapsed() < Duration::from_millis(2_250) {
        assert!(broadcast_millis().await < 10);
    }
    assert_eq!(*lookups.lock(), 5);

    sleep(Duration::from_secs(1)).await;
    assert!((1_000..1_010).contains(&broadcast_millis().await), "the lookup hangs");
    sleep(Duration::from_secs(10)).await;
    assert!(broadcast_millis().await < 10, "the lookup has failed");
}

/// Responds after 100 ms.
#[derive(Debug)]
struct SlowResolver(TestResolver);

impl Resolver for SlowResolver {
    fn resolve(&self, name: String) -> ResolveFuture {
        let result = self.0.resolve(name);
        Box::pin(async move {
            sleep(Duration::from_millis(100)).await;
            result.await
        })
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_is_loading_during_the_lookup_after_a_failure_unless_dns_is_down() {
    let resolver = TestResolver::default();
    resolver.set_hosts(&[1]);
    let registry = WorkerRegistry::static_list([NAME]).resolver(SlowResolver(resolver.clone())).build();
    registry.wait_until_fresh().await;

    resolver.set_hosts(&[2]);
    registry.report_failure(&registry.workers()[0]);
    sleep(Duration::from_millis(1)).await;
    registry.wait_until_fresh().await;
    assert_eq!(registry.workers()[0].addr, addr(2));

    *resolver.0.lock() = None;
    sleep(Duration::from_secs(1)).await;
    for _ in 0..100 {
        registry.report_failure(&registry.workers()[0]);
        sleep(Duration::from_millis(30)).await;
        assert!(!registry.snapshot().is_loading);
    }
}
