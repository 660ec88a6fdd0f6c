//! Retries of keyed calls that reach a server during its graceful shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rpcnet::{
    CacheLimits, Executed, Reason, ServerBuilder, ServerHandle,
    prelude::*,
    store::RedbStore,
    transport::{Transport, memory::MemoryNetwork},
};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestNode},
};
use tempfile::TempDir;
use tokio::{
    sync::Semaphore,
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{test_server::wait_for_delivery, transport::quic::QuicTestPki};

const SECOND: Duration = Duration::from_secs(1);
const ADDRESS: &str = "10.0.0.1:80";
const FIRST_ID: Uuid = Uuid::from_u128(1);
const SECOND_ID: Uuid = Uuid::from_u128(2);

#[rpc_trait]
trait Payments {
    /// Returns the number of the receipt. A slow payment waits until the test releases it.
    async fn pay(&self, request_id: Uuid, is_slow: bool) -> rpcnet::Result<u32>;
    /// Like `pay`, without a request id.
    async fn tip(&self, is_slow: bool) -> rpcnet::Result<u32>;
}

#[derive(Clone)]
struct PaymentService {
    receipts: Arc<AtomicU32>,
    /// Gets a permit for each slow call that has started.
    started: Arc<Semaphore>,
    /// Closed to release the slow calls.
    gate: Arc<Semaphore>,
}

impl PaymentService {
    fn new() -> Self {
        Self {
            receipts: Arc::default(),
            started: Arc::new(Semaphore::new(0)),
            gate: Arc::new(Semaphore::new(0)),
        }
    }

    fn server(&self) -> ServerBuilder {
        crate::test_server::deployed_server().service(PaymentsServer::new(self.clone()))
    }

    fn runs(&self) -> u32 {
        self.receipts.load(Ordering::SeqCst)
    }

    async fn wait_for_slow_call(&self) {
        self.started.acquire().await.unwrap().forget();
    }
}

impl Payments for PaymentService {
    async fn pay(&self, _request_id: Uuid, is_slow: bool) -> rpcnet::Result<u32> {
        self.tip(is_slow).await
    }

    async fn tip(&self, is_slow: bool) -> rpcnet::Result<u32> {
        let receipt = self.receipts.fetch_add(1, Ordering::SeqCst) + 1;
        if is_slow {
            self.started.add_permits(1);
            self.gate.acquire().await.expect_err("the gate has no permits");
        }
        Ok(receipt)
    }
}

/// A server with a channel to it.
struct PaymentServer {
    service: PaymentService,
    handle: ServerHandle,
    channel: Channel,
    client: PaymentsClient,
}

impl PaymentServer {
    async fn start(
        settings: impl FnOnce(ServerBuilder) -> ServerBuilder,
        address: &str,
        client_transport: impl Transport,
    ) -> Self {
        let service = PaymentService::new();
        let server = settings(service.server().replay_during_shutdown(true)).bind(address).await.unwrap();
        let channel = Channel::builder(server.local_addr()).transport(client_transport).connect_lazy();
        let handle = server.handle();
        tokio::spawn(server.serve());

        Self { service, handle, client: PaymentsClient::new(channel.clone()), channel }
    }

    async fn in_memory(
        network: &MemoryNetwork,
        settings: impl FnOnce(ServerBuilder) -> ServerBuilder,
    ) -> Self {
        let settings = |server| settings(server).transport(network.host([10, 0, 0, 1]));
        Self::start(settings, ADDRESS, network.host([10, 0, 0, 2])).await
    }

    /// Starts a slow call without a request id, which keeps a shutdown running.
    async fn start_slow_call(&self) {
        let client = self.client.with(CallOptions::new().timeout(Duration::MAX));
        tokio::spawn(async move { client.tip(true).await });
        self.service.wait_for_slow_call().await;
    }

    /// Starts the shutdown, and returns after the client has noticed it.
    async fn start_drain(&self) -> JoinHandle<usize> {
        let handle = self.handle.clone();
        let draining = tokio::spawn(async move { handle.drain(60 * SECOND).await.calls_aborted });
        while self.channel.is_connected() {
            wait_for_delivery().await;
        }
        draining
    }

    async fn check_replays_and_runs_nothing(self) {
        assert_eq!(self.client.pay(FIRST_ID, false).await.unwrap(), 1);
        self.start_slow_call().await;
        let draining = self.start_drain().await;

        assert_eq!(self.client.pay(FIRST_ID, false).await.unwrap(), 1);
        for _ in 0..2 {
            let error = self.client.pay(SECOND_ID, false).await.unwrap_err();
            assert_eq!((error.reason(), error.executed()), (Some(Reason::Draining), Executed::No), "{error}");
        }
        let error = self.client.tip(false).await.unwrap_err();
        assert_eq!(
            (error.reason(), error.executed()),
            (Some(Reason::ConnectFailed), Executed::No),
            "{error}"
        );

        self.service.gate.close();
        assert_eq!((draining.await.unwrap(), self.service.runs()), (0, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_server_returns_recorded_results_and_runs_nothing() {
    let server = PaymentServer::in_memory(&MemoryNetwork::new(1), |server| server).await;
    server.check_replays_and_runs_nothing().await;
}

#[tokio::test]
async fn a_draining_server_returns_results_from_its_store_over_tcp() {
    let directory = TempDir::new().unwrap();
    let store = RedbStore::open(directory.path().join("records"), CacheLimits::default()).unwrap();
    let tcp = rpcnet::transport::Tcp::plaintext();

    let server = PaymentServer::start(|server| server.store(store), "127.0.0.1:0", tcp).await;
    server.check_replays_and_runs_nothing().await;
}

#[tokio::test]
async fn a_draining_server_returns_recorded_results_over_quic() {
    let pki = QuicTestPki::new();
    let settings = |server: ServerBuilder| server.transport(pki.server_transport());

    let server = PaymentServer::start(settings, "127.0.0.1:0", pki.client_transport("shop")).await;
    server.check_replays_and_runs_nothing().await;
}

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_the_first_attempt_whose_connection_was_lost_during_the_drain() {
    let server = PaymentServer::in_memory(&MemoryNetwork::new(1), |server| server).await;
    let impatient = server.client.with(CallOptions::new().timeout(SECOND));

    // The client closes the draining connection when the call has timed out.
    let first = tokio::spawn(async move { impatient.pay(FIRST_ID, true).await });
    server.service.wait_for_slow_call().await;
    let draining = server.start_drain().await;
    assert_eq!(first.await.unwrap().unwrap_err().executed(), Executed::Unknown);
    sleep(5 * SECOND).await;

    let (retried, released_at) = tokio::join!(server.client.pay(FIRST_ID, true), async {
        sleep(3 * SECOND).await;
        server.service.gate.close();
        Instant::now()
    });
    assert_eq!((retried.unwrap(), server.service.runs()), (1, 1));
    assert_eq!(draining.await.unwrap(), 0);
    assert!(released_at.elapsed() < SECOND / 100, "{:?}", released_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_crosses_the_start_of_the_drain_gets_the_recorded_result() {
    let network = MemoryNetwork::new(1);
    network.set_latency(SECOND / 100);
    let server = PaymentServer::in_memory(&network, |server| server).await;
    server.client.pay(FIRST_ID, false).await.unwrap();
    server.start_slow_call().await;

    let (retried, _) = tokio::join!(server.client.pay(FIRST_ID, false), server.start_drain());
    assert_eq!(retried.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn retries_and_silent_connections_do_not_prolong_the_drain() {
    let network = MemoryNetwork::new(1);
    let server = PaymentServer::in_memory(&network, |server| server).await;
    server.client.pay(FIRST_ID, false).await.unwrap();
    server.start_slow_call().await;
    let draining = server.start_drain().await;

    let client = server.client.clone();
    let retrying = tokio::spawn(async move {
        while client.pay(FIRST_ID, false).await.is_ok() {
            sleep(SECOND / 1000).await;
        }
    });
    let _silent = network.host([10, 0, 0, 3]).connect(&ADDRESS.into()).await.unwrap();
    sleep(SECOND).await;
    assert!(!retrying.is_finished());

    let released_at = Instant::now();
    server.service.gate.close();
    assert_eq!(draining.await.unwrap(), 0);
    assert!(released_at.elapsed() < SECOND / 100, "{:?}", released_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn new_calls_with_wait_for_ready_run_on_the_successor() {
    let network = MemoryNetwork::new(1);
    let server = PaymentServer::in_memory(&network, |server| server).await;
    server.client.pay(FIRST_ID, false).await.unwrap();
    server.start_slow_call().await;
    let draining = server.start_drain().await;

    let client = server.client.with(CallOptions::new().wait_for_ready(true));
    let (paid, tipped, successor) = tokio::join!(client.pay(SECOND_ID, false), client.tip(false), async {
        sleep(SECOND).await;
        server.service.gate.close();
        draining.await.unwrap();
        PaymentServer::in_memory(&network, |server| server).await
    });

    assert_eq!(paid.unwrap() + tipped.unwrap(), 1 + 2);
    assert_eq!((server.service.runs(), successor.service.runs()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_draining_server_keeps_its_address_only_if_it_answers_retries() {
    for (has_keyed_calls, replays) in [(true, true), (true, false), (false, true)] {
        let network = MemoryNetwork::new(1);
        let server =
            PaymentServer::in_memory(&network, |server| server.replay_during_shutdown(replays)).await;
        if has_keyed_calls {
            server.client.pay(FIRST_ID, false).await.unwrap();
        }
        server.start_slow_call().await;
        let _draining = server.start_drain().await;

        let successor = Server::builder().transport(network.host([10, 0, 0, 1])).bind(ADDRESS).await;
        assert_eq!(successor.is_err(), has_keyed_calls && replays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_cluster_releases_its_address_by_default() {
    let network = MemoryNetwork::new(1);
    let service = PaymentService::new();
    let server = PaymentServer::in_memory(&network, |_| service.server()).await;
    let server = PaymentServer { service, ..server };

    server.client.pay(FIRST_ID, false).await.unwrap();
    server.start_slow_call().await;
    let _draining = server.start_drain().await;

    assert!(Server::builder().transport(network.host([10, 0, 0, 1])).bind(ADDRESS).await.is_ok());
}

/// Starts a gateway, a worker with this service, and a slow call that keeps a drain of the worker running.
async fn start_cluster(
    cluster: &TestCluster,
    service: &PaymentService,
) -> (PaymentsClient<ResilientClient>, TestNode, TestNode) {
    let gateway = cluster.node("gateway").start().await;
    let worker = start_worker(cluster, "a", service).await;
    let client = PaymentsClient::new(ResilientClient::new(gateway.registry()));

    let patient = client.with(CallOptions::new().timeout(Duration::MAX));
    tokio::spawn(async move { patient.tip(true).await });
    service.wait_for_slow_call().await;
    (client, gateway, worker)
}

async fn start_worker(cluster: &TestCluster, label: &str, service: &PaymentService) -> TestNode {
    let worker = cluster.node(label).serve(|server| server.service(PaymentsServer::new(service.clone())));
    let worker = worker.start().await;
    cluster.converged().await;
    worker
}

#[tokio::test(start_paused = true)]
async fn a_resilient_client_gets_the_recorded_result_from_a_draining_worker() {
    let cluster = TestCluster::new(7);
    let service = PaymentService::new();
    let (client, gateway, worker) = start_cluster(&cluster, &service).await;
    let direct = PaymentsClient::new(gateway.registry().select_worker(None).unwrap());
    let receipt = client.pay(FIRST_ID, false).await.unwrap();

    let other = PaymentService::new();
    let _other_worker = start_worker(&cluster, "b", &other).await;
    tokio::spawn(async move { worker.drain(60 * SECOND).await });

    // The server stops accepting calls after two seconds.
    for second in 1..=10 {
        sleep(SECOND).await;
        assert_eq!(client.pay(FIRST_ID, false).await.unwrap(), receipt, "after {second} s");
        assert_eq!(direct.pay(FIRST_ID, false).await.unwrap(), receipt, "after {second} s");
        client.pay(Uuid::from_u128(100 + second), false).await.unwrap();
    }
    assert_eq!((service.runs(), other.runs()), (2, 10));
}

#[tokio::test(start_paused = true)]
async fn a_resilient_client_waits_for_the_first_attempt_after_losing_the_connection_to_a_draining_worker() {
    let cluster = TestCluster::new(7);
    let service = PaymentService::new();
    let (client, gateway, worker) = start_cluster(&cluster, &service).await;
    let client = client.with(CallOptions::new().timeout(60 * SECOND));
    let call = tokio::spawn(async move { client.pay(FIRST_ID, true).await });
    service.wait_for_slow_call().await;

    let other = PaymentService::new();
    let _other_worker = start_worker(&cluster, "b", &other).await;
    let draining = tokio::spawn({
        let worker = worker.clone();
        async move { worker.drain(60 * SECOND).await }
    });
    sleep(3 * SECOND).await;

    // The network heals when the keepalive has closed the connection.
    let in_flight = || gateway.registry().workers().iter().map(|worker| worker.in_flight()).sum::<u32>();
    cluster.disconnect(&gateway, &worker);
    while in_flight() == 2 {
        wait_for_delivery().await;
    }
    cluster.heal();
    sleep(5 * SECOND).await;

    service.gate.close();
    assert_eq!(call.await.unwrap().unwrap(), 2);
    assert_eq!((draining.await.unwrap().calls_aborted, service.runs(), other.runs()), (0, 2, 0));
}
