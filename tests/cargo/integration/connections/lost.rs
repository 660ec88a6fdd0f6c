//! How clients and servers detect a lost connection, and what happens to its calls.

use std::time::Duration;

use rpcnet::{CallError, Executed, Reason, Server};
use tokio::time::Instant;

use crate::test_server::{BenchServer, TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn a_lost_connection_fails_its_calls_and_later_calls_reconnect() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let call = tokio::spawn({
        let bench = bench.clone();
        async move { bench.wait().await }
    });
    wait_for_delivery().await;
    test_server.network.kill(test_server.server_host.ip());
    test_server.server_task.abort();
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(error.reason(), Some(Reason::ConnectionLost));
    let error = bench.echo(String::new()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectFailed), Executed::No));

    let server = Server::builder()
        .service(BenchServer::new(test_server.handler.clone()))
        .transport(test_server.network.host(test_server.server_host.ip()));
    tokio::spawn(server.bind(test_server.addr).await.unwrap().serve());
    let client = bench.with(rpcnet::CallOptions::new().wait_for_ready(true));
    assert_eq!(client.echo("again".into()).await.unwrap(), "again");
}

/// Calls with the default timeout also detect the lost connection.
#[tokio::test(start_paused = true)]
async fn calls_that_time_out_detect_a_lost_peer() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    bench.echo(String::new()).await.unwrap();
    test_server.network.disconnect(test_server.server_host.ip(), test_server.client_host.ip());
    let mut reasons = Vec::new();
    for _ in 0..4 {
        reasons.extend(bench.echo(String::new()).await.unwrap_err().reason());
    }
    assert!(reasons.contains(&Reason::ConnectFailed), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn keepalive_detects_a_lost_peer() {
    let test_server = TestServer::new().await;
    let bench =
        test_server.client().await.with(rpcnet::CallOptions::new().timeout(Duration::from_secs(3600)));
    let start = Instant::now();
    let call = tokio::spawn(async move { bench.wait().await });
    wait_for_delivery().await;
    test_server.network.disconnect(test_server.server_host.ip(), test_server.client_host.ip());
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(Reason::ConnectionLost), "{error}");
    assert!(start.elapsed() < Duration::from_secs(16), "{:?}", start.elapsed());
    wait_for_delivery().await;
    assert_eq!(
        test_server.handler.finished_calls(),
        1,
        "the server also detects the lost connection and cancels the call"
    );
}
