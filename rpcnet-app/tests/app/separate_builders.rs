//! The same mistakes with the builders of the server, the node and the HTTP port, which log a warning.

use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder};
use rpcnet_http::HttpServer;

use crate::support::*;

fn server() -> ServerBuilder {
    let limits = rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300));
    Server::builder().cache_limits(limits).service(InventoryServer::new(Stock(1)))
}

fn node() -> ClusterMembershipBuilder {
    ClusterMembership::builder().cluster_name("shop").tag("role", "shop")
}

async fn join_warnings(node: ClusterMembershipBuilder) -> String {
    let warnings = Warnings::capture();
    node.join().await.unwrap().leave().await;
    warnings.text()
}

async fn serve_warnings(server: ServerBuilder) -> String {
    let warnings = Warnings::capture();
    server.bind(ANY_PORT).await.unwrap().serve_with_shutdown(async {}).await;
    warnings.text()
}

#[tokio::test]
async fn correct_settings_cause_no_warning() {
    let security = Secrets::new().security("workers");
    let secured = || server().transport(security.tls()).allow("*", CLIENTS);
    assert_eq!(serve_warnings(secured()).await, "");

    let server = secured().bind(ANY_PORT).await.unwrap();
    assert_eq!(join_warnings(node().security(&security).advertise(server.local_addr())).await, "");
    assert_eq!(join_warnings(ClusterMembership::builder().label("caller")).await, "");
}

#[tokio::test]
async fn a_server_that_is_not_advertised() {
    let _server = server().bind(ANY_PORT).await.unwrap();
    assert_contains(
        join_warnings(node()).await,
        &["advertises no address", ".advertise(server.local_addr())"],
    );
}

#[tokio::test]
async fn a_server_without_a_service() {
    assert_contains(serve_warnings(Server::builder().serve_schema()).await, &["has no methods", "`service`"]);
}

#[tokio::test]
async fn a_tag_with_white_space() {
    assert_contains(
        join_warnings(node().tag("role", "shop ")).await,
        &["\"shop \"", "remove the white space"],
    );

    let warnings = Warnings::capture();
    ClusterMembership::builder().join().await.unwrap().set_tag("zone\n", "eu-1").await.unwrap();
    assert_contains(warnings.text(), &["\"zone\\n\"", "remove the white space"]);
}

#[tokio::test]
async fn a_rule_that_matches_no_certificate() {
    let tls = Secrets::new().security("workers").tls();
    let with_rule = |pattern| server().transport(tls.clone()).allow("*", [pattern]);

    assert_contains(serve_warnings(with_rule("spiffe://tset/clients/*")).await, &["trust domain `tset`"]);
    assert_contains(
        serve_warnings(with_rule("spiffe://test/a, spiffe://test/b")).await,
        &["an item of its own"],
    );
}

#[tokio::test]
async fn a_secured_node_with_a_server_in_plain_text() {
    let security = Secrets::new().security("workers");
    let server = server().bind(ANY_PORT).await.unwrap();

    let warnings = join_warnings(node().security(&security).advertise(server.local_addr())).await;
    assert_contains(warnings, &["serves plain text", ".transport(security.tls())"]);
}

#[tokio::test]
async fn an_advertised_http_port() {
    let http = HttpServer::bind(ANY_PORT).await.unwrap();

    let warnings = join_warnings(node().advertise(http.local_addr())).await;
    assert_contains(warnings, &["is the HTTP port", ".advertise(server.local_addr())"]);
}

#[tokio::test]
async fn the_certificate_of_a_client() {
    let secrets = Secrets::new();
    let (client, worker) = (secrets.security("clients"), secrets.security("workers"));
    let server = server().transport(client.tls()).bind(ANY_PORT).await.unwrap();

    let warnings = join_warnings(node().security(&client).advertise(server.local_addr())).await;
    assert_contains(warnings, &["spiffe://test/clients/1", "use the certificate of a worker"]);

    let warnings = join_warnings(node().security(&worker).advertise(server.local_addr())).await;
    assert_contains(warnings, &["but its server has spiffe://test/clients/1", "the same certificate"]);
}
