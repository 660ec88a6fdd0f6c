//! The futures that start and run a process can be spawned. The future that stops an app need not be `Send`.

use std::{cell::Cell, rc::Rc};

use rpcnet::Server;
use rpcnet_cluster::ClusterMembership;
use rpcnet_http::HttpServer;

use crate::support::*;

#[tokio::test]
async fn an_app_starts_and_runs_in_spawned_tasks() {
    let worker = tokio::spawn(app(&[]).bind()).await.unwrap().unwrap();
    let rpc = worker.server().unwrap().local_addr().to_string();
    let node = worker.node().clone();
    let running =
        tokio::spawn(worker.service(InventoryServer::new(Stock(3))).run_until(std::future::pending()));

    let caller = tokio::spawn(app(&[("RPCNET_RPC_SEEDS", &rpc)]).connect()).await.unwrap().unwrap();
    assert_eq!(InventoryClient::new(patient(&caller)).count().await.unwrap(), 3);

    let member =
        tokio::spawn(app(&[("RPCNET_SEEDS", &node.local_addr().to_string())]).join()).await.unwrap().unwrap();
    wait_until(async || member.node().visible_nodes().len() == 2).await;

    // A polled `run` would take over the signals of the test program.
    let _unpolled: Box<dyn Send> = Box::new(member.run());
    running.abort();
}

#[tokio::test]
async fn the_separate_builders_start_in_spawned_tasks() {
    let server = Server::builder().service(InventoryServer::new(Stock(3))).bind("127.0.0.1:0");
    let server = tokio::spawn(server).await.unwrap().unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    assert_eq!(InventoryClient::connect(address).await.unwrap().count().await.unwrap(), 3);

    let port = tokio::spawn(HttpServer::builder().bind("127.0.0.1:0")).await.unwrap().unwrap();
    assert_contains(http(&port.local_addr().to_string(), "GET /livez").await, &["200"]);

    let node =
        tokio::spawn(ClusterMembership::builder().bind_addr("127.0.0.1:0").join()).await.unwrap().unwrap();
    assert_eq!(node.members().await.len(), 1);
}

#[tokio::test]
async fn the_stop_of_an_app_can_borrow_and_need_not_be_send() {
    let is_stopped = Rc::new(Cell::new(false));
    let member = app(&[]).join().await.unwrap();

    member.run_until(async { is_stopped.set(true) }).await.unwrap();
    assert!(is_stopped.get());
}
