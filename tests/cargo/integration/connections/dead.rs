//! Connections whose packets are dropped without notice, while new connections work.

use std::time::Duration;

use rpcnet::{CallOptions, Channel, Reason, Server, transport::memory::MemoryNetwork};
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry};
use tokio::time::Instant;

use super::gateway::Gateway;
use crate::test_server::{BenchClient, BenchHandler, BenchServer, TestServer, wait_for_delivery};

/// Returns a server and a client that is connected to it through a gateway.
async fn connected_client() -> (TestServer, Gateway, BenchClient) {
    let server = TestServer::new().await;
    let gateway = Gateway::new(server.client_host.clone(), []);
    let channel = Channel::builder(server.addr).transport(gateway.clone()).connect().await.unwrap();
    let bench = BenchClient::new(channel);
    bench.echo("hello".into()).await.unwrap();
    (server, gateway, bench)
}

#[tokio::test(start_paused = true)]
async fn the_call_after_a_timeout_uses_a_new_connection() {
    let (_server, gateway, bench) = connected_client().await;
    wait_for_delivery().await;
    gateway.drop_connection_state();
    // Shorter than the keepalive interval, so that only the timeout can cause the ping.
    let impatient = bench.with(CallOptions::new().timeout(Duration::from_secs(1)));
    let error = impatient.echo("lost".into()).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
    let start = Instant::now();
    assert_eq!(bench.echo("next".into()).await.unwrap(), "next");
    assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn calls_use_another_connection_while_a_ping_is_unanswered() {
    let (server, gateway, bench) = connected_client().await;
    let long = bench.with(CallOptions::new().timeout(Duration::from_secs(60)));
    let long_call = tokio::spawn(async move { long.wait().await });
    wait_for_delivery().await;
    gateway.drop_connection_state();
    // The ping is sent after 10 s, and the connection is closed 5 s later.
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert!(!long_call.is_finished());
    let start = Instant::now();
    assert_eq!(bench.echo("hello".into()).await.unwrap(), "hello");
    assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());
    assert_eq!((server.handler.started_calls(), gateway.opened()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_slow_method_does_not_cause_new_connections() {
    let (_server, gateway, bench) = connected_client().await;
    let impatient = bench.with(CallOptions::new().timeout(Duration::from_millis(50)));
    for _ in 0..10 {
        assert_eq!(
            impatient.slow_echo("x".into()).await.unwrap_err().reason(),
            Some(Reason::DeadlineExceeded)
        );
        wait_for_delivery().await;
    }
    assert_eq!(gateway.opened(), 1, "the server replies to the pings");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_call_succeeds_although_the_connections_to_all_workers_are_dead() {
    let network = MemoryNetwork::new(1);
    for host in 1..=3 {
        let server = Server::builder().service(BenchServer::new(BenchHandler::default()));
        let server = server.transport(network.host([10, 0, 0, host]));
        tokio::spawn(server.bind(format!("10.0.0.{host}:80")).await.unwrap().serve());
    }
    let gateway = Gateway::new(network.host([10, 0, 0, 9]), []);
    let registry = WorkerRegistry::static_list(["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
    let registry = registry.transport(gateway.clone()).balancing(LoadBalancing::RoundRobin).build();
    let bench = BenchClient::new(ResilientClient::new(registry));
    for _ in 0..6 {
        bench.echo("hello".into()).await.unwrap();
    }
    assert_eq!(gateway.opened(), 3);
    tokio::time::sleep(Duration::from_secs(600)).await;
    gateway.drop_connection_state();
    assert_eq!(bench.echo("hello".into()).await.unwrap(), "hello");
}
