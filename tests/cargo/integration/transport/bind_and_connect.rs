//! The errors of a server that cannot bind, and of a client that cannot connect.

use rpcnet::{BindError, Channel, Server, transport::Transport};
use tokio::io::AsyncWriteExt;

use crate::test_server::{BenchHandler, BenchServer, TestServer};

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
