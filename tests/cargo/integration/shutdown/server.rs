//! Graceful shutdown of a single server.

use std::time::Duration;

use bytes::Bytes;
use rpcnet::{
    CallError, Channel, Executed, Reason, Server,
    transport::{Transport, memory::MemoryNetwork},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::Instant,
};

use crate::test_server::{TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_running_calls_and_rejects_new_ones() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let call = tokio::spawn({
        let bench = bench.clone();
        async move { bench.wait().await }
    });
    wait_for_delivery().await;
    test_server.shutdown.notify_one();
    wait_for_delivery().await;
    let error = bench.echo(String::new()).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    assert!(!test_server.server_task.is_finished());
    test_server.handler.gate.notify_one();
    call.await.unwrap().unwrap();
    drop(bench);
    test_server.server_task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_unfinished_handshakes() {
    let test_server = TestServer::new().await;
    let mut silent = test_server.client_host.connect(&test_server.addr.into()).await.unwrap();
    let mut incomplete = test_server.client_host.connect(&test_server.addr.into()).await.unwrap();
    incomplete.write_all(b"RpcN\x02\x02\x01\0\0\0\0\x01\0\0\0\0\0\0").await.unwrap();
    wait_for_delivery().await;
    let start = Instant::now();
    test_server.shutdown.notify_one();
    test_server.server_task.await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_cancels_unfinished_calls_after_its_timeout() {
    let test_server =
        TestServer::with_settings(|server| server.shutdown_timeout(Duration::from_secs(2))).await;
    let bench = test_server.client().await;
    let call = tokio::spawn(async move { bench.wait().await });
    wait_for_delivery().await;
    let start = Instant::now();
    test_server.shutdown.notify_one();
    test_server.server_task.await.unwrap();
    assert_eq!(start.elapsed(), Duration::from_secs(2));
    assert!(matches!(call.await.unwrap(), Err(CallError::OutcomeUnknown(_))));
    assert_eq!(test_server.handler.finished_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_idle_clients() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    bench.echo(String::new()).await.unwrap();
    let start = Instant::now();
    test_server.shutdown.notify_one();
    test_server.server_task.await.unwrap();
    assert!(start.elapsed() < Duration::from_millis(10), "{:?}", start.elapsed());
    let error = bench.echo(String::new()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectFailed), Executed::No));
}

/// Starts a server whose calls take one second, with at most `running_max` at a time.
async fn start_slow_server(
    running_max: usize,
) -> (rpcnet::ServerHandle, tokio::task::JoinHandle<()>, Channel) {
    let network = MemoryNetwork::new(1);
    let server = Server::builder()
        .transport(network.host([10, 0, 0, 1]))
        .concurrent_calls_max(running_max)
        .register("second", |bytes| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(bytes)
        })
        .bind("10.0.0.1:80")
        .await
        .unwrap();
    let (handle, address) = (server.handle(), server.local_addr());
    let serving = tokio::spawn(server.serve());
    let channel = Channel::builder(address).transport(network.host([10, 0, 0, 2])).connect().await.unwrap();
    (handle, serving, channel)
}

fn start_slow_call(channel: &Channel) -> tokio::task::JoinHandle<Result<Bytes, CallError>> {
    let channel = channel.clone();
    tokio::spawn(async move { channel.call("second", vec![]).await })
}

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_running_and_queued_calls_and_then_stops_the_server() {
    let (handle, serving, channel) = start_slow_server(1).await;
    let (running, queued) = (start_slow_call(&channel), start_slow_call(&channel));
    wait_for_delivery().await;
    assert_eq!((handle.load().running(), handle.load().queued()), (1, 1));
    let start = Instant::now();
    let draining = tokio::spawn({
        let handle = handle.clone();
        async move { handle.drain(Duration::from_secs(60)).await }
    });
    wait_for_delivery().await;
    let error = start_slow_call(&channel).await.unwrap().unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    assert_eq!(draining.await.unwrap().calls_aborted, 0);
    assert!(start.elapsed() < Duration::from_secs(3), "{:?}", start.elapsed());
    running.await.unwrap().unwrap();
    queued.await.unwrap().unwrap();
    serving.await.unwrap();
    assert_eq!(handle.drain(Duration::ZERO).await.calls_aborted, 0, "the server has already stopped");
}

#[tokio::test(start_paused = true)]
async fn a_drain_counts_the_aborted_calls() {
    let (handle, serving, channel) = start_slow_server(2).await;
    let calls = [start_slow_call(&channel), start_slow_call(&channel), start_slow_call(&channel)];
    wait_for_delivery().await;
    let result = handle.drain(Duration::from_millis(100)).await;
    assert_eq!(result.calls_aborted, 2);
    for (call, executed) in calls.into_iter().zip([Executed::Unknown, Executed::Unknown, Executed::No]) {
        assert_eq!(call.await.unwrap().unwrap_err().executed(), executed);
    }
    serving.await.unwrap();
    assert_eq!((handle.load().running(), handle.load().queued()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn draining_a_stopped_server_returns_immediately() {
    let (handle, serving, _channel) = start_slow_server(1).await;
    serving.abort();
    assert_eq!(handle.drain(Duration::from_secs(60)).await.calls_aborted, 0);
    let idle = Server::builder().transport(MemoryNetwork::new(1).host([10, 0, 0, 1]));
    let idle = idle.bind("10.0.0.1:80").await.unwrap();
    let handle = idle.handle();
    drop(idle);
    assert_eq!(handle.drain(Duration::from_secs(60)).await.calls_aborted, 0);
}
