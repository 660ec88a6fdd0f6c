//! Each item of a slow stream reaches the client before the method produces the next one.

use std::{net::SocketAddr, time::Duration};

use axum::{
    Router,
    body::{Body, BodyDataStream},
};
use futures_util::StreamExt;
use rpcnet::{StreamSender, prelude::*, schema::Schema};
use rpcnet_http::HttpServer;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

use crate::{
    clients::{Client, JSON, VERSIONS, request},
    test_server::{ANY_PORT, TestServer},
};

/// Long enough for any machine. A test only waits this long if it fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

#[rpc_trait]
trait Logs {
    /// Returns the lines that the test sends.
    async fn follow(&self) -> rpcnet::Result<Streaming<String>>;
}

struct LogsService(mpsc::UnboundedSender<StreamSender<String>>);

impl Logs for LogsService {
    async fn follow(&self) -> rpcnet::Result<Streaming<String>> {
        let (sender, lines) = Streaming::channel(1);
        self.0.send(sender).unwrap();
        Ok(lines)
    }
}

/// Receives the writing end of each stream.
type Senders = mpsc::UnboundedReceiver<StreamSender<String>>;

async fn start_server() -> (TestServer, Senders) {
    let (sender, senders) = mpsc::unbounded_channel();
    let server = Server::builder().service(LogsServer::new(LogsService(sender)));
    (TestServer::start_with(HttpServer::builder().allow_anonymous(), server).await, senders)
}

async fn read_until(events: &mut BodyDataStream, expected: &str) {
    let mut text = String::new();
    while !text.contains(expected) {
        text += str::from_utf8(&events.next().await.unwrap().unwrap()).unwrap();
    }
}

/// Checks both versions of HTTP, with and without gzip.
async fn assert_delivers_single_items(address: SocketAddr, prefix: &str, senders: &mut Senders) {
    let encodings = ["Accept-Encoding: identity", "Accept-Encoding: gzip"];

    for version in VERSIONS {
        for encoding in encodings {
            let mut client = Client::over(TcpStream::connect(address).await.unwrap(), version).await;
            let headers = [JSON, "Accept: text/event-stream", encoding];
            let response =
                client.start(request(&format!("POST {prefix}/api/Logs/follow"), &headers, "")).await;

            let response = response.await.unwrap();
            assert_eq!(response.status(), 200);
            let mut events = Body::new(response.into_body()).into_data_stream();

            // The second line is large enough for compression.
            let sender = senders.recv().await.unwrap();
            for line in ["started".to_owned(), "x".repeat(2000)] {
                let event = format!("data: \"{line}\"\n\n");
                sender.send(line).await.unwrap();

                let arrival = timeout(TEST_TIMEOUT, read_until(&mut events, &event)).await;
                assert!(arrival.is_ok(), "the item was held back: {version:?}, {encoding}");
            }

            sender.finish();
            read_until(&mut events, "event: end").await;
        }
    }
}

#[tokio::test]
async fn the_port_delivers_single_items() {
    let (server, mut senders) = start_server().await;
    assert_delivers_single_items(server.http.local_addr().socket_addr().unwrap(), "", &mut senders).await;
}

#[tokio::test]
async fn mounted_paths_deliver_single_items() {
    let (server, mut senders) = start_server().await;
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let address = listener.local_addr().unwrap();

    let app = Router::new().nest_service("/rpc", server.http.service());
    tokio::spawn(axum::serve(listener, app).into_future());
    assert_delivers_single_items(address, "/rpc", &mut senders).await;
}

#[tokio::test]
async fn a_gateway_forwards_single_items() {
    let (server, mut senders) = start_server().await;
    let gateway =
        server.start_gateway(HttpServer::builder().forwarded_services(Schema::of::<LogsClient>())).await;
    assert_delivers_single_items(gateway.local_addr().socket_addr().unwrap(), "", &mut senders).await;
}
