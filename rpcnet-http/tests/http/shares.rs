//! Tenants that share the limits of a gateway and of its worker.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::join_all, stream};
use rpcnet::{
    Address, CacheLimits, CallOptions, Channel, Identity, Limits, Server, ServerBuilder,
    schema::Schema,
    transport::{BoxFuture, BoxStream, Listener, Transport, memory::MemoryNetwork},
};
use rpcnet_cluster::{Hedge, ListedWorker, LoadBalancing, ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tower::Service;
use uuid::Uuid;

use crate::{
    clients::{JSON, call, request},
    files::{self, FilesClient, Gate, SOON},
    test_server::{ANY_PORT, ShopClient, add_shop},
};

const WORKER: &str = "10.0.0.1:80";
const OTHER_WORKER: &str = "10.0.0.3:80";
const PHOTO_BYTES: usize = 3_000_000;

/// A worker behind two gateways: an HTTP port, and a service with a channel. Runs in virtual time.
struct TestSystem {
    network: MemoryNetwork,
    gateway: HttpServer,
    channel: Channel,
    gate: Arc<Gate>,
}

/// Returns settings in which the token of each tenant is its name.
fn with_tenants() -> HttpServerBuilder {
    HttpServer::builder().bearer_tokens(["ann", "bob", "eve"].map(|name| (name, name))).unwrap()
}

fn on_behalf_of(tenant: &str) -> CallOptions {
    CallOptions::new().on_behalf_of(&Identity::new(tenant))
}

fn with_two_slots() -> ServerBuilder {
    Server::builder().slots("photos", 2, ["Files/lock"])
}

impl TestSystem {
    async fn start(http: HttpServerBuilder, server: ServerBuilder) -> Self {
        let network = MemoryNetwork::new(7);
        let (server, gate) = files::add_service(server.allow_on_behalf(["gateway"]));
        tokio::spawn(server.transport(network.host([10, 0, 0, 1])).bind(WORKER).await.unwrap().serve());

        let host = network.host([10, 0, 0, 2]).with_identity(Some(Identity::new("gateway")));
        let channel = Channel::builder(WORKER).transport(host.clone()).connect().await.unwrap();
        let registry = WorkerRegistry::static_list([WORKER]).transport(host).build();

        let http = http.forwarded_services(Schema::of::<FilesClient>()).forward_identities();
        let gateway = http.build().await.unwrap();
        gateway.set_client(&ResilientClient::new(registry));
        Self { network, gateway, channel, gate }
    }

    /// Sends a text of `bytes` to the HTTP port, and returns the status.
    fn post(&self, tenant: &str, method: &str, bytes: usize) -> impl Future<Output = u16> + use<> {
        let body = format!(r#"{{"text":"{}"}}"#, "x".repeat(bytes));
        let request = call(method, &[&format!("Authorization: Bearer {tenant}")], body);
        let response = self.gateway.service().call(request);
        async { response.await.unwrap().status().as_u16() }
    }

    /// Starts HTTP requests that wait at the gate.
    async fn post_locks(&self, tenant: &str, count: usize, bytes: usize) -> JoinSet<u16> {
        let requests = (0..count).map(|_| self.post(tenant, "lock", bytes)).collect();
        sleep(Duration::from_secs(1)).await;
        requests
    }

    fn client(&self, tenant: &str) -> FilesClient {
        FilesClient::new(self.channel.clone()).with(on_behalf_of(tenant))
    }

    /// Starts calls of the service that wait at the gate.
    async fn call_locks(&self, tenant: &str, count: usize, bytes: usize) -> JoinSet<()> {
        let lock = |client: FilesClient| async move { client.lock(Some("x".repeat(bytes))).await.unwrap() };
        let calls = (0..count).map(|_| lock(self.client(tenant))).collect();
        sleep(Duration::from_secs(1)).await;
        calls
    }

    async fn uploads_at_once(&self, tenant: &str, bytes: usize) -> bool {
        timeout(SOON, self.client(tenant).upload("x".repeat(bytes))).await.map(Result::unwrap).is_ok()
    }
}

#[tokio::test(start_paused = true)]
async fn photos_that_fill_the_connection_of_a_gateway_do_not_delay_another_tenant() {
    let system = TestSystem::start(with_tenants(), with_two_slots()).await;
    let _photos = system.post_locks("ann", 23, PHOTO_BYTES).await;

    assert_eq!(timeout(SOON, system.post("bob", "upload", 2_000_000)).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn photos_that_fill_the_memory_for_bodies_do_not_delay_another_tenant() {
    let system = TestSystem::start(with_tenants(), with_two_slots()).await;
    let _photos = system.post_locks("ann", 60, PHOTO_BYTES).await;

    for bytes in [13, 2_000_000] {
        assert_eq!(timeout(SOON, system.post("bob", "upload", bytes)).await, Ok(200));
    }
}

#[tokio::test(start_paused = true)]
async fn long_polls_over_http_do_not_delay_another_tenant() {
    let system = TestSystem::start(with_tenants(), Server::builder()).await;
    let _polls = system.post_locks("ann", 4_100, 0).await;

    assert_eq!(system.gate.take_arrivals(), 4_096);
    assert_eq!(timeout(SOON, system.post("bob", "upload", 13)).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn two_tenants_of_a_service_leave_room_for_a_third() {
    for (count, bytes, of_first, of_second) in [(4_100, 0, 4_096, 512), (23, PHOTO_BYTES, 22, 3)] {
        let system = TestSystem::start(with_tenants(), Server::builder()).await;
        let first = system.call_locks("ann", count, bytes).await;
        assert_eq!(system.gate.take_arrivals(), of_first, "the whole limit, and nothing of the reserve");

        let second = system.call_locks("eve", count, bytes).await;
        assert_eq!(system.gate.take_arrivals(), of_second, "half of the reserve");
        assert!(system.uploads_at_once("bob", 2_000_000).await);

        system.gate.open();
        first.join_all().await;
        second.join_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn many_tenants_together_stay_within_the_reserve() {
    let system = TestSystem::start(with_tenants(), Server::builder()).await;
    let tenants: Vec<_> = (0..40).map(|number| format!("tenant{number}")).collect();
    let _photos = join_all(tenants.iter().map(|tenant| system.call_locks(tenant, 1, PHOTO_BYTES))).await;

    assert_eq!(system.gate.take_arrivals(), (80 << 20) / PHOTO_BYTES);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_calls_passes_through_the_reserve() {
    let system = TestSystem::start(with_tenants(), Server::builder()).await;
    let _photos = system.call_locks("ann", 23, PHOTO_BYTES).await;

    assert_eq!(join_all((0..12).map(|_| system.uploads_at_once("bob", 2_000_000))).await, [true; 12]);
}

#[tokio::test(start_paused = true)]
async fn ended_calls_do_not_count_against_their_tenant() {
    let system = TestSystem::start(with_tenants(), Server::builder()).await;
    let _poll = system.call_locks("ann", 1, 0).await;

    for (count, bytes) in [(4_100, 0), (23, PHOTO_BYTES)] {
        system.call_locks("ann", count, bytes).await.shutdown().await;
        sleep(SOON).await;

        let _locks = system.call_locks("bob", count, bytes).await;
        assert!(system.uploads_at_once("ann", 2_000_000).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_gets_the_reserve_when_the_other_calls_of_its_tenant_end() {
    // With 22 photos, the tenant is alone on the connection when its call arrives.
    for count in [6, 22] {
        let system = TestSystem::start(with_tenants(), Server::builder()).await;
        let mut earlier = system.call_locks("bob", count, PHOTO_BYTES).await;
        let _photos = system.call_locks("ann", 120, PHOTO_BYTES).await;

        let client = system.client("bob");
        let mut upload = tokio::spawn(async move { client.upload("x".repeat(PHOTO_BYTES)).await });
        assert!(timeout(7 * SOON, &mut upload).await.is_err());

        earlier.shutdown().await;
        timeout(Duration::from_secs(1), upload).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_with_a_lowered_limit_gets_no_calls_beyond_it() {
    let (mut few_calls, mut few_bytes) = (Limits::default(), Limits::default());
    few_calls.calls_max = 8;
    few_bytes.buffered_bytes_max = 850_000;

    for limits in [few_calls, few_bytes] {
        let system = TestSystem::start(with_tenants(), Server::builder().limits(limits)).await;
        let _locks = system.call_locks("ann", 9, 100_000).await;

        assert_eq!(system.gate.take_arrivals(), 8);
        assert!(!system.uploads_at_once("bob", 100_000).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_its_connection_if_the_server_accepts_no_further_one() {
    let system = TestSystem::start(with_tenants(), Server::builder().connections_max(1)).await;
    let _photos = system.call_locks("ann", 22, PHOTO_BYTES).await;
    let waiting = system.call_locks("bob", 1, PHOTO_BYTES).await;
    assert_eq!(system.gate.take_arrivals(), 22);

    system.gate.open();
    timeout(SOON, waiting.join_all()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_reserve_reconnects_after_a_restart_of_the_server() {
    let system = TestSystem::start(with_tenants(), Server::builder()).await;

    for _ in 0..2 {
        let mut photos = system.call_locks("ann", 22, PHOTO_BYTES).await;
        assert!(system.uploads_at_once("bob", 2_000_000).await);
        photos.shutdown().await;

        system.network.kill([10, 0, 0, 1].into());
        let (server, _) = files::add_service(Server::builder().allow_on_behalf(["gateway"]));
        tokio::spawn(
            server.transport(system.network.host([10, 0, 0, 1])).bind(WORKER).await.unwrap().serve(),
        );
        sleep(SOON).await;
    }
}

/// Opens connection number N from the host 10.0.1.N.
#[derive(Debug)]
struct Proxy {
    network: MemoryNetwork,
    connections: AtomicU8,
    /// Replaces the address of all connections but the first.
    later_target: Option<Address>,
}

impl Proxy {
    fn new(network: &MemoryNetwork, later_target: Option<Address>) -> Self {
        Self { network: network.clone(), connections: AtomicU8::new(1), later_target }
    }
}

impl Transport for Proxy {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        let number = self.connections.fetch_add(1, Relaxed);
        let host = self.network.host([10, 0, 1, number]).with_identity(Some(Identity::new("gateway")));
        let to = self.later_target.as_ref().filter(|_| number > 1).unwrap_or(to);
        Box::pin(async move { host.connect(to).await })
    }

    fn listen<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        unreachable!("only clients use the proxy")
    }
}

async fn start_other_worker(network: &MemoryNetwork, server: ServerBuilder) {
    let (server, _) = files::add_service(server.allow_on_behalf(["gateway"]));
    tokio::spawn(server.transport(network.host([10, 0, 0, 3])).bind(OTHER_WORKER).await.unwrap().serve());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_uses_the_reserve_after_a_failed_attempt_to_connect() {
    let mut system = TestSystem::start(with_tenants(), Server::builder()).await;
    let proxy = Proxy::new(&system.network, Some(OTHER_WORKER.into()));
    system.channel = Channel::builder(WORKER).transport(proxy).connect_lazy();
    let _polls = system.call_locks("ann", 4_200, 0).await;

    let client = system.client("bob");
    let upload = tokio::spawn(async move { client.upload(String::new()).await });
    sleep(Channel::CONNECT_TIMEOUT_DEFAULT + SOON).await;

    start_other_worker(&system.network, Server::builder()).await;
    timeout(Duration::from_secs(4), upload).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_uses_the_reserve_only_at_the_server_with_its_records() {
    for (later_target, uses_reserve) in [(WORKER, true), (OTHER_WORKER, false)] {
        let mut system = TestSystem::start(with_tenants(), add_shop(Server::builder())).await;
        start_other_worker(&system.network, add_shop(Server::builder())).await;
        let proxy = Proxy::new(&system.network, Some(later_target.into()));
        system.channel = Channel::builder(WORKER).transport(proxy).connect_lazy();

        let _polls = system.call_locks("ann", 4_096, 0).await;
        let shop = ShopClient::new(system.channel.clone()).with(on_behalf_of("bob"));
        assert_eq!(shop.price(1).await.unwrap(), 3);
        assert_eq!(
            timeout(SOON, shop.pay(Uuid::from_u128(7), 5)).await.map(Result::unwrap).is_ok(),
            uses_reserve
        );
    }
}

/// Returns a cluster client, and the calls that fill its connection to the first worker.
async fn start_client_with_photos(system: &TestSystem) -> (ResilientClient, JoinSet<impl Sized + use<>>) {
    // A hedge needs a worker that the call has not tried, so the second one is listed during the call.
    let lists =
        stream::iter([(0, &[WORKER][..]), (2, &[WORKER, OTHER_WORKER])]).then(|(seconds, workers)| {
            let list = workers.iter().map(|worker| ListedWorker::new(worker.parse().unwrap())).collect();
            sleep(Duration::from_secs(seconds)).map(|()| list)
        });
    let proxy = Proxy::new(&system.network, None);
    let client = ResilientClient::new(WorkerRegistry::from_lists(lists, proxy, LoadBalancing::default()));

    let mut photos = JoinSet::new();
    for _ in 0..22 {
        let files = FilesClient::new(client.clone()).with(on_behalf_of("ann"));
        photos.spawn(async move { files.lock(Some("x".repeat(PHOTO_BYTES))).await });
    }
    system.gate.wait_for_calls(22).await;
    (client, photos)
}

#[tokio::test(start_paused = true)]
async fn a_hedged_write_returns_after_its_attempt_in_the_reserve_has_stopped() {
    assert_hedged_write_stops(async |_, _| {}).await;
}

#[tokio::test(start_paused = true)]
async fn a_hedged_write_also_waits_for_a_reserve_that_the_channel_has_replaced() {
    assert_hedged_write_stops(async |network, client| {
        sleep(9 * SOON).await;
        network.set_extra_latency([10, 0, 1, 2].into(), 8 * SOON);
        sleep(3 * SOON).await;

        // After a timeout, the next call opens a new connection unless the server has replied to a ping.
        let impatient = client.clone().with(on_behalf_of("eve").timeout(SOON));
        impatient.call("save", vec![0; 2_000_000]).await.unwrap_err();

        // Only the full connection has replied by then.
        sleep(SOON / 5).await;
        network.set_extra_latency([10, 0, 1, 2].into(), SOON);
        client.with(on_behalf_of("eve")).call("save", vec![0; 2_000_000]).await.unwrap();
    })
    .await;
}

async fn assert_hedged_write_stops(during_write: impl AsyncFnOnce(&MemoryNetwork, ResilientClient)) {
    // The first attempt keeps the lock until it is cancelled.
    let document = Arc::new(tokio::sync::Mutex::new(()));
    let with_save = || {
        let document = Arc::clone(&document);
        Server::builder().register("save", move |text: Bytes| {
            let first = Arc::clone(&document).try_lock_owned();
            async move {
                if let Ok(_running) = first {
                    std::future::pending::<()>().await;
                }
                Ok(text)
            }
        })
    };
    let system = TestSystem::start(with_tenants(), with_save()).await;
    start_other_worker(&system.network, with_save()).await;

    let (client, _photos) = start_client_with_photos(&system).await;

    // The second connection is the reserve of the first attempt.
    system.network.set_extra_latency([10, 0, 1, 2].into(), SOON);
    let during_write = during_write(&system.network, client.clone());
    let client =
        client.hedge(Hedge::After(Duration::from_secs(3))).with(on_behalf_of("bob").idempotent(true));
    let write = async {
        client.call("save", vec![0; 2_000_000]).await.unwrap();
        assert!(document.try_lock().is_ok());
    };
    tokio::join!(write, during_write);
}

#[tokio::test(start_paused = true)]
async fn an_open_reserve_does_not_delay_the_backup_of_a_write_to_a_silent_worker() {
    let with_save = || Server::builder().register("save", |_: Bytes| async { Ok(Bytes::new()) });
    let mut durations = Vec::new();

    // Only the large call opens the reserve.
    for bytes in [0, PHOTO_BYTES] {
        let system = TestSystem::start(with_tenants(), with_save()).await;
        start_other_worker(&system.network, with_save()).await;
        let (client, _photos) = start_client_with_photos(&system).await;
        let client = client.with(on_behalf_of("bob").idempotent(true));
        client.call("save", vec![0; bytes]).await.unwrap();
        sleep(Duration::from_secs(1)).await;

        system.network.set_extra_latency([10, 0, 0, 1].into(), Duration::from_secs(60));
        let started_at = tokio::time::Instant::now();
        client.call("save", "").await.unwrap();
        durations.push(started_at.elapsed());
    }
    assert!(durations[1] < durations[0] + SOON, "{durations:?}");
}

#[tokio::test(start_paused = true)]
async fn a_limit_for_bodies_that_the_program_has_set_is_not_exceeded() {
    let http = with_tenants().body_bytes_max(10_011).all_bodies_bytes_max(100_110);
    let system = TestSystem::start(http, Server::builder()).await;
    let _photos = system.post_locks("ann", 10, 10_000).await;

    assert_eq!(system.gate.take_arrivals(), 10);
    assert_eq!(system.post("bob", "upload", 13).await, 429);
}

/// Starts a gateway with room for ten bodies of 10 000 characters, and for four in its reserve.
async fn start_with_small_reserve() -> TestSystem {
    let http =
        with_tenants().bodies_reserve_bytes(40_044).body_bytes_max(10_011).all_bodies_bytes_max(100_110);
    TestSystem::start(http, Server::builder()).await
}

#[tokio::test(start_paused = true)]
async fn the_bodies_of_two_tenants_leave_room_for_a_burst_of_a_third() {
    let system = start_with_small_reserve().await;

    // Each tenant has each role, so memory that still counts after a cancellation would show.
    for [first, second, third] in [["ann", "eve", "bob"], ["bob", "ann", "eve"], ["eve", "bob", "ann"]] {
        let mut of_first = system.post_locks(first, 20, 10_000).await;
        assert_eq!(system.gate.take_arrivals(), 10);
        let mut of_second = system.post_locks(second, 20, 10_000).await;
        assert_eq!(system.gate.take_arrivals(), 2);

        let burst = join_all((0..10).map(|_| system.post(third, "upload", 10_000)));
        assert_eq!(timeout(SOON, burst).await.unwrap(), [200; 10]);

        of_first.abort_all();
        of_second.abort_all();
        sleep(SOON).await;
        system.gate.take_arrivals();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_body_gets_the_reserve_when_the_other_bodies_of_its_tenant_end() {
    let system = start_with_small_reserve().await;
    let mut earlier = system.post_locks("bob", 4, 10_000).await;
    let _photos = system.post_locks("ann", 20, 10_000).await;

    let mut upload = Box::pin(system.post("bob", "upload", 10_000));
    assert!(timeout(SOON, &mut upload).await.is_err());

    earlier.shutdown().await;
    assert_eq!(timeout(SOON, upload).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn a_small_body_does_not_wait_for_a_large_one_of_its_tenant() {
    let system = start_with_small_reserve().await;
    let _of_ann = system.post_locks("ann", 20, 10_000).await;
    let _of_eve = system.post_locks("eve", 2, 10_000).await;
    let _running = system.post_locks("bob", 1, 7_000).await;
    let mut ending = system.post_locks("bob", 1, 5_000).await;
    let _large = system.post_locks("bob", 1, 10_000).await;

    let mut small = Box::pin(system.post("bob", "upload", 13));
    assert!(timeout(SOON, &mut small).await.is_err());

    ending.shutdown().await;
    assert_eq!(timeout(SOON, small).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn a_body_without_a_length_returns_the_reserve_that_it_has_not_needed() {
    let system = start_with_small_reserve().await;
    let _photos = system.post_locks("ann", 10, 10_000).await;

    let mut polls = JoinSet::new();
    for _ in 0..20 {
        let body = Body::from_stream(Body::from(r#"{"text":""}"#).into_data_stream());
        polls.spawn(system.gateway.service().call(call("lock", &["Authorization: Bearer bob"], body)));
    }
    sleep(SOON).await;
    assert_eq!(system.gate.take_arrivals(), 30);
}

#[tokio::test]
async fn a_tenant_has_one_share_of_the_records() {
    let mut limits = CacheLimits::with_window(Duration::from_secs(300));
    (limits.entries_max, limits.caller_percent) = (4, 50);

    let http = with_tenants().build().await.unwrap();
    let server = add_shop(Server::builder()).cache_limits(limits).http(&http).bind(ANY_PORT).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    while !handle.is_serving() {
        tokio::task::yield_now().await;
    }

    let mut statuses = Vec::new();
    for (key, tenant) in ["ann", "ann", "ann", "ann", "bob"].into_iter().enumerate() {
        let headers = [JSON, &format!("Authorization: Bearer {tenant}"), &format!("Idempotency-Key: {key}")];
        let pay = request("POST /api/Shop/pay", &headers, r#"{"cents":5}"#);
        statuses.push(http.service().call(pay).await.unwrap().status().as_u16());
    }
    assert_eq!(statuses, [200, 200, 429, 429, 200]);
}
