//! More calls than a connection accepts at the same time.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::Notify, task::JoinSet, time::Instant};

use crate::{CallOptions, Channel, Executed, Limits, Reason, Server, transport::memory::MemoryNetwork};

/// Starts a server with the methods `echo` and `wait`, which waits until the test opens the gate.
async fn connect_to_server(limits: Limits) -> (Channel, Arc<Notify>) {
    let (network, gate) = (MemoryNetwork::new(1), Arc::new(Notify::new()));
    let opened = Arc::clone(&gate);
    let server = Server::builder()
        .limits(limits)
        .transport(network.host([10, 0, 0, 1]))
        .register("echo", |bytes: Bytes| async move { Ok(bytes) })
        .register("wait", move |bytes: Bytes| {
            let opened = Arc::clone(&opened);
            async move {
                opened.notified().await;
                Ok(bytes)
            }
        });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());
    let channel = Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2]));
    (channel.connect().await.unwrap(), gate)
}

async fn assert_all_succeed(channel: &Channel, calls: usize, payload: Bytes) {
    let mut running = JoinSet::new();
    for _ in 0..calls {
        let (channel, payload) = (channel.clone(), payload.clone());
        running.spawn(async move { channel.call("echo", payload).await });
    }
    for result in running.join_all().await {
        assert_eq!(result.unwrap().len(), payload.len());
    }
}

#[tokio::test(start_paused = true)]
async fn calls_above_the_maximum_number_wait_for_capacity() {
    let (channel, _) = connect_to_server(Limits::default()).await;
    assert_all_succeed(&channel, 10_000, Bytes::from_static(b"x")).await;
}

#[tokio::test(start_paused = true)]
async fn long_arguments_wait_until_the_server_can_buffer_them() {
    let (channel, _) = connect_to_server(Limits::default()).await;
    assert_all_succeed(&channel, 300, vec![0; 1 << 20].into()).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_without_capacity_fails_at_its_deadline_and_names_the_limit() {
    let (channel, gate) = connect_to_server(Limits { calls_max: 1, ..Limits::default() }).await;
    let running = tokio::spawn({
        let channel = channel.clone();
        async move { channel.call("wait", "").await }
    });
    tokio::time::sleep(Duration::from_millis(5)).await;
    let start = Instant::now();
    let impatient = channel.with(CallOptions::new().timeout(Duration::from_secs(3)));
    let error = impatient.call("echo", "").await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::TooManyCalls), Executed::No));
    assert!(error.to_string().contains("`Limits::calls_max`"), "{error}");
    assert_eq!(start.elapsed().as_secs(), 3);
    let waiting = tokio::spawn(async move { channel.call("echo", "next").await });
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert!(!waiting.is_finished());
    gate.notify_waiters();
    running.await.unwrap().unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), "next");
}

#[tokio::test(start_paused = true)]
async fn a_small_call_gets_a_free_slot_while_earlier_large_calls_still_wait() {
    let (channel, _gate) =
        connect_to_server(Limits { calls_max: 2, buffered_bytes_max: 10_000, ..Limits::default() }).await;
    let (start, mut running) = (Instant::now(), JoinSet::new());
    for (method, bytes) in [("wait", 8_000); 20].into_iter().chain([("echo", 1); 2]) {
        let channel = channel.clone();
        running.spawn(async move { channel.call(method, vec![0; bytes]).await });
    }
    for _ in 0..2 {
        running.join_next().await.unwrap().unwrap().unwrap();
    }
    assert_eq!(start.elapsed().as_secs(), 0);
}
