//! The limits of bodies, and gzip.

use std::io::{Read, Write};

use axum::body::{Body, to_bytes};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use futures_util::{StreamExt, future::join_all, stream};
use rpcnet_http::HttpServer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    clients::{Client, JSON, VERSIONS, Version, call, read},
    files::{NEVER, SOON, start},
    test_server::{TestServer, connect, request},
};

const GZIP: &str = "Content-Encoding: gzip";
const SIZE_LIMIT: &str = "`HttpServerBuilder::body_bytes_max`";

/// Returns arguments of exactly `bytes`, of which all but 11 are text.
fn arguments(bytes: usize) -> Vec<u8> {
    format!(r#"{{"text":"{}"}}"#, "x".repeat(bytes - 11)).into()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Sends only the head of a request, and returns all that the server sends.
async fn send_head(http: &HttpServer, path: &str, headers: &str) -> String {
    let mut stream = connect(http).await;
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n{JSON}\r\n{headers}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn rejects_an_oversized_body_without_asking_for_it() {
    let (http, _) = &start(HttpServer::builder()).await;

    let response =
        send_head(http, "/api/Files/upload", "Content-Length: 5000000\r\nExpect: 100-continue").await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    assert!(response.contains(SIZE_LIMIT) && response.contains("connection: close"), "{response}");
}

#[tokio::test]
async fn a_client_that_sends_its_whole_body_first_can_read_a_rejection() {
    let (http, _) = &start(HttpServer::builder()).await;
    let body = &arguments(32 << 20);

    request(http, "POST /api/Files/upload", &[JSON], body).await.assert(413, SIZE_LIMIT);
    request(http, "POST /api/Files/upload", &[JSON, "Via: proxy"], body).await.assert(403, "this host");
    request(http, "POST /api/Files/upload", &[], body).await.assert(415, "application/json");
}

#[tokio::test]
async fn limits_a_body_with_or_without_a_length_and_after_decompression() {
    let (http, _) = &start(HttpServer::builder().body_bytes_max(100_011)).await;
    let chunked = |body: Vec<u8>| Body::from_stream(stream::iter([Ok::<_, std::io::Error>(body)]));

    for version in VERSIONS {
        for (bytes, status, text) in
            [(100_011, 200, "100000"), (100_012, 413, SIZE_LIMIT), (2 << 20, 413, SIZE_LIMIT)]
        {
            let body = arguments(bytes);
            let compressed = call("upload", &[GZIP], gzip(&body));

            for request in [compressed, call("upload", &[], body.clone()), call("upload", &[], chunked(body))]
            {
                Client::connect(http, version).await.send(request).await.assert(status, text);
            }
        }
    }
}

#[tokio::test]
async fn rejects_a_body_that_does_not_arrive() {
    let (http, _) = &start(HttpServer::builder().read_timeout(SOON)).await;

    let response = send_head(http, "/api/Files/upload", "Content-Length: 10").await;
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    assert!(response.contains("`HttpServerBuilder::read_timeout`"), "{response}");
}

#[tokio::test]
async fn bodies_wait_for_memory_without_blocking_each_other() {
    let http = HttpServer::builder().body_bytes_max(300_000).all_bodies_bytes_max(0).queue_timeout(NEVER);
    let (http, _) = &start(http).await;
    let body = &arguments(200_011);

    for response in join_all((0..10).map(|_| request(http, "POST /api/Files/upload", &[JSON], body))).await {
        response.assert(200, "200000");
    }
}

#[tokio::test]
async fn bodies_that_are_only_declared_take_no_memory() {
    let (http, _) = &start(HttpServer::builder().queue_timeout(SOON)).await;
    let head = format!(
        "POST /api/Files/upload HTTP/1.1\r\nHost: localhost\r\n{JSON}\r\nContent-Length: 4194304\r\n"
    );

    let mut waiting = Vec::new();
    for _ in 0..40 {
        let mut stream = connect(http).await;
        stream.write_all(format!("{head}Expect: 100-continue\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()]).await.unwrap();
        stream.write_all(b"{").await.unwrap();
        waiting.push(stream);
    }

    for bytes in [13, 4 << 20] {
        request(http, "POST /api/Files/upload", &[JSON], &arguments(bytes))
            .await
            .assert(200, &(bytes - 11).to_string());
    }
}

#[tokio::test]
async fn an_incomplete_gzip_body_takes_only_the_memory_of_its_compressed_bytes() {
    let http =
        HttpServer::builder().body_bytes_max(1 << 20).all_bodies_bytes_max(2 << 20).queue_timeout(SOON);
    let (http, _) = &start(http).await;
    let mut client = Client::connect(http, Version::Http2).await;

    let mut waiting = Vec::new();
    for _ in 0..4 {
        let chunks = stream::iter([Ok::<_, std::io::Error>(gzip(&arguments(1 << 20)))]);
        let body = Body::from_stream(chunks.chain(stream::pending()));
        waiting.push(client.start(call("upload", &[GZIP], body)).await);
    }

    // The first call passes the chunks on the same connection.
    for _ in 0..2 {
        client.send(call("upload", &[], arguments(1 << 20))).await.assert(200, "1048565");
    }
}

#[tokio::test]
async fn an_access_rule_rejects_a_call_without_asking_for_its_body() {
    let server = rpcnet::Server::builder().allow("Shop/*", ["bob"]);
    let http = &TestServer::start_with(HttpServer::builder(), server).await.http;

    for path in ["/api/Shop/price", "/api/Shop/pay"] {
        let response = send_head(http, path, "Content-Length: 4000000\r\nExpect: 100-continue").await;
        assert!(response.starts_with("HTTP/1.1 401") && response.contains("no identity"), "{response}");
    }
}

#[tokio::test]
async fn rejects_a_body_for_which_no_memory_becomes_free() {
    let http = HttpServer::builder().body_bytes_max(1000).all_bodies_bytes_max(1500).queue_timeout(SOON);
    let (http, gate) = &start(http).await;

    let mut client = Client::connect(http, Version::Http2).await;
    let running = client.start(call("lock", &[], arguments(1000))).await;
    gate.wait_for_calls(1).await;

    for request in [call("upload", &[], arguments(501)), call("upload", &[GZIP], gzip(&arguments(501)))] {
        client.send(request).await.assert(429, "`HttpServerBuilder::all_bodies_bytes_max`");
    }
    client.send(call("upload", &[], arguments(500))).await.assert(200, "489");

    gate.open();
    read(running.await.unwrap()).await.assert(200, "null");
}

#[tokio::test]
async fn decompresses_only_complete_gzip() {
    let (http, _) = &start(HttpServer::builder()).await;
    let upload =
        async |encoding, body: &[u8]| request(http, "POST /api/Files/upload", &[JSON, encoding], body).await;

    let members = [gzip(br#"{"text":"#), gzip(br#""abc"}"#)].concat();
    assert_eq!(upload("Content-Encoding: GZIP", &members).await.body, "3");

    let body = gzip(&arguments(20));
    for invalid in [&body[..body.len() - 1], &[&body[..], b"and more bytes"].concat(), &arguments(20), b""] {
        upload(GZIP, invalid).await.assert(400, "not valid gzip");
    }
    upload("Content-Encoding: br", &body).await.assert(415, "use `gzip` or `identity`");
}

#[tokio::test]
async fn compresses_large_responses_but_no_events() {
    let (http, _) = &start(HttpServer::builder()).await;
    let accept = &["Accept-Encoding: br, gzip"];

    for version in VERSIONS {
        let mut client = Client::connect(http, version).await;
        let large = client.start(call("download", accept, r#"{"bytes":5000}"#)).await.await.unwrap();
        assert_eq!(large.headers()["content-encoding"], "gzip");

        let mut json = String::new();
        let compressed = to_bytes(Body::new(large.into_body()), 500).await.unwrap();
        GzDecoder::new(&compressed[..]).read_to_string(&mut json).unwrap();
        assert_eq!(json, client.send(call("download", &[], r#"{"bytes":5000}"#)).await.body);

        assert_eq!(client.send(call("download", accept, r#"{"bytes":3}"#)).await.body, r#""xxx""#);

        let events = client.start(call("follow", accept, "")).await.await.unwrap();
        let first = Body::new(events.into_body()).into_data_stream().next().await.unwrap().unwrap();
        assert!(first.starts_with(b"data: "));
    }
}
