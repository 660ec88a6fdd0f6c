//! Invalid input and exceeded limits: clear errors that do not affect other calls and clients.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{
    Address, BindError, CallError, Executed, Limits, MethodId, Reason, Server, prelude::*,
    transport::Transport,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Notify,
};

use crate::test_server::{BenchClient, BenchHandler, BenchServer, TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn a_call_to_an_unknown_method_fails_and_suggests_a_similar_one() {
    let channel = TestServer::new().await.channel().await;
    let error = channel.call("Bench/ekko", "").await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UnknownMethod), Executed::No));
    let text = error.to_string();
    assert!(text.contains("Bench/ekko at 10.0.0.1:7000") && text.contains("Bench/echo"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_fail_the_call_and_the_error_lists_the_expected_types() {
    let test_server = TestServer::new().await;
    let channel = test_server.channel().await;
    let error = channel.call("Bench/charge", vec![255; 3]).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    let error = channel.call("Bench/echo", vec![255; 3]).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    assert!(error.to_string().contains("(text: String)"), "{error}");
    assert_eq!(BenchClient::new(channel).echo("fine".into()).await.unwrap(), "fine");
    assert_eq!(test_server.handler.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_request_fails_and_the_error_names_the_limit() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let test_server = TestServer::with_settings(|server| server.limits(limits)).await;
    let bench = test_server.client().await;
    let error = bench.echo("x".repeat(1001)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));
    assert!(error.to_string().contains("1000") && error.to_string().contains("message_bytes_max"), "{error}");
    assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
}

#[tokio::test(start_paused = true)]
async fn an_oversized_response_fails_the_call_after_it_ran() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let bench = BenchClient::new(TestServer::new().await.channel_with_limits(limits).await);
    let error = bench.echo("x".repeat(1001)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::Yes));
    assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
}

#[tokio::test]
async fn the_error_for_a_port_in_use_names_the_address_and_a_fix() {
    let first = Server::builder().bind("127.0.0.1:0").await.unwrap();
    let addr = first.local_addr();
    let error = Server::builder().bind(&addr).await.unwrap_err();
    assert!(matches!(error, BindError::Listen { .. }));
    let text = error.to_string();
    assert!(text.contains(&addr.to_string()) && text.contains("port 0"), "{text}");
}

#[tokio::test]
async fn binding_fails_if_a_service_is_registered_twice() {
    let service = || BenchServer::new(BenchHandler::default());
    let error =
        Server::builder().service(service()).service(service()).bind("127.0.0.1:0").await.unwrap_err();
    assert!(error.to_string().contains("cannot register Bench/echo"), "{error}");
}

#[tokio::test]
async fn plaintext_outside_the_loopback_interface_must_be_allowed() {
    let error = Server::builder().bind("0.0.0.0:0").await.unwrap_err();
    assert!(error.to_string().contains("allow_plaintext"), "{error}");
    drop(Server::builder().allow_plaintext().bind("0.0.0.0:0").await.unwrap());
    let error = Channel::connect("192.0.2.1:7001").await.unwrap_err();
    assert!(error.to_string().contains("allow_plaintext"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn connecting_without_a_server_returns_a_typed_error() {
    let test_server = TestServer::new().await;
    let error = Channel::builder("10.0.0.1:7001")
        .transport(test_server.client_host.clone())
        .connect()
        .await
        .unwrap_err();
    assert!(error.is_refused(), "{error}");
    assert!(error.to_string().contains("10.0.0.1:7001"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn invalid_input_on_the_port_does_not_affect_other_clients() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0; 64],
        b"RpcN\x02\x02\x01\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        let mut stream = test_server.client_host.connect(&Address::from(test_server.addr)).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut rest)).await;
        assert!(closed.is_ok(), "the server closes the connection after {garbage:?}");
        assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
    }
}

/// The client sends calls of 36 bytes each, and does not read the responses of 1 MiB each.
#[tokio::test(start_paused = true)]
async fn stops_starting_calls_for_a_client_that_does_not_read() {
    let started = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&started);
    let blob = move |_| {
        count.fetch_add(1, Ordering::SeqCst);
        async { Ok(Bytes::from(vec![0; 1 << 20])) }
    };
    let test_server = TestServer::with_settings(|server| server.register("blob", blob)).await;
    let mut stream = test_server.client_host.connect(&test_server.addr.into()).await.unwrap();
    let hello = *b"RpcN\x02\x02\x01\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x04\0\0\0";
    stream.write_all(&hello).await.unwrap();
    let method = u64::from_str_radix(&MethodId::from_name("blob").to_string(), 16).unwrap();
    for call in 0..1000u64 {
        let id = (call + 1) << 24 | call << 1;
        let head = [&20u32.to_le_bytes()[..], &[1, 1], &20u16.to_le_bytes(), &id.to_le_bytes()].concat();
        stream
            .write_all(&[&head[..], &method.to_le_bytes(), &u64::MAX.to_le_bytes(), &[0; 4]].concat())
            .await
            .unwrap();
    }
    wait_for_delivery().await;
    let max = Limits::default().unsent_bytes_max >> 20;
    assert!((1..=4 * max).contains(&started.load(Ordering::SeqCst)), "{started:?} of 1000 calls started");
    // The remaining calls run when the client reads.
    let mut read = 0;
    while read < 20 << 20 {
        read += stream.read(&mut vec![0; 1 << 20]).await.unwrap();
    }
    assert!(started.load(Ordering::SeqCst) >= 20, "{started:?}");
}

#[tokio::test(start_paused = true)]
async fn closes_a_silent_connection_after_the_handshake_timeout() {
    let test_server = TestServer::new().await;
    let mut stream = test_server.client_host.connect(&Address::from(test_server.addr)).await.unwrap();
    let start = tokio::time::Instant::now();
    assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0);
    let limit = Limits::default().handshake_timeout;
    assert!((limit..limit + Duration::from_millis(10)).contains(&start.elapsed()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn connecting_to_another_protocol_returns_a_clear_error() {
    let test_server = TestServer::new().await;
    let mut listener = test_server.server_host.listen(&"10.0.0.1:80".into()).await.unwrap();
    tokio::spawn(async move {
        let mut stream = std::future::poll_fn(|cx| listener.poll_accept(cx)).await.unwrap().stream;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    });
    let error = Channel::builder("10.0.0.1:80")
        .transport(test_server.client_host.clone())
        .connect()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("does not speak the RpcNet protocol"), "{error}");
}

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
