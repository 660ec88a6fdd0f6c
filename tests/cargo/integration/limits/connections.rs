//! The limits for the connections of a server, and for the calls of a connection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{Address, CallError, Executed, Limits, Reason, prelude::*, transport::Transport};
use tokio::sync::Notify;

use crate::test_server::{TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn a_new_connection_replaces_the_longest_idle_one_when_the_limit_is_reached() {
    let test_server = TestServer::with_settings(|server| server.connections_max(2)).await;
    let (first, second) = (test_server.client().await, test_server.client().await);
    assert_eq!(first.echo("fine".into()).await.unwrap(), "fine");
    // The second connection has been idle longer.
    let (_silent, third) = (second.clone(), test_server.client().await);
    let waiting = tokio::spawn({
        let first = first.clone();
        async move { first.wait().await }
    });
    wait_for_delivery().await;
    for client in [&second, &third, &second, &third] {
        assert_eq!(client.echo("fine".into()).await.unwrap(), "fine", "the client reconnects");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(!waiting.is_finished(), "a connection with a running call stays open");
    test_server.handler.gate.notify_waiters();
    waiting.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn silent_connections_of_one_host_do_not_block_other_clients() {
    let test_server = TestServer::with_settings(|server| server.connections_max(8)).await;
    let attacker = test_server.network.host([10, 0, 0, 66]);
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(attacker.connect(&Address::from(test_server.addr)).await.unwrap());
    }
    assert_eq!(
        test_server.client().await.echo("fine".into()).await.unwrap(),
        "fine",
        "a new client connects"
    );
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_rejected_when_all_others_are_busy() {
    let test_server = TestServer::with_settings(|server| server.connections_max(1)).await;
    let busy = test_server.client().await;
    let waiting = tokio::spawn(async move { busy.wait().await });
    wait_for_delivery().await;
    let second = Channel::builder(test_server.addr)
        .transport(test_server.client_host.clone())
        .connect()
        .await
        .unwrap_err();
    assert!(matches!(second, rpcnet::ConnectError::Handshake { .. }), "{second}");
    test_server.handler.gate.notify_waiters();
    waiting.await.unwrap().unwrap();
}

/// A service whose calls keep running after the client cancels them.
#[rpc_trait]
trait Uncancellable {
    #[rpc(no_cancel)]
    async fn work(&self) -> rpcnet::Result<()>;
}

/// Counts the started calls, which finish when the gate opens.
#[derive(Clone, Default)]
struct GatedHandler {
    started_calls: Arc<AtomicUsize>,
    gate: Arc<Notify>,
}

impl Uncancellable for GatedHandler {
    async fn work(&self) -> rpcnet::Result<()> {
        self.started_calls.fetch_add(1, Ordering::SeqCst);
        self.gate.notified().await;
        Ok(())
    }
}

impl GatedHandler {
    fn started_calls(&self) -> usize {
        self.started_calls.load(Ordering::SeqCst)
    }
}

/// Starts a call and cancels it after 5 ms, unless the server has rejected it before.
async fn call_and_cancel(client: &UncancellableClient) -> Result<(), CallError<rpcnet::AppError>> {
    let result = tokio::time::timeout(Duration::from_millis(5), client.work()).await.unwrap_or(Ok(()));
    wait_for_delivery().await;
    result
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_counts_toward_the_limit_until_its_handler_stops() {
    let (handler, mut limits) = (GatedHandler::default(), Limits::default());
    limits.calls_max = 4;
    let test_server = TestServer::with_settings(|server| {
        server.service(UncancellableServer::new(handler.clone())).limits(limits)
    })
    .await;
    let client = UncancellableClient::new(test_server.channel().await);
    for _ in 0..4 {
        call_and_cancel(&client).await.unwrap();
    }
    for _ in 0..20 {
        let error = call_and_cancel(&client).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::TooManyCalls), Executed::No), "{error}");
    }
    assert_eq!(handler.started_calls(), 4, "`calls_max` includes cancelled calls that still run");
    assert_eq!(
        test_server.client().await.echo("fine".into()).await.unwrap(),
        "fine",
        "on another connection"
    );
    handler.gate.notify_waiters();
    wait_for_delivery().await;
    call_and_cancel(&client).await.unwrap();
    assert_eq!(handler.started_calls(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_counts_toward_the_limit_until_its_handlers_stop() {
    let handler = GatedHandler::default();
    let test_server = TestServer::with_settings(|server| {
        server.service(UncancellableServer::new(handler.clone())).connections_max(1)
    })
    .await;
    let client = UncancellableClient::new(test_server.channel().await);
    call_and_cancel(&client).await.unwrap();
    drop(client);
    wait_for_delivery().await;
    let connect = || Channel::builder(test_server.addr).transport(test_server.client_host.clone()).connect();
    let error = connect().await.unwrap_err();
    assert!(matches!(error, rpcnet::ConnectError::Handshake { .. }), "{error}");
    handler.gate.notify_waiters();
    wait_for_delivery().await;
    connect().await.unwrap();
    assert_eq!(handler.started_calls(), 1);
}
