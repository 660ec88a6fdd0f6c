//! The limits and timeouts of connections.

use std::time::Duration;

use futures_util::future::join_all;
use rpcnet_http::HttpServer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    clients::{Client, JSON, VERSIONS, Version, call, read},
    files::{NEVER, SOON, start},
    test_server::{HttpResponse, connect, get, request},
};

const REQUEST: &[u8] = b"HEAD /api/openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n";

async fn download(http: &HttpServer) -> HttpResponse {
    request(http, "POST /api/Files/download", &[JSON], br#"{"bytes":3}"#).await
}

/// Sends `bytes`, which complete a request, and expects a response without a body.
async fn finish_request(stream: &mut TcpStream, bytes: &[u8]) {
    stream.write_all(bytes).await.unwrap();

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 200"));
}

#[tokio::test]
async fn requests_beyond_the_limit_of_connections_wait_for_their_turn() {
    let (http, gate) = &start(HttpServer::builder().connections_max(2).queue_timeout(NEVER)).await;
    let calls = join_all((0..20).map(|_| request(http, "POST /api/Files/lock", &[JSON], b"")));

    let (responses, ()) = tokio::join!(calls, async {
        gate.wait_for_calls(2).await;
        assert!(tokio::time::timeout(SOON, gate.wait_for_calls(1)).await.is_err(), "a third call runs");
        gate.open();
    });
    assert!(responses.iter().all(|response| response.status == 200), "{responses:?}");
}

#[tokio::test]
async fn idle_connections_do_not_delay_the_requests_of_other_connections() {
    let (http, _) = &start(HttpServer::builder().connections_max(1).queue_timeout(Duration::ZERO)).await;

    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut client = Client::connect(http, Version::Http1).await;
        client.send(call("owner", &[], "")).await.assert(200, "null");
        clients.push(client);
    }
    clients[0].send(call("owner", &[], "")).await.assert(200, "null");
}

#[tokio::test]
async fn a_full_port_closes_an_idle_connection_but_none_whose_request_is_arriving() {
    // Five connections can be open.
    let (http, _) =
        &start(HttpServer::builder().connections_max(1).queue_timeout(NEVER).idle_timeout(NEVER)).await;
    let (start, rest) = REQUEST.split_at(10);

    let mut arriving = connect(http).await;
    finish_request(&mut arriving, REQUEST).await;
    arriving.write_all(start).await.unwrap();

    let mut idle = connect(http).await;
    finish_request(&mut idle, REQUEST).await;

    let new = join_all((0..4).map(|_| connect(http))).await;
    assert!(idle.read_u8().await.is_err());

    finish_request(&mut arriving, rest).await;
    for mut stream in new {
        finish_request(&mut stream, REQUEST).await;
    }
}

#[tokio::test]
async fn an_overload_rejects_calls_but_not_health_checks_and_metrics() {
    let (http, gate) = &start(HttpServer::builder().connections_max(1).queue_timeout(SOON)).await;
    let mut client = Client::connect(http, Version::Http1).await;
    let running = client.start(call("lock", &[], "")).await;
    gate.wait_for_calls(1).await;

    let calls = join_all((0..30).map(|_| download(http)));
    let checks = join_all(["/livez", "/readyz", "/metrics"].map(|path| get(http, path)));
    let (calls, checks) = tokio::join!(biased; calls, checks);

    for response in calls {
        for text in ["`HttpServerBuilder::connections_max`", "rpcnet-executed: no", "retry-after: 1"] {
            response.assert(429, text);
        }
    }
    assert!(checks.iter().all(|response| response.status == 200), "{checks:?}");
    request(http, "GET /metrics", &["Via: proxy"], b"").await.assert(403, "only clients on this host");

    gate.open();
    read(running.await.unwrap()).await.assert(200, "null");
    download(http).await.assert(200, "xxx");
}

#[tokio::test]
async fn a_client_that_stops_reading_loses_its_connection() {
    let http = HttpServer::builder().connections_max(1).write_timeout(SOON);
    let (http, _) = &start(http.queue_timeout(NEVER).idle_timeout(NEVER)).await;

    for version in VERSIONS {
        for (method, arguments) in [("download", r#"{"bytes":12000000}"#), ("follow", "")] {
            let mut client = Client::connect(http, version).await;
            let unread = client.start(call(method, &[], arguments)).await.await.unwrap();

            download(http).await.assert(200, "xxx");
            let body = axum::body::to_bytes(axum::body::Body::new(unread.into_body()), usize::MAX).await;
            assert!(body.is_err(), "{version:?}, {method}");
        }
    }
}

#[tokio::test]
async fn a_running_call_and_its_unread_response_outlast_the_idle_timeout() {
    for version in VERSIONS {
        let (http, gate) = &start(HttpServer::builder().idle_timeout(SOON).write_timeout(NEVER)).await;

        let mut waiting = Client::connect(http, version).await;
        let running = waiting.start(call("lock", &[], "")).await;
        let mut slow = Client::connect(http, version).await;
        let unread = slow.start(call("download", &[], r#"{"bytes":12000000}"#)).await.await.unwrap();

        // Together they take longer than the grace of a closing connection.
        for _ in 0..4 {
            let mut idle = Client::connect(http, version).await;
            idle.send(call("owner", &[], "")).await.assert(200, "null");
            idle.connection.await.unwrap().unwrap();
        }

        gate.open();
        read(running.await.unwrap()).await.assert(200, "null");
        assert_eq!(read(unread).await.body.len(), 12_000_002);
    }
}

#[tokio::test]
async fn closes_a_connection_whose_first_request_does_not_arrive() {
    let (http, _) = &start(HttpServer::builder().read_timeout(SOON).idle_timeout(NEVER)).await;

    let starts: [&[u8]; 3] = [b"", b"GET /liv", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"];
    join_all(starts.map(async |start| {
        let mut stream = connect(http).await;
        stream.write_all(start).await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }))
    .await;
}

#[tokio::test]
async fn accepts_the_highest_value_of_each_limit() {
    let http = HttpServer::builder().connections_max(usize::MAX).http2_streams_max(u32::MAX);
    let http = http.body_bytes_max(usize::MAX).all_bodies_bytes_max(usize::MAX);
    let (http, _) =
        &start(http.queue_timeout(NEVER).read_timeout(NEVER).write_timeout(NEVER).idle_timeout(NEVER)).await;

    for version in VERSIONS {
        Client::connect(http, version)
            .await
            .send(call("upload", &[], r#"{"text":"ab"}"#))
            .await
            .assert(200, "2");
    }
}

#[tokio::test]
async fn unknown_paths_and_http_methods_under_api_have_the_body_of_an_error() {
    let (http, _) = &start(HttpServer::builder()).await;

    for (path, status) in [("/api", 404), ("/api/Files/owner/more", 404), ("/api/Files/owner", 405)] {
        assert_eq!(get(http, path).await.assert(status, "rpcnet-executed: no").json()["executed"], "no");
    }
    get(http, "/api/Files/owner").await.assert(405, "allow: POST");
    request(http, "POST /api/Files/%FF", &[JSON], b"").await.assert(400, "rpcnet-executed: no");
    get(http, "/apis").await.assert(404, "text/plain");
}
