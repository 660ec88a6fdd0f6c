//! Anonymous HTTP calls to servers and clusters whose RPC clients must authenticate.

use rpcnet::{
    CallOptions, Metadata, Server,
    schema::Schema,
    transport::{
        quic::Quic,
        tls::{Tls, TlsBuilder, development::CertificateAuthority},
    },
};
use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};

use crate::test_server::{ANY_PORT, ShopClient, TestServer, call, get, with_tokens};

const GATEWAY: &str = "spiffe://prod/gateway";
const ANN: &str = "Authorization: Bearer a";

/// A certificate with only this name has no identity.
const LOOPBACK: &str = "127.0.0.1";

fn mutual_tls(authority: &CertificateAuthority, name: &str) -> TlsBuilder {
    let issued = authority.issue([name]).unwrap();
    Tls::builder().certificate(issued.chain, issued.key).roots(authority.roots())
}

/// Starts a worker that only [`GATEWAY`] may ask for prices, and a node with a certificate for `name`.
async fn start_secured_gateway(http: HttpServerBuilder, name: &str) -> HttpServer {
    let authority = CertificateAuthority::new().unwrap();
    let server = Server::builder().transport(mutual_tls(&authority, LOOPBACK).build().unwrap());
    let worker = TestServer::start_with(HttpServer::builder(), server.allow("Shop/price", [GATEWAY])).await;

    let http = http.bind(ANY_PORT).await.unwrap();
    let node = ClusterMembership::builder().transport(mutual_tls(&authority, name).build().unwrap());
    node.seeds([worker.node.local_addr()]).http(&http).join().await.unwrap().joined().await;
    http
}

/// Checks each kind of call, and that monitoring still works.
async fn assert_rejects_calls(http: &HttpServer, setting: &str) {
    for (method, header, body) in [
        ("price", "Authorization: Bearer invented", "[3]"),
        ("pay", "Idempotency-Key: 7", "[5]"),
        ("orders", "Accept: text/event-stream", "[false]"),
    ] {
        call(http, method, &[header], body).await.assert(403, setting).assert(403, "rpcnet-executed: no");
    }

    for path in ["/livez", "/readyz", "/metrics", "/"] {
        assert_eq!(get(http, path).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn a_server_with_mutual_tls_rejects_anonymous_calls() {
    let tls = mutual_tls(&CertificateAuthority::new().unwrap(), LOOPBACK).build().unwrap();
    let only_forwarding = HttpServer::builder().forwarded_services(Schema::of::<ShopClient>());

    for (http, server) in [
        (HttpServer::builder(), Server::builder().transport(tls.clone())),
        (HttpServer::builder(), Server::builder().transport(Quic::new(tls.clone()))),
        (only_forwarding, Server::builder().transport(tls)),
    ] {
        assert_rejects_calls(&TestServer::start_with(http, server).await.http, "`allow_anonymous`").await;
    }
}

#[tokio::test]
async fn a_server_with_tls_runs_the_calls_that_its_settings_allow() {
    let authority = CertificateAuthority::new().unwrap();
    let mutual = mutual_tls(&authority, "localhost");
    let issued = authority.issue(["localhost"]).unwrap();

    for (http, tls) in [
        (with_tokens(), mutual.clone()),
        (HttpServer::builder().allow_anonymous(), mutual.clone()),
        (HttpServer::builder(), mutual.allow_anonymous()),
        (HttpServer::builder(), Tls::builder().certificate(issued.chain, issued.key)),
    ] {
        let server = TestServer::start_with(http, Server::builder().transport(tls.build().unwrap())).await;
        assert_eq!(call(&server.http, "price", &[ANN], "[3]").await.body, "9");
    }
}

#[tokio::test]
async fn a_node_does_not_forward_anonymous_calls_with_its_certificate() {
    for name in [GATEWAY, LOOPBACK] {
        assert_rejects_calls(
            &start_secured_gateway(HttpServer::builder(), name).await,
            "`forwarded_services`",
        )
        .await;
    }
}

#[tokio::test]
async fn a_port_does_not_forward_anonymous_calls_with_the_credentials_of_its_client() {
    let server = TestServer::start().await;
    let token = CallOptions::new().metadata(Metadata::new().with("authorization", "Bearer node").unwrap());
    let with_token =
        ResilientClient::new(WorkerRegistry::new(&server.node, LoadBalancing::default())).with(token);

    let tls = mutual_tls(&CertificateAuthority::new().unwrap(), LOOPBACK).build().unwrap();
    let node = ClusterMembership::builder().transport(Quic::new(tls)).join().await.unwrap();
    let with_certificate = ResilientClient::new(WorkerRegistry::new(&node, LoadBalancing::default()));

    for client in [with_token, with_certificate] {
        let http = HttpServer::bind(ANY_PORT).await.unwrap();
        http.set_client(&client);
        assert_rejects_calls(&http, "`forwarded_services`").await;
    }
}

#[tokio::test]
async fn a_node_with_a_certificate_forwards_the_calls_that_its_settings_allow() {
    for http in [
        with_tokens(),
        HttpServer::builder().allow_anonymous(),
        HttpServer::builder().forwarded_services(Schema::of::<ShopClient>()),
    ] {
        let http = start_secured_gateway(http, GATEWAY).await;
        assert_eq!(call(&http, "price", &[ANN], "[3]").await.body, "9");
    }
}
