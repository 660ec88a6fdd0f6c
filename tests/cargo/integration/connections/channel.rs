//! The connections of a channel: reconnecting, rotation and close reasons.

use std::{
    io,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{
    CallOptions, Channel, CloseReason, Executed, Limits, Reason, Server,
    transport::{Address, BoxFuture, BoxStream, Listener, Transport, memory::MemoryHost},
};
use tokio::time::Instant;

use crate::test_server::{BenchClient, BenchServer, TestServer, wait_for_delivery};

/// Counts the connection attempts.
#[derive(Debug, Clone)]
struct CountingTransport {
    host: MemoryHost,
    dial_count: Arc<AtomicUsize>,
}

impl Transport for CountingTransport {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.dial_count.fetch_add(1, Ordering::SeqCst);
        self.host.connect(to)
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(at)
    }
}

/// Returns a channel to a stopped server, and the number of its connection attempts.
async fn channel_to_stopped_server() -> (TestServer, Channel, Arc<AtomicUsize>) {
    let test_server = TestServer::new().await;
    test_server.network.kill(test_server.server_host.ip());
    test_server.server_task.abort();
    wait_for_delivery().await;
    let dials = Arc::default();
    let transport =
        CountingTransport { host: test_server.client_host.clone(), dial_count: Arc::clone(&dials) };
    let channel = Channel::builder(test_server.addr).transport(transport).connect_lazy();
    (test_server, channel, dials)
}

#[tokio::test(start_paused = true)]
async fn backs_off_between_failed_connection_attempts() {
    let (_test_server, channel, dials) = channel_to_stopped_server().await;
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(60) {
        let error = channel.call("echo", "").await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectFailed), Executed::No));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let dials = dials.load(Ordering::SeqCst);
    // The backoff doubles from 50 ms to 3 s, and jitter shortens it by up to half: 24 to 46 attempts.
    assert!((20..50).contains(&dials), "{dials} dials in a minute");
}

#[tokio::test(start_paused = true)]
async fn a_call_with_wait_for_ready_succeeds_when_the_server_starts() {
    let (test_server, channel, _) = channel_to_stopped_server().await;
    let client = BenchClient::new(channel)
        .with(CallOptions::new().timeout(Duration::from_secs(30)).wait_for_ready(true));
    let call = tokio::spawn(async move { client.echo("late".into()).await });
    tokio::time::sleep(Duration::from_secs(10)).await;
    let server = Server::builder()
        .service(BenchServer::new(test_server.handler.clone()))
        .transport(test_server.network.host(test_server.server_host.ip()));
    tokio::spawn(server.bind(test_server.addr).await.unwrap().serve());
    let bound = Instant::now();
    assert_eq!(call.await.unwrap().unwrap(), "late");
    assert!(bound.elapsed() < Duration::from_secs(4), "{:?}", bound.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_call_with_wait_for_ready_ends_at_its_deadline_with_the_connection_error() {
    let (_test_server, channel, _) = channel_to_stopped_server().await;
    let start = Instant::now();
    let client = channel.with(CallOptions::new().timeout(Duration::from_secs(5)).wait_for_ready(true));
    let error = client.call("echo", "").await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::No));
    assert_eq!(start.elapsed().as_secs(), 5);
    assert!(error.to_string().contains("cannot connect to"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn calls_rotate_over_the_connections_of_a_channel() {
    let mut limits = Limits::default();
    limits.calls_max = 1;
    let test_server = TestServer::with_settings(|server| server.limits(limits)).await;
    let builder = Channel::builder(test_server.addr).transport(test_server.client_host.clone());
    let channel = builder.connections(NonZeroUsize::new(3).unwrap()).connect().await.unwrap();
    let bench = BenchClient::new(channel);
    let waiting: Vec<_> = (0..3)
        .map(|_| {
            let bench = bench.clone();
            tokio::spawn(async move { bench.wait().await })
        })
        .collect();
    wait_for_delivery().await;
    assert_eq!(test_server.handler.started_calls(), 3, "one on each connection");
    let impatient = bench.with(CallOptions::new().timeout(Duration::from_secs(1)));
    assert_eq!(impatient.wait().await.unwrap_err().reason(), Some(Reason::TooManyCalls));
    test_server.handler.gate.notify_waiters();
    for call in waiting {
        call.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_lost_call_contains_the_close_reason() {
    let test_server = TestServer::new().await;
    let channel = test_server.channel().await;
    let call = tokio::spawn({
        let bench = BenchClient::new(channel.clone());
        async move { bench.wait().await }
    });
    wait_for_delivery().await;
    channel.disconnect();
    let error = call.await.unwrap().unwrap_err();
    let cause = error.status().and_then(|status| status.cause()?.downcast_ref::<CloseReason>());
    assert_eq!(cause, Some(&CloseReason::ShutDown));
}
