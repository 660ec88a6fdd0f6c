//! The headers that set the timeout and the metadata of a call.

use crate::test_server::{TestServer, call};

#[tokio::test]
async fn a_header_sets_the_timeout() {
    let http = &TestServer::start().await.http;

    assert_eq!(call(http, "context", &["Rpcnet-Timeout-Ms: 19800000"], "{}").await.json()[3], "5");
    call(http, "context", &["Rpcnet-Timeout-Ms: 1s"], "{}")
        .await
        .assert(400, "invalid `Rpcnet-Timeout-Ms: 1s`");
}

#[tokio::test]
async fn the_headers_of_the_port_are_not_metadata() {
    let http = &TestServer::start().await.http;
    let (headers, body) = (["Rpcnet-Tenant: acme"], r#"{"name":"rpcnet-tenant"}"#);

    assert_eq!(call(http, "metadata", &headers, body).await.body, "null");
}
