//! Calls with JSON.

use std::time::Duration;

use rpcnet::Server;
use rpcnet_http::HttpServer;
use serde_json::json;

use crate::{
    clients::JSON,
    test_server::{TestServer, call, get, request, with_tokens},
};

const ANN: &str = "Authorization: Bearer a";
const BOB: &str = "Authorization: Bearer b";
const KEY: &str = "Idempotency-Key: order-7";

#[tokio::test]
async fn returns_results_and_errors_of_local_and_forwarded_methods() {
    let server = TestServer::start().await;
    for http in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        assert_eq!(
            call(http, "price", &[], r#"{"count":3}"#)
                .await
                .assert(200, "content-type: application/json")
                .body,
            "9"
        );
        assert_eq!(call(http, "cost", &[], "[3]").await.body, "9");
        let failed = call(http, "price", &[], "[4000000000]").await;
        failed.assert(500, r#""message":"too many items""#).assert(500, "rpcnet-executed: yes");
        let error = format!(r#""error":{{"TooHigh":{{"limit":{}}}}}"#, u128::MAX);
        call(http, "pay", &[KEY], "[101]").await.assert(422, &error);
        call(http, "refund", &[], "{}").await.assert(404, r#""code":"unimplemented""#);
    }
}

#[tokio::test]
async fn reads_a_body_as_an_editor_saves_it() {
    let server = TestServer::start().await;
    for http in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        assert_eq!(call(http, "price", &[], "\u{feff}{\"count\":3}\r\n").await.body, "9");
        assert_eq!(call(http, "price", &[], "\n").await.body, call(http, "price", &[], "").await.body);
        call(http, "price", &[], b"\xff\xfe[\x003\0]\0").await.assert(400, "save it as UTF-8");
    }
}

#[tokio::test]
async fn rejects_invalid_requests_before_the_method_runs() {
    let http = &TestServer::start().await.http;
    for body in [&b"{"[..], b"{}", b"[-1]", b"[3] x", b"[3]\xff1"] {
        call(http, "price", &[], body)
            .await
            .assert(400, "invalid_argument")
            .assert(400, "rpcnet-executed: no");
    }
    call(http, "price", &[], vec![b' '; (4 << 20) + 1]).await.assert(413, "exceeds the limit");
    call(http, "price", &["Rpcnet-Timeout-Ms: 1s"], "[3]").await.assert(400, "Rpcnet-Timeout-Ms");
    call(http, "price", &["Content-Encoding: gzip"], "[3]").await.assert(400, "identity");
    request(http, "POST /api/Shop/price", &["Content-Type: text/plain"], b"[3]")
        .await
        .assert(415, "application/json");
    get(http, "/api/Shop/price").await.assert(405, "allow: POST");
    call(http, "pay", &[], "[3]").await.assert(400, "requires the header `Idempotency-Key`");
    call(http, "pay", &["Idempotency-Key: undefined"], "[3]").await.assert(400, "placeholder");
}

#[tokio::test]
async fn a_method_that_takes_a_stream_does_not_run_without_one() {
    let server = TestServer::start().await;
    for http in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        call(http, "import", &["Accept: text/event-stream"], "").await.assert(501, "rpcnet-executed: no");
    }
}

#[tokio::test]
async fn a_repeated_key_gets_the_response_of_the_same_caller_only() {
    let server = TestServer::start_with(with_tokens(), Server::builder()).await;
    for http in [&server.http, &server.start_gateway(with_tokens()).await] {
        let pay = async |headers| call(http, "pay", headers, "[5]").await.assert(200, "").json();
        let receipt = pay(&[ANN, KEY]).await;
        assert_eq!(pay(&[ANN, r#"Idempotency-Key: "order-7""#]).await, receipt);
        assert_ne!(pay(&[BOB, KEY]).await, receipt);
        call(http, "pay", &[ANN, KEY], "[6]").await.assert(422, "arguments");
    }
}

#[tokio::test]
async fn a_stream_ends_with_an_event_for_its_outcome() {
    let server = TestServer::start().await;
    for http in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        assert_eq!(
            call(http, "orders", &[], "[false]").await.body,
            "data: 1\n\ndata: 2\n\nevent: end\ndata: {}\n\n"
        );
        call(http, "orders", &[], "[true]")
            .await
            .assert(200, "x-accel-buffering: no")
            .assert(200, "event: error\ndata: {\"code\":\"cancelled\"");
    }
}

#[tokio::test]
async fn passes_identity_metadata_trace_and_timeout_to_the_method() {
    let http = &TestServer::start_with(with_tokens(), Server::builder()).await.http;
    assert_eq!(call(http, "context", &[BOB], "").await.json(), json!(["bob", null, null, "2"]));
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let headers = [ANN, "Tenant: acme", &format!("traceparent: {trace}"), "Rpcnet-Timeout-Ms: 5400000"];
    assert_eq!(call(http, "context", &headers, "").await.json(), json!(["ann", "acme", trace, "1"]));
    call(http, "export", &[ANN, "Rpcnet-Timeout-Ms: 1"], "").await.assert(504, "deadline_exceeded");
}

#[tokio::test]
async fn checks_tokens_allowed_callers_and_the_rules_of_the_server() {
    let server = Server::builder().allow("Shop/*", ["*"]).allow("Shop/pay", ["bob"]);
    let settings = with_tokens().allow_calls(["ann"]).unwrap().allow_monitoring(["bob"]).unwrap();
    let http = &TestServer::start_with(settings, server).await.http;
    for (path, status) in
        [("/livez", 200), ("/readyz", 200), ("/metrics", 401), ("/events", 401), ("/api/openapi.json", 401)]
    {
        get(http, path).await.assert(status, "");
    }
    get(http, "/").await.assert(401, "www-authenticate: Basic");
    // The password `b`.
    request(http, "GET /", &["Authorization: Basic OmI="], b"").await.assert(200, "<html");
    call(http, "price", &["Authorization: Bearer c"], "[3]").await.assert(401, "not accepted");
    call(http, "price", &[BOB], "[3]").await.assert(403, "allow_calls");
    call(http, "price", &[ANN], "[3]").await.assert(200, "");
    call(http, "pay", &[ANN, KEY], "[3]").await.assert(403, "permission_denied");
}

#[tokio::test]
async fn a_shutdown_finishes_running_calls_and_rejects_new_ones() {
    let TestServer { http, handle, barrier, .. } = &TestServer::start().await;
    let shut_down = async {
        barrier.wait().await;
        tokio::join!(biased; handle.drain(Duration::MAX), async {
            call(http, "price", &[], "[3]").await.assert(503, "rpcnet-executed: no");
            tokio::join!(biased; http.shutdown(Duration::MAX), barrier.wait());
        });
    };
    tokio::join!(async { call(http, "export", &[], "").await.assert(200, "null").status }, shut_down);
}

#[tokio::test]
async fn a_path_without_api_names_the_right_one_and_runs_nothing() {
    let http = &TestServer::start_with(with_tokens(), Server::builder()).await.http;

    // The response is the same for each client, and for methods that do not exist.
    for (method, path) in [
        ("POST", "/Shop/pay"),
        ("POST", "/Shop/invented"),
        ("POST", "/%3Cb%3E/%0A"),
        ("GET", "/openapi.json"),
    ] {
        for headers in [&[JSON][..], &[JSON, ANN]] {
            let response = request(http, &format!("{method} {path}"), headers, b"[5]").await;
            response.assert(404, "content-type: text/plain");
            assert_eq!(
                response.body,
                format!("unknown path; insert /api before {path}: {method} /api{path}\n")
            );
        }
    }
    request(http, "POST /Shop/pay", &[JSON, ANN, KEY], b"[5]")
        .await
        .assert(404, "it can run again under /api");
    assert_eq!(call(http, "pay", &[ANN, "Idempotency-Key: order-8"], "[5]").await.body, "1");

    let long = request(http, &format!("POST /Shop/{}", "x".repeat(5000)), &[], b"").await;
    assert!(long.assert(404, "POST /api/Shop/x").body.len() < 600);
    request(http, "POST /Shop/pay/more", &[], b"").await.assert(404, "POST /api/Service/method");
}

#[tokio::test]
async fn passes_headers_that_only_start_like_those_of_the_transport() {
    let http = &TestServer::start().await.http;
    for (name, passed) in [
        ("expected-version", true),
        ("accept-language", true),
        ("cookie", false),
        ("proxy-authorization", false),
        ("connect-tenant", false),
    ] {
        let response = call(http, "metadata", &[&format!("{name}: 7")], json!([name]).to_string()).await;
        assert_eq!(response.json(), json!(passed.then_some("7")), "{name}");
    }
}

#[tokio::test]
async fn a_request_through_a_proxy_is_not_local() {
    let http = &TestServer::start().await.http;
    for header in ["Via: 1.1 proxy", "X-Real-IP: 192.0.2.1", "X-Forwarded-Host: shop.example"] {
        call(http, "price", &[header], "[3]").await.assert(403, "only clients on this host");
    }
}
