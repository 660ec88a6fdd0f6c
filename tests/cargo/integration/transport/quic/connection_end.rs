//! The end of connections: shutdown, crashes and reconnects.

use std::sync::Arc;

use rpcnet::Reason;
use tokio::sync::Notify;

use super::*;
use crate::test_server::{BenchClient, BenchHandler, BenchServer, deployed_server};

#[tokio::test]
async fn completes_running_calls_and_rejects_new_connections_during_shutdown() {
    let (pki, handler, stop) = (QuicTestPki::new(), BenchHandler::default(), Arc::new(Notify::new()));
    let server_transport = pki.server_transport();
    let server =
        deployed_server().service(BenchServer::new(handler.clone())).transport(server_transport.clone());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let addr = server.local_addr();
    let stopped = Arc::clone(&stop);
    let server = tokio::spawn(async move { server.serve_with_shutdown(stopped.notified()).await });
    let client_transport = pki.client_transport("spiffe://prod/x");
    let channel = Channel::builder(&addr).transport(client_transport.clone()).connect().await.unwrap();
    let client = BenchClient::new(channel);
    let call = client.clone();
    let call = tokio::spawn(async move { call.wait().await });
    while handler.started_calls() == 0 {
        tokio::task::yield_now().await;
    }
    stop.notify_one();
    // The server completes the running call and accepts no new connection.
    loop {
        match Channel::builder(&addr).transport(client_transport.clone()).connect().await {
            // This attempt reached the server before it stopped listening.
            Ok(_) | Err(ConnectError::Handshake { .. }) => {}
            Err(error) => {
                assert!(error.is_refused(), "{error}");
                break;
            }
        }
    }
    assert_eq!((handler.started_calls(), handler.finished_calls()), (1, 0));
    handler.gate.notify_one();
    call.await.unwrap().expect("the running call was not completed");
    server.await.unwrap();
    drop(client);
    // Both ends have closed the connection explicitly, so this does not wait for an idle timeout.
    client_transport.wait_idle().await;
    server_transport.wait_idle().await;
}

#[tokio::test]
async fn fails_calls_when_the_server_stops_and_reconnects_after_a_restart() {
    let (pki, handler) = (QuicTestPki::new(), BenchHandler::default());
    let server = |handler: &BenchHandler| deployed_server().service(BenchServer::new(handler.clone()));
    let first = server(&handler).transport(pki.server_transport()).bind("127.0.0.1:0").await.unwrap();
    let addr = first.local_addr();
    let first = tokio::spawn(first.serve());
    let channel =
        Channel::builder(&addr).transport(pki.client_transport("spiffe://prod/x")).connect().await.unwrap();
    let client = BenchClient::new(channel);
    let call = client.clone();
    let call = tokio::spawn(async move { call.wait().await });
    while handler.started_calls() == 0 {
        tokio::task::yield_now().await;
    }
    first.abort();
    let error = call.await.unwrap().expect_err("the call succeeded without a server");
    assert_eq!(error.reason(), Some(Reason::ConnectionLost), "{error}");
    let again = loop {
        // The address is free once both ends have closed the connection.
        match server(&handler).transport(pki.server_transport()).bind(&addr).await {
            Ok(server) => break server,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    tokio::spawn(again.serve());
    assert_eq!(client.echo("hello".to_owned()).await.unwrap(), "hello");
}

/// Programs often keep a transport in a static, while each test has its own runtime.
#[test]
fn keeps_a_transport_usable_after_its_first_runtime_ends() {
    let pki = QuicTestPki::new();
    let client_transport = pki.client_transport("spiffe://prod/x");
    for _ in 0..2 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (addr, _serving) = start_server(pki.server_transport()).await;
            let client = connect(addr, client_transport.clone()).await.unwrap();
            assert_eq!(client.knock().await.unwrap(), "spiffe://prod/x");
        });
    }
}

/// A host name can resolve to an address without a listener, and UDP reports no error for it.
#[tokio::test]
async fn tries_all_addresses_of_a_host_name() {
    let pki = QuicTestPki::new();
    let (addr, _serving) = start_server(build_transport(pki.tls_builder("localhost"))).await;
    let address = format!("localhost:{}", addr.port());
    let channel =
        Channel::builder(address).transport(pki.client_transport("spiffe://prod/x")).connect().await.unwrap();
    assert_eq!(DoorClient::new(channel).knock().await.unwrap(), "spiffe://prod/x");
}
