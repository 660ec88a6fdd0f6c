//! The headers that set the timeout and the metadata of a call.

use rpcnet_http::HttpServer;

use crate::test_server::{HttpResponse, TestServer, call, request};

/// Calls a method of `Shop` under `/api`.
async fn call_api(http: &HttpServer, method: &str, headers: &[&str], body: &str) -> HttpResponse {
    let headers = [headers, &["Content-Type: application/json"]].concat();
    request(http, &format!("POST /api/Shop/{method}"), &headers, body.as_bytes()).await
}

#[tokio::test]
async fn a_header_sets_the_timeout() {
    let http = &TestServer::start().await.http;
    let (own, connect) = ("Rpcnet-Timeout-Ms: 19800000", "Connect-Timeout-Ms: 27000000");

    for (headers, hours) in [(&[own][..], "5"), (&[connect], "7"), (&[connect, own], "5")] {
        assert_eq!(call_api(http, "context", headers, "{}").await.json()[3], hours);
    }
    call_api(http, "context", &["Rpcnet-Timeout-Ms: 1s"], "{}")
        .await
        .assert(400, "invalid `Rpcnet-Timeout-Ms: 1s`");
}

#[tokio::test]
async fn the_headers_of_the_port_are_metadata_only_outside_of_api() {
    let http = &TestServer::start().await.http;
    let (headers, body) = (["Rpcnet-Tenant: acme"], r#"{"name":"rpcnet-tenant"}"#);

    assert_eq!(call_api(http, "metadata", &headers, body).await.body, "null");
    assert_eq!(call(http, "metadata", &headers, body).await.json(), "acme");
}
