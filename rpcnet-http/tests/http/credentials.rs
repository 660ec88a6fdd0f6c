//! Anonymous HTTP calls to servers and clusters whose RPC clients must authenticate.

use rpcnet::{
    Server,
    schema::Schema,
    transport::{
        quic::Quic,
        tls::{Tls, TlsBuilder, development::CertificateAuthority},
    },
};
use rpcnet_cluster::ClusterMembership;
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

/// Starts a worker that only [`GATEWAY`] may call, and a node with that certificate.
async fn start_secured_gateway(http: HttpServerBuilder) -> HttpServer {
    let authority = CertificateAuthority::new().unwrap();
    let server = Server::builder().transport(mutual_tls(&authority, LOOPBACK).build().unwrap());
    let worker = TestServer::start_with(HttpServer::builder(), server.allow("Shop/*", [GATEWAY])).await;

    let http = http.bind(ANY_PORT).await.unwrap();
    let node = ClusterMembership::builder().cluster_name("rpcnet");
    let node = node.transport(mutual_tls(&authority, GATEWAY).build().unwrap());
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
async fn a_node_with_a_certificate_forwards_only_the_services_that_it_lists() {
    for settings in [with_tokens, HttpServer::builder, || HttpServer::builder().allow_anonymous()] {
        let http = start_secured_gateway(settings()).await;
        call(&http, "price", &[ANN], "[3]").await.assert(404, "`forwarded_services`");

        let http = start_secured_gateway(settings().forwarded_services(Schema::of::<ShopClient>())).await;
        assert_eq!(call(&http, "price", &[ANN], "[3]").await.body, "9");
    }
}
