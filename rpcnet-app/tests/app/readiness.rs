//! Readiness checks.

use std::{future::pending, time::Duration};

use rpcnet::schema::Schema;
use tokio::{sync::watch, time::sleep};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_worker_gets_no_call_before_its_check_has_passed_and_then_follows_it() {
    let worker = TestNetwork::new().app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let (inventory, node) = (InventoryClient::new(worker.client()), worker.node().clone());

    let (database, state) = watch::channel(Err("refused"));
    let check = move || std::future::ready(*state.borrow());
    tokio::spawn(worker.ready_when("database", check).run_until(pending()));

    assert_contains(inventory.count().await.unwrap_err(), &["no worker is available"]);
    assert_eq!(node.not_ready_reason().as_deref(), Some("database: refused"));

    for (result, reason) in [(Ok(()), None), (Err("lost"), Some("database: lost")), (Ok(()), None)] {
        database.send(result).unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!((node.not_ready_reason().as_deref(), inventory.count().await.unwrap()), (reason, 1));
    }

    node.set_not_ready("maintenance");
    for result in [Ok(()), Err("lost"), Ok(())] {
        database.send(result).unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(node.not_ready_reason().as_deref(), Some("maintenance"));
    }
}

#[tokio::test]
async fn a_gateway_forwards_no_call_before_its_check_has_passed() {
    let worker =
        RunningApp::start(app(&[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)))).await;
    let gateway = app(&[("RPCNET_SEEDS", &worker.seed)]);
    let gateway = gateway.with_http(|http| Ok(http.forwarded_services(Schema::of::<InventoryClient>())));
    let gateway = gateway.join().await.unwrap();
    gateway.http().set_client(&patient(&gateway.client()));

    let address = gateway.http().local_addr().to_string();
    let gateway = gateway.ready_when("keys", || async { Ok::<_, String>(()) });
    for request in ["GET /readyz", "POST /api/Inventory/count"] {
        assert_contains(http(&address, request).await, &["503", "readiness checks"]);
    }

    tokio::spawn(gateway.run_until(pending()));
    wait_until(async || http(&address, "GET /readyz").await.starts_with("200")).await;
    assert_contains(http(&address, "POST /api/Inventory/count").await, &["200 OK"]);
}

#[tokio::test(start_paused = true)]
async fn a_second_worker_with_the_same_node_id_serves_only_after_the_first_has_left() {
    let network = TestNetwork::new();
    let _seed = network.app(1, &[]).join().await.unwrap();
    let bind = async |host| {
        let worker = network.app(host, &[("RPCNET_NODE_ID", "shop-1")]).bind().await.unwrap();
        worker.service(InventoryServer::new(Stock(1)))
    };
    let first = RunningApp::start(bind(2).await).await;

    let second = bind(3).await;
    let (server, node) = (second.server().unwrap().handle(), second.node().clone());
    tokio::spawn(second.run_until(pending()));
    sleep(Duration::from_secs(60)).await;
    assert!(!server.is_serving());
    assert_contains(node.not_ready_reason().unwrap(), &["RPCNET_NODE_ID", "another node"]);

    first.stop().await;
    wait_until(async || server.is_serving()).await;
    assert_eq!(node.not_ready_reason(), None);
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_check_hangs_starts_only_its_jobs_and_can_be_stopped() {
    let network = TestNetwork::new();
    let observer = network.app(1, &[]).join().await.unwrap();
    let worker = network.app(2, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let node = worker.node().clone();

    let (by_job, mut started) = tokio::sync::mpsc::unbounded_channel();
    let by_task = by_job.clone();
    let worker = worker
        .job(|_| async move { Ok(by_job.send("job")?) })
        .task(async move { by_task.send("task").unwrap() });

    let worker = worker.ready_when("cache", pending::<Result<(), String>>);
    worker.run_until(sleep(Duration::from_secs(10))).await.unwrap();

    assert_eq!(node.not_ready_reason().as_deref(), Some("cache: no result within 2s"));
    assert_eq!((started.recv().await, started.recv().await), (Some("job"), None));
    assert_eq!(observer.node().visible_nodes().len(), 1);
}
