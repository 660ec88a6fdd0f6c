//! Servers on Unix domain sockets, and the lifetime of the socket files.
//!
//! Real sockets need real time, so these tests wait for events and never for a duration.

use std::{io::ErrorKind, os::unix::net::UnixListener as StdListener, path::Path, sync::Arc, time::Duration};

use rpcnet::{
    Address, BindError, CallOptions, ConnectError, Executed, Reason,
    prelude::*,
    transport::{Tcp, Unix},
};
use tempfile::TempDir;
use tokio::{sync::Notify, task::JoinHandle};

use crate::test_server::{BenchClient, BenchError, BenchHandler, BenchServer, deployed_server};

/// A running server on a Unix domain socket.
struct UnixServer {
    handler: BenchHandler,
    shutdown: Arc<Notify>,
    server_task: JoinHandle<()>,
}

async fn start_server(path: &Path) -> UnixServer {
    let (handler, shutdown) = (BenchHandler::default(), Arc::new(Notify::new()));
    let server = deployed_server().service(BenchServer::new(handler.clone())).bind(path).await.unwrap();
    let shutdown_requested = Arc::clone(&shutdown);
    let server_task =
        tokio::spawn(async move { server.serve_with_shutdown(shutdown_requested.notified()).await });
    UnixServer { handler, shutdown, server_task }
}

/// Fails the test instead of hanging.
async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("the operation finishes within a minute")
}

/// Yields to other tasks until the condition is true.
async fn wait_until(condition: impl Fn() -> bool) {
    with_timeout(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn serves_and_calls_with_only_a_socket_path() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("bench.sock");
    let text = format!("unix:{}", path.display());
    let server =
        deployed_server().service(BenchServer::new(BenchHandler::default())).bind(&text).await.unwrap();
    assert_eq!((server.local_addr(), server.local_addr().to_string()), (Address::from(&path), text.clone()));
    tokio::spawn(server.serve());
    for address in [Address::from(text), Address::from(path)] {
        let bench = BenchClient::connect(address).await.unwrap();
        assert_eq!(bench.echo("hello".into()).await.unwrap(), "hello");
        let error = bench.refuse("that".into()).await.unwrap_err();
        assert!(matches!(error, CallError::App(BenchError::Refused(message)) if message == "that"));
    }
}

#[tokio::test]
async fn tcp_settings_do_not_affect_unix_sockets() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("x.sock");
    let server = Server::builder().allow_plaintext().bind(&path).await.unwrap();
    tokio::spawn(server.serve());
    Channel::builder(&path).allow_plaintext().connect().await.unwrap();
    Channel::builder(&path).transport(Unix::new()).connect().await.unwrap();
    let error = Channel::builder(&path).transport(Tcp::loopback()).connect().await.unwrap_err();
    assert!(
        error.to_string().contains("is a Unix domain socket, which this transport does not support"),
        "{error}"
    );
    let error = Server::builder().transport(Unix::new()).bind("127.0.0.1:0").await.unwrap_err();
    assert!(error.to_string().contains("127.0.0.1:0 is not a Unix domain socket"), "{error}");
}

#[tokio::test]
async fn a_client_on_a_unix_socket_has_no_ip_address() {
    /// Returns information about the client.
    #[rpc_trait]
    trait PeerInfo {
        async fn has_address(&self, ctx: Context) -> rpcnet::Result<bool>;
    }
    struct PeerInfoHandler;
    impl PeerInfo for PeerInfoHandler {
        async fn has_address(&self, ctx: Context) -> rpcnet::Result<bool> {
            Ok(ctx.peer().is_some())
        }
    }
    let directory = TempDir::new().unwrap();
    for (at, expected) in
        [(Address::from(directory.path().join("peer.sock")), false), ("127.0.0.1:0".into(), true)]
    {
        let server = Server::builder().service(PeerInfoServer::new(PeerInfoHandler)).bind(at).await.unwrap();
        let address = server.local_addr();
        tokio::spawn(server.serve());
        let client = PeerInfoClient::connect(address).await.unwrap();
        assert_eq!(client.has_address().await.unwrap(), expected);
    }
}

#[tokio::test]
async fn the_socket_of_a_killed_server_is_replaced() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("left.sock");
    drop(StdListener::bind(&path).unwrap());
    let error = Channel::connect(&path).await.unwrap_err();
    assert!(error.is_refused() && error.to_string().contains(path.to_str().unwrap()), "{error}");
    let _running = start_server(&path).await;
    let bench = BenchClient::connect(&path).await.unwrap();
    assert_eq!(bench.echo("again".into()).await.unwrap(), "again");
}

#[tokio::test]
async fn binding_to_a_path_in_use_fails_and_names_the_other_process() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("live.sock");
    let _running = start_server(&path).await;
    let bench = BenchClient::connect(&path).await.unwrap();
    let error = Server::builder().bind(&path).await.unwrap_err();
    assert!(matches!(&error, BindError::Listen { cause, .. } if cause.kind() == ErrorKind::AddrInUse));
    let text = error.to_string();
    let process = format!("process {}", std::process::id());
    assert!(text.contains(path.to_str().unwrap()) && text.contains(&process), "{text}");
    assert!(text.contains("another path") && !text.contains("port"), "{text}");
    assert_eq!(bench.echo("still here".into()).await.unwrap(), "still here");
}

#[tokio::test]
async fn errors_name_the_path() {
    let directory = TempDir::new().unwrap();
    let missing = directory.path().join("missing").join("x.sock");
    let error = Server::builder().bind(&missing).await.unwrap_err().to_string();
    assert!(error.contains(missing.to_str().unwrap()) && error.contains("no directory"), "{error}");
    let error = Channel::connect(&missing).await.unwrap_err();
    assert!(matches!(error, ConnectError::Dial { .. }) && error.is_refused());
    assert!(error.to_string().contains(missing.to_str().unwrap()), "{error}");
    let long = directory.path().join("x".repeat(120));
    let error = Server::builder().bind(&long).await.unwrap_err().to_string();
    assert!(error.contains(long.to_str().unwrap()) && error.contains("too long"), "{error}");
}

#[tokio::test]
async fn a_shutdown_frees_the_path_before_its_calls_finish() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("bench.sock");
    let old = start_server(&path).await;
    let bench = BenchClient::connect(&path).await.unwrap();
    let call = tokio::spawn({
        let bench = bench.clone();
        async move { bench.wait().await }
    });
    wait_until(|| old.handler.started_calls() == 1).await;
    old.shutdown.notify_one();
    wait_until(|| !path.exists()).await;
    let new = start_server(&path).await;
    let second = BenchClient::connect(&path).await.unwrap();
    assert_eq!(second.echo("new".into()).await.unwrap(), "new");
    assert!(!old.server_task.is_finished());
    old.handler.gate.notify_one();
    with_timeout(call).await.unwrap().unwrap();
    with_timeout(old.server_task).await.unwrap();
    assert!(path.exists(), "the file belongs to the new server");
    // The old channel reconnects to the new server.
    let client = bench.with(CallOptions::new().wait_for_ready(true));
    assert_eq!(client.echo("again".into()).await.unwrap(), "again");
    new.shutdown.notify_one();
    with_timeout(new.server_task).await.unwrap();
    assert!(!path.exists());
    let error = second.echo(String::new()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectFailed), Executed::No));
}

#[tokio::test]
async fn a_server_that_never_serves_removes_its_file() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("x.sock");
    let server = Server::builder().bind(&path).await.unwrap();
    assert!(path.exists());
    drop(server);
    assert!(!path.exists());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn serves_on_an_abstract_socket_name() {
    // The path of the directory makes the abstract name unique.
    let directory = TempDir::new().unwrap();
    let address = format!("unix:@{}", directory.path().display());
    let server =
        deployed_server().service(BenchServer::new(BenchHandler::default())).bind(&address).await.unwrap();
    let error = Server::builder().bind(server.local_addr()).await.unwrap_err().to_string();
    assert!(error.contains(&address) && error.contains("is already listening there"), "{error}");
    tokio::spawn(server.serve());
    let bench = BenchClient::connect(address).await.unwrap();
    assert_eq!(bench.echo("hello".into()).await.unwrap(), "hello");
}
