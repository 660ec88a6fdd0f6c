//! `/readyz` of a process that reports itself as not ready.

use rpcnet::Server;
use rpcnet_cluster::ClusterMembership;
use rpcnet_http::{HttpExt, HttpServer};

use crate::test_server::{ANY_PORT, TestServer, get};

#[tokio::test]
async fn readyz_follows_the_report_of_the_node() {
    let TestServer { http, node, .. } = &TestServer::start().await;

    node.set_not_ready("no database");
    get(http, "/readyz").await.assert(503, "not ready: no database");
    get(http, "/metrics").await.assert(200, "\nrpc_ready 0\n");
    get(http, "/livez").await.assert(200, "ok");

    node.set_ready();
    get(http, "/readyz").await.assert(200, "ok");
}

#[tokio::test]
async fn a_server_without_a_node_reports_through_its_http_server() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    let server = Server::builder().http(http).bind(ANY_PORT).await.unwrap();

    let check = async {
        http.set_not_ready("no database");
        get(http, "/readyz").await.assert(503, "not ready: no database");

        http.set_ready();
        get(http, "/readyz").await.assert(200, "ok");
    };
    server.serve_with_shutdown(check).await;
}

#[tokio::test]
async fn the_http_server_passes_its_report_to_a_node_that_joins_later() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    http.set_not_ready("loading the index");

    let node = ClusterMembership::builder().http(http).join().await.unwrap();
    assert_eq!(node.not_ready_reason().as_deref(), Some("loading the index"));

    http.set_ready();
    assert_eq!(node.not_ready_reason(), None);
    get(http, "/readyz").await.assert(200, "ok");
}
