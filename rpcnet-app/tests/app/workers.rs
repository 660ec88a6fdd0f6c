//! Workers that start, find each other and stop.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{AnyChannel, Reason, prelude::*};
use rpcnet_app::App;
use rpcnet_cluster::{Balancer, ClusterMembership, LoadBalancing};

use crate::support::*;

async fn start_inventory(vars: &[(&str, &str)], count: u32) -> RunningApp {
    RunningApp::start(app(vars).bind().await.unwrap().service(InventoryServer::new(Stock(count)))).await
}

/// Waits until the app knows this many workers that accept calls.
async fn wait_for_workers(app: &App, count: usize) {
    let ready = || app.client().registry().workers().iter().filter(|worker| !worker.is_draining()).count();
    wait_until(async || ready() == count).await;
}

#[tokio::test]
async fn a_worker_calls_the_workers_of_another_service_without_a_selector() {
    let orders = app(&[]).bind().await.unwrap();
    let desk = Desk(InventoryClient::new(AnyChannel::new(patient(&orders.client()))));
    let orders = RunningApp::start(orders.service(OrdersServer::new(desk))).await;

    let seeds = [("RPCNET_SEEDS", orders.seed.as_str())];
    let _inventory = start_inventory(&seeds, 7).await;
    let caller = app(&seeds).join().await.unwrap();
    wait_for_workers(&caller, 2).await;

    let attempts = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&attempts);
    let client =
        patient(&caller.client()).on_call_report(move |report| recorded.lock().push(report.attempts.len()));
    for _ in 0..20 {
        assert_eq!(OrdersClient::new(client.clone()).available().await.unwrap(), 7);
        assert_eq!(InventoryClient::new(client.clone()).count().await.unwrap(), 7);
    }
    assert_eq!(*attempts.lock(), [1; 40], "no call tries a worker without its service");
}

#[tokio::test]
async fn other_nodes_see_the_services_and_the_version() {
    let worker = app(&[]).bind().await.unwrap();
    let desk = Desk(InventoryClient::new(worker.channel()));
    let id = worker.node().local_node_id();
    let worker = worker.service(OrdersServer::new(desk)).service(InventoryServer::new(Stock(1)));
    let worker = RunningApp::start(worker).await;

    let caller = app(&[("RPCNET_SEEDS", &worker.seed)]).join().await.unwrap();
    wait_for_workers(&caller, 1).await;

    let node = caller.node().visible_node(id).unwrap();
    assert_eq!(node.services().unwrap(), ["Inventory", "Orders"]);
    assert_eq!(node.rpcnet_version(), Some(env!("CARGO_PKG_VERSION")));
}

#[tokio::test]
async fn a_worker_that_announces_no_services_is_still_found() {
    let orders = app(&[]).bind().await.unwrap();
    let client = patient(&orders.client());
    let desk = Desk(InventoryClient::new(orders.channel()));
    let orders = RunningApp::start(orders.service(OrdersServer::new(desk))).await;

    let server = Server::builder().service(InventoryServer::new(Stock(3))).bind(ANY_PORT).await.unwrap();
    let node = ClusterMembership::builder().seeds([&orders.seed]).advertise(server.local_addr());
    let node = node.join().await.unwrap();
    tokio::spawn(server.serve());

    assert_eq!(node.visible_node(node.local_node_id()).unwrap().services(), None);
    assert_eq!(InventoryClient::new(client).count().await.unwrap(), 3);
}

#[tokio::test]
async fn a_call_to_a_service_that_no_worker_has_waits_and_then_lists_the_services() {
    let worker = app(&[]).bind().await.unwrap();
    let client = worker.client().ready_timeout(Duration::from_millis(50));
    let _worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;
    InventoryClient::new(patient(&client)).count().await.unwrap();

    let error = OrdersClient::new(client).available().await.unwrap_err();
    assert_eq!(error.executed(), Executed::No);
    assert_contains(
        error,
        &["no worker serves `Orders` (they serve [\"Inventory\"]), after waiting for 50ms"],
    );
}

#[tokio::test]
async fn services_that_do_not_fit_into_the_tags_are_found_by_trying() {
    let warnings = Warnings::capture();
    let name = format!("{}/echo", "S".repeat(700));
    let registered = name.clone();
    let worker =
        app(&[]).with_server(move |server| server.register(&registered, |bytes| async { Ok(bytes) }));
    let worker = worker.bind().await.unwrap();
    let client = patient(&worker.client());
    let _worker = RunningApp::start(worker).await;

    assert_eq!(client.call(&name, "hello").await.unwrap(), "hello");
    assert_contains(warnings.text(), &["cannot announce the services"]);
}

#[tokio::test]
async fn a_worker_gets_no_calls_and_is_not_ready_before_it_runs() {
    let worker = app(&[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let client = worker.client();

    let error = InventoryClient::new(client.ready_timeout(Duration::ZERO)).count().await.unwrap_err();
    assert_contains(error, &["no worker is available"]);
    assert!(http(&worker.http().local_addr().to_string(), "GET /readyz").await.starts_with("503"));

    let worker = RunningApp::start(worker).await;
    assert_eq!(InventoryClient::new(patient(&client)).count().await.unwrap(), 1);
    assert!(http(&worker.http, "GET /readyz").await.starts_with("200"));
}

#[tokio::test]
async fn the_shutdown_finishes_running_calls_and_leaves() {
    let started = Arc::new(tokio::sync::Notify::new());
    let notify = Arc::clone(&started);
    let until_draining = move |bytes| {
        notify.notify_one();
        async move {
            Context::current().unwrap().draining().await;
            Ok(bytes)
        }
    };
    let worker = app(&[]).with_server(|server| server.register("slow", until_draining));
    let worker = RunningApp::start(worker.bind().await.unwrap()).await;
    let caller = app(&[("RPCNET_SEEDS", &worker.seed)]).join().await.unwrap();

    let client = patient(&caller.client());
    let call = tokio::spawn(async move { client.call("slow", "done").await });
    started.notified().await;

    assert_eq!(worker.stop().await.calls_aborted, 0);
    assert_eq!(call.await.unwrap().unwrap(), "done");
    wait_until(async || caller.node().visible_nodes().len() == 1).await;
}

#[tokio::test]
async fn a_task_runs_from_the_start_until_the_shutdown() {
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    let caller = app(&[]).join().await.unwrap().task(async move {
        sender.send("started").unwrap();
        std::future::pending::<()>().await;
    });
    tokio::task::yield_now().await;
    assert!(events.is_empty());

    caller.run_until(async { assert_eq!(events.recv().await, Some("started")) }).await.unwrap();
    assert!(events.is_closed());
}

#[tokio::test]
async fn a_dropped_worker_leaves_but_a_dropped_caller_keeps_its_client() {
    let dropped = app(&[]).bind().await.unwrap();
    let client =
        app(&[("RPCNET_SEEDS", &dropped.node().local_addr().to_string())]).join().await.unwrap().client();
    wait_until(async || client.registry().worker_count() == 1).await;

    drop(dropped);
    wait_until(async || client.registry().worker_count() == 0).await;
}

#[tokio::test]
async fn one_rule_applies_to_rpc_and_http() {
    let secrets = Secrets::new();
    let vars = [("RPCNET_SECURITY", &*secrets.file("workers")), ("RPCNET_MONITORING_TOKEN", "secret\n")];
    let worker = app(&vars).bind().await.unwrap().allow("*", CLIENTS).service(InventoryServer::new(Stock(5)));
    let worker = RunningApp::start(worker).await;

    for (group, reason, status) in
        [("clients", None, "200"), ("guests", Some(Reason::PermissionDenied), "403")]
    {
        let vars = [("RPCNET_SECURITY", &*secrets.file(group)), ("RPCNET_SEEDS", &worker.seed)];
        let caller = app(&vars).join().await.unwrap();
        let result = InventoryClient::new(patient(&caller.client())).count().await;
        assert_eq!(result.err().map(|error| error.reason().unwrap()), reason);

        let response = secrets.https(&worker.http, Some(group), "POST /api/Inventory/count", "").await;
        assert!(response.starts_with(status), "{response}");
    }

    assert!(Channel::connect(&worker.rpc).await.is_err(), "the server accepts plain text");
    assert!(secrets.https(&worker.http, None, "GET /readyz", "").await.starts_with("200"));
    assert!(secrets.https(&worker.http, None, "GET /metrics", "").await.starts_with("401"));
}

#[tokio::test]
async fn the_monitoring_token_reads_metrics_but_calls_no_method_without_a_rule() {
    let secrets = Secrets::new();
    let vars = [("RPCNET_SECURITY", &*secrets.file("workers")), ("RPCNET_MONITORING_TOKEN", "secret")];
    let worker = start_inventory(&vars, 1).await;

    let token = "Authorization: Bearer secret\r\n";
    assert_contains(secrets.https(&worker.http, None, "GET /metrics", token).await, &["cluster_members"]);
    assert!(secrets.https(&worker.http, None, "POST /api/Inventory/count", token).await.starts_with("403"));
}

#[tokio::test]
async fn the_http_port_forwards_no_calls_with_the_certificate_of_its_node() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(5))).allow("*", CLIENTS)).await;

    let vars = [("RPCNET_SECURITY", &*secrets.file("clients")), ("RPCNET_SEEDS", &worker.seed)];
    let caller = app(&vars).join().await.unwrap();
    wait_for_workers(&caller, 1).await;

    let address = caller.http().local_addr().to_string();
    let response = secrets.https(&address, Some("guests"), "POST /api/Inventory/count", "").await;
    assert_contains(response, &["404", "unknown method"]);
}

#[tokio::test]
async fn the_store_from_the_environment_keeps_records_across_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("redb:{}", folder.path().join("records").display());
    let request_id = Uuid::new_v4();

    let first = start_inventory(&[("RPCNET_STORE", &url)], 1).await;
    let reservation = InventoryClient::connect(&first.rpc).await.unwrap().reserve(request_id).await.unwrap();
    first.stop().await;

    // The store closes its file in the background.
    let mut second = None;
    wait_until(async || {
        second = app(&[("RPCNET_STORE", &url)]).bind().await.ok();
        second.is_some()
    })
    .await;

    let second = RunningApp::start(second.unwrap().service(InventoryServer::new(Stock(1)))).await;
    let repeated = InventoryClient::connect(&second.rpc).await.unwrap().reserve(request_id).await.unwrap();
    assert_eq!(repeated, reservation);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_reports_a_worker_that_is_starting() {
    let network = TestNetwork::new();
    let running = network.app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let client = running.client();
    let _running = RunningApp::start(running).await;
    let starting = network.app(2, &[("RPCNET_LABEL", "shop-2")]).bind().await.unwrap();
    wait_until(async || client.registry().worker_count() == 2).await;

    let count = |worker| async { InventoryClient::new(worker).count().await };
    let results = client.broadcast("rpcnet.version", count).unwrap().await;
    let (failed, counted): (Vec<_>, Vec<_>) = results.iter().partition(|(_, result)| result.is_err());

    let [(worker, Err(error))] = failed[..] else { panic!("{results:?}") };
    assert_eq!(
        (worker.id, error.executed(), counted.len()),
        (starting.node().local_node_id(), Executed::No, 1)
    );
    assert_contains(error, &["shop-2", "is starting"]);
}

#[tokio::test(start_paused = true)]
async fn the_connect_timeout_is_a_setting() {
    let network = TestNetwork::new();
    let worker = network.app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let _worker = RunningApp::start(worker).await;

    let balancer = Balancer::default().connect_timeout(Duration::from_millis(70));
    let client = network.app(2, &[]).balancing(balancer).join().await.unwrap().client();
    tokio::time::sleep(Duration::from_secs(60)).await;

    network.0.disconnect(TestNetwork::ip(1), TestNetwork::ip(2));
    let error = InventoryClient::new(client.registry().workers().remove(0)).count().await.unwrap_err();
    assert_contains(error, &["no response within 70ms (limit: connect_timeout)"]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_a_node_id_keeps_its_keys_after_a_restart() {
    let network = TestNetwork::new();
    let caller = network.app(1, &[]).balancing(LoadBalancing::Consistent).join().await.unwrap();
    let start = async |host, number: u32| {
        let worker =
            network.app(host, &[("RPCNET_NODE_ID", &format!("shop-{number}"))]).bind().await.unwrap();
        RunningApp::start(worker.service(InventoryServer::new(Stock(number)))).await
    };
    let owners = async || {
        wait_for_workers(&caller, 2).await;
        // The keys return during the slow start.
        tokio::time::sleep(Duration::from_secs(60)).await;

        let mut owners = Vec::new();
        for key in 0..32 {
            owners
                .push(InventoryClient::new(caller.client().affinity(key.to_string())).count().await.unwrap());
        }
        owners
    };

    let (_first, second) = (start(2, 1).await, start(3, 2).await);
    let before = owners().await;
    second.stop().await;
    let _second = start(4, 2).await;

    assert_eq!(owners().await, before);
    assert!(before.contains(&1) && before.contains(&2));
}

#[tokio::test]
async fn the_log_has_a_link_to_the_page() {
    let secrets = Secrets::new();

    for (file, scheme) in [(String::new(), "http"), (secrets.file("workers"), "https")] {
        let logs = Warnings::with_level(tracing::Level::INFO);
        let worker = app(&[("RPCNET_SECURITY", &file)]).bind().await.unwrap();
        let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;

        let url = format!("{scheme}://{}/", worker.http);
        assert_contains(logs.text(), &[&format!("url={url}"), &format!("page={url}")]);
    }
}

#[tokio::test]
async fn an_http_call_gets_503_instead_of_404_until_the_worker_has_its_services() {
    let worker = app(&[]).bind().await.unwrap();
    let address = worker.http().local_addr().to_string();
    assert!(http(&address, "POST /api/Inventory/count").await.starts_with("503"));

    let _worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;
    assert!(http(&address, "POST /api/Inventory/count").await.starts_with("200"));
    assert!(http(&address, "POST /api/Inventory/sell").await.starts_with("404"));
}
