//! The metric of rejected requests.

use rpcnet::Server;
use rpcnet_http::HttpServer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::test_server::{ANY_PORT, TestServer, connect, get, request, with_tokens};

const JSON: &str = "Content-Type: application/json";
const ANN: &str = "Authorization: Bearer a";

/// Returns the counters that are not zero.
async fn rejections(http: &HttpServer) -> Vec<(u16, u64)> {
    let metrics = request(http, "GET /metrics", &[ANN], b"").await.body;
    let samples =
        metrics.lines().filter_map(|line| line.strip_prefix("rpc_http_rejected_requests_total{status=\""));

    let counts = samples.map(|sample| sample.split_once("\"} ").unwrap());
    let counts = counts.map(|(status, count)| (status.parse().unwrap(), count.parse().unwrap()));
    counts.filter(|(_, count)| *count > 0).collect()
}

#[tokio::test]
async fn each_rejection_is_counted_by_its_status() {
    let settings =
        with_tokens().allow_calls(["ann"]).unwrap().allow_monitoring(["ann"]).unwrap().body_bytes_max(100);
    let server = Server::builder().concurrent_calls_max(1).queued_calls_max(0);
    let TestServer { http, barrier, .. } = &TestServer::start_with(settings, server).await;

    for (line, headers, body, status) in [
        ("POST /api/Shop/price", &[ANN, JSON][..], &b"{"[..], 400),
        ("POST /api/Shop/price", &[JSON], b"{}", 401),
        ("GET /metrics", &[], b"", 401),
        ("POST /api/Shop/price", &["Authorization: Bearer b", JSON], b"[1]", 403),
        ("POST /api/Shop/invented", &[ANN, JSON], b"{}", 404),
        ("GET /invented", &[], b"", 404),
        ("GET /api/Shop/price", &[ANN], b"", 405),
        ("POST /api/Shop/price", &[ANN, JSON], &[b' '; 101], 413),
        ("POST /api/Shop/price", &[ANN], b"{}", 415),
    ] {
        request(http, line, headers, body).await.assert(status, "");
    }

    tokio::join!(request(http, "POST /api/Shop/export", &[ANN, JSON], b"{}"), async {
        barrier.wait().await;
        request(http, "POST /api/Shop/export", &[ANN, JSON], b"{}").await.assert(429, "concurrent_calls_max");
        barrier.wait().await;
    });

    let expected = [(400, 1), (401, 2), (403, 1), (404, 2), (405, 1), (413, 1), (415, 1), (429, 1)];
    assert_eq!(rejections(http).await, expected);
}

#[tokio::test]
async fn requests_that_are_not_valid_http_are_counted() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    let many_headers = format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(200));

    for (text, status) in [("GET / HTTP/1.1\r\nno header\r\n\r\n", 400), (&many_headers, 431)] {
        let mut connection = connect(http).await;
        connection.write_all(text.as_bytes()).await.unwrap();

        let mut response = String::new();
        connection.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
    }
    assert_eq!(rejections(http).await, [(400, 1), (431, 1)]);
}

#[tokio::test]
async fn health_checks_and_calls_that_have_run_are_not_rejections() {
    let starting = &HttpServer::bind(ANY_PORT).await.unwrap();
    get(starting, "/readyz").await.assert(503, "starting");
    get(starting, "/metrics").await.assert(200, r#"rpc_http_rejected_requests_total{status="503"} 0"#);

    let http = &TestServer::start().await.http;
    request(http, "POST /api/Shop/pay", &[JSON, "Idempotency-Key: 7"], b"[101]").await.assert(422, "TooHigh");
    request(http, "POST /api/Shop/price", &[JSON], b"[4000000000]").await.assert(500, "too many items");
    request(http, "POST /api/Shop/stall", &[JSON, "Rpcnet-Timeout-Ms: 1"], b"{}").await.assert(504, "");
    assert_eq!(rejections(http).await, []);
}

#[tokio::test]
async fn a_name_with_escapes_is_not_rejected() {
    let http = &TestServer::start().await.http;

    request(http, "POST /api/Sh%6Fp/pric%65", &[JSON], b"[3]").await.assert(200, "9");
    assert_eq!(rejections(http).await, []);
}
