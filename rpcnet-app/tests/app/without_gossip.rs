//! Apps that take their workers from a DNS name.

use std::{io, task::Poll, time::Duration};

use rpcnet::{
    Address, AnyChannel,
    prelude::*,
    transport::{AcceptedConnection, BoxFuture, BoxStream, Listener, Transport},
};
use rpcnet_app::App;
use rpcnet_cluster::{ClusterMembership, ResilientClient, reason::QUORUM_LOST};
use tokio::time::Instant;

use crate::support::*;

/// With this many request ids, two rankings of three workers differ for some.
const KEY_COUNT: usize = 24;

#[tokio::test]
async fn workers_and_callers_find_their_workers_by_a_dns_name() {
    let secrets = Secrets::new();
    let [worker_file, caller_file] = ["workers", "clients"].map(|group| secrets.file_without_key(group));
    let name_of = |worker: &RunningApp| worker.rpc.replace("127.0.0.1", "localhost");

    // An app with gossip could not bind this address.
    let taken = std::net::UdpSocket::bind(ANY_PORT).unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let worker = |name: &str| {
        app(&[("RPCNET_SECURITY", &worker_file), ("RPCNET_WORKERS", name), ("RPCNET_GOSSIP_ADDRESS", &taken)])
    };

    let inventory = app(&[("RPCNET_SECURITY", &secrets.file("workers/stock"))]).bind().await.unwrap();
    let inventory = RunningApp::start(inventory.service(InventoryServer::new(Stock(7)))).await;

    let orders = worker(&name_of(&inventory)).bind().await.unwrap();
    let desk = Desk(InventoryClient::new(AnyChannel::new(patient(&orders.client()))));
    let orders =
        orders.service(OrdersServer::new(desk)).allow("Orders/*", CLIENTS).allow("rpcnet/feed", CLIENTS);
    let orders = RunningApp::start(orders).await;
    assert!(secrets.https(&orders.http, None, "GET /readyz", "").await.starts_with("200"));

    let caller = app(&[("RPCNET_SECURITY", &caller_file), ("RPCNET_WORKERS", &name_of(&orders))]);
    let client = patient(&caller.connect().await.unwrap());
    assert_eq!(OrdersClient::new(client).available().await.unwrap(), 7);

    // Its list would contain only itself.
    let caller = app(&[("RPCNET_SECURITY", &caller_file), ("RPCNET_SEEDS", &orders.rpc)]);
    assert_contains(caller.connect().await.unwrap_err(), &["serves no list of workers", "no gossip"]);
}

#[tokio::test(start_paused = true)]
async fn there_is_no_quorum_and_no_leader() {
    let warnings = Warnings::capture();
    let vars = [("RPCNET_SEEDS", ""), ("RPCNET_WORKERS", "10.0.0.1:7001"), ("RPCNET_TAGS", "role=shop")];
    assert_contains(app(&vars).quorum_gate().bind().await.unwrap_err(), &["quorum_gate", "without gossip"]);

    let worker = TestNetwork::new().app(1, &vars).bind().await.unwrap();
    let (node, client) = (worker.node().clone(), worker.client());
    let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(3)))).await;

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(InventoryClient::new(client).count().await.unwrap(), 3);
    assert_contains(warnings.text(), &["keyed HTTP calls", "Inventory/reserve", "RPCNET_STORE"]);
    assert_eq!(warnings.text().lines().count(), 1);

    let error = node.require_quorum().unwrap_err();
    assert_eq!(error.reason(), QUORUM_LOST);
    assert_eq!(rpcnet_http::status_code(&error), 503);
    assert_contains(error, &["no gossip"]);
    assert!(!node.quorum().borrow().held);

    assert_contains(node.try_leader("role=shop").await.unwrap_err(), &["no gossip"]);
    assert_eq!([node.leader("role=shop").await, node.leader("role=shop").await], [None, None]);
    assert_eq!(warnings.text().matches("no gossip").count(), 1);
    assert_eq!(worker.stop().await.calls_aborted, 0);
}

#[tokio::test]
async fn the_http_port_runs_keyed_calls_and_reports_no_lost_quorum() {
    let worker = app(&[("RPCNET_WORKERS", "127.0.0.1:1")]).bind().await.unwrap();
    let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;

    let reserve = async || {
        let key = "Idempotency-Key: order-1\r\n";
        let response = http_with(&worker.http, "POST /api/Inventory/reserve", key).await;
        assert!(response.starts_with("200"), "{response}");
        response.lines().last().unwrap().to_owned()
    };
    assert_eq!(reserve().await, reserve().await);

    let metrics = http(&worker.http, "GET /metrics").await;
    assert!(metrics.contains("rpc_client_workers") && !metrics.contains("cluster_quorum_held"), "{metrics}");
}

#[test]
fn rejects_an_invalid_list_and_a_list_with_seeds() {
    let error = |vars: &[(&str, &str)]| App::from_vars(vars.iter().copied()).unwrap_err();

    assert_contains(error(&[("RPCNET_WORKERS", "shop")]), &["RPCNET_WORKERS", "address 1: it has no port"]);
    assert_contains(error(&[("RPCNET_WORKERS", ",")]), &["RPCNET_WORKERS", "no address"]);
    let both = [("RPCNET_WORKERS", "shop:7001"), ("RPCNET_SEEDS", "shop:7946")];
    assert_contains(error(&both), &["RPCNET_WORKERS", "seeds"]);
}

#[tokio::test]
async fn a_worker_at_a_wildcard_address_checks_its_certificate_except_for_the_address() {
    let secrets = Secrets::new();
    let bind = async |file: &str, gossip: &str, reachable_at: &str| {
        let vars = [
            ("RPCNET_SECURITY", file),
            ("RPCNET_WORKERS", "127.0.0.1:1"),
            ("RPCNET_RPC_ADDRESS", "0.0.0.0:0"),
            ("RPCNET_GOSSIP_ADDRESS", gossip),
            ("RPCNET_REACHABLE_AT", reachable_at),
        ];
        let server = |server: rpcnet::ServerBuilder| server.transport(Wildcard);
        app(&vars).with_server(server).bind().await.map(drop)
    };

    // Without `servers`, clients compare the certificate with the address in their list.
    let by_address = secrets.file_without_key("workers");
    let text = std::fs::read_to_string(&by_address).unwrap();
    std::fs::write(&by_address, text.split_once("servers").unwrap().0).unwrap();

    for gossip in ["", "0.0.0.0:7946"] {
        let error = bind(&secrets.file_without_key("clients"), gossip, "").await.unwrap_err();
        assert_contains(error, &["clients would reject this worker"]);

        bind(&by_address, gossip, "").await.unwrap();
        assert_contains(bind(&by_address, gossip, "10.0.0.5").await.unwrap_err(), &["10.0.0.5"]);
    }
}

/// A transport whose listeners report a wildcard address, and accept no connections.
#[derive(Debug)]
struct Wildcard;

impl Transport for Wildcard {
    fn connect<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(std::future::pending())
    }

    fn listen<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(Self) as Box<dyn Listener>) })
    }
}

impl Listener for Wildcard {
    fn address(&self) -> Address {
        "0.0.0.0:7001".into()
    }

    fn poll_accept(&mut self, _: &mut std::task::Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        Poll::Pending
    }
}

/// Starts three workers with gossip. Returns them, a caller that follows them, and one that lists their addresses.
async fn start_mix(network: &TestNetwork) -> (Vec<RunningApp>, [InventoryClient<ResilientClient>; 2]) {
    let mut workers = Vec::new();
    for host in 1..=3 {
        let worker = network.app(host, &[("RPCNET_STORE", "memory?window=20s")]).bind().await.unwrap();
        workers.push(RunningApp::start(worker.service(InventoryServer::new(Stock(host.into())))).await);
    }

    let follower = network.app(200, &[("RPCNET_SEEDS", "10.0.0.1:7001")]);
    let list = [("RPCNET_SEEDS", ""), ("RPCNET_WORKERS", "10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001")];
    let callers = [follower.connect().await, network.app(201, &list).connect().await];

    // Clients ask further workers while the owner is new.
    tokio::time::sleep(Duration::from_secs(100)).await;
    (workers, callers.map(|caller| InventoryClient::new(caller.unwrap())))
}

#[tokio::test(start_paused = true)]
async fn a_request_id_runs_once_if_callers_with_a_list_and_with_seeds_share_workers() {
    let network = TestNetwork::new();
    let (_workers, callers) = start_mix(&network).await;

    for (first, second) in [(0, 1), (1, 0)] {
        for _ in 0..KEY_COUNT {
            let id = Uuid::new_v4();
            let reservation = callers[first].reserve(id).await.unwrap();
            assert_eq!(callers[second].reserve(id).await.unwrap(), reservation);
            assert_eq!(callers[first].reserve(id).await.unwrap(), reservation);
        }
    }

    for _ in 0..KEY_COUNT {
        let id = Uuid::new_v4();
        let (one, other) = tokio::join!(callers[0].reserve(id), callers[1].reserve(id));
        assert_eq!(one.unwrap(), other.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_of_such_a_mix_run_once_while_a_worker_stops_or_after_it_has_crashed() {
    for is_crash in [false, true] {
        let network = TestNetwork::new();
        let (mut workers, [follower, lister]) = start_mix(&network).await;

        let stopped_at = Instant::now() + ClusterMembership::DRAIN_NOTICE;
        if is_crash {
            network.0.kill(TestNetwork::ip(3));
            tokio::time::sleep(Duration::from_secs(1)).await;
        } else {
            tokio::spawn(workers.pop().unwrap().stop());
        }

        for _ in 0..KEY_COUNT {
            let id = Uuid::new_v4();
            let reservation = lister.reserve(id).await.unwrap();
            let repeat = follower.reserve(id).await;

            // The third worker can run a request in its last millisecond. A record in memory ends with its process.
            let has_lost_record = reservation.as_u64_pair().0 == 3 && Instant::now() >= stopped_at;
            if !has_lost_record {
                assert_eq!(repeat.unwrap(), reservation);
            }
            tokio::time::sleep(Duration::from_millis(170)).await;
        }
    }
}
