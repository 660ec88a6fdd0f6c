//! Apps that take their workers from a DNS name.

use std::time::Duration;

use rpcnet::AnyChannel;
use rpcnet_app::App;
use rpcnet_cluster::reason::QUORUM_LOST;

use crate::support::*;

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
    let orders = orders.service(OrdersServer::new(desk)).allow("rpcnet/feed", CLIENTS);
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
    assert_eq!(warnings.text(), "");

    let error = node.require_quorum().unwrap_err();
    assert_eq!(error.reason(), QUORUM_LOST);
    assert_contains(error, &["no gossip"]);
    assert!(!node.quorum().borrow().held);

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

    assert_contains(error(&[("RPCNET_WORKERS", "shop")]), &["RPCNET_WORKERS", "`shop`"]);
    assert_contains(error(&[("RPCNET_WORKERS", ",")]), &["RPCNET_WORKERS", "no address"]);
    let both = [("RPCNET_WORKERS", "shop:7001"), ("RPCNET_SEEDS", "shop:7946")];
    assert_contains(error(&both), &["RPCNET_WORKERS", "seeds"]);
}
