//! The identity and the records of an HTTP client whose key is routed.

use rpcnet::{
    CallOptions, Channel, Identity, Metadata, Reason, Server, ServerBuilder,
    layer::AuthorizeLayer,
    schema::Schema,
    transport::tls::{Tls, development::CertificateAuthority},
    workspace::{HttpCaller, KeyRoute},
};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};
use serde_json::json;
use uuid::Uuid;

use super::cluster::{ANN, BankClient, KEY, KEY_COUNT, TestCluster, pay, wait_until, with_ann};
use crate::{
    clients::JSON,
    test_server::{ANY_PORT, request, with_tokens},
};

const BOB: &str = "Authorization: Bearer b";

fn mutual_tls(authority: &CertificateAuthority, name: &str) -> Tls {
    let issued = authority.issue([&format!("spiffe://prod/{name}"), "127.0.0.1"]).unwrap();
    Tls::builder().certificate(issued.chain, issued.key).roots(authority.roots()).build().unwrap()
}

fn show_texts_to_ann(http: HttpServerBuilder) -> HttpServerBuilder {
    http.allow_monitoring(["ann"]).unwrap()
}

fn with_metadata(name: &str, value: &str) -> CallOptions {
    CallOptions::new().metadata(Metadata::new().with(name, value).unwrap())
}

/// Names an HTTP client as the port of a worker does.
fn with_marked_caller(name: &str, options: CallOptions) -> CallOptions {
    HttpCaller { identity: Some(Identity::new(name)), route: KeyRoute::Worker }.add_to(options).unwrap()
}

/// Checks that Ann and Bob each pay once with the same keys, at all ports.
async fn assert_separate_records(cluster: &TestCluster, ports: &[&HttpServer]) {
    for key in 0..KEY_COUNT {
        for token in [ANN, BOB] {
            let next_receipt = cluster.payments() + 1;
            for port in ports.iter().cycle().skip(key).take(ports.len()) {
                assert_eq!(pay(port, key, &[token]).await.assert(200, "").json()[0], next_receipt);
            }
        }
    }
}

#[tokio::test]
async fn each_caller_has_one_record_on_all_routes() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(with_tokens(), Server::builder()).await;
    let second = cluster.worker(with_tokens(), Server::builder()).await;
    let gateway = cluster.gateway(with_tokens()).await;

    assert_separate_records(&cluster, &[&first.http, &second.http, &gateway]).await;
}

#[tokio::test]
async fn the_uuid_of_a_named_client_is_another_request_than_its_rpc_call() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(with_tokens(), Server::builder()).await;
    let channel = worker
        .handle
        .channel_for(rpcnet::transport::Peer::Process { pid: None, uid: None }, Some(Identity::new("ann")));
    let (bank, id) = (BankClient::new(channel.unwrap()), Uuid::new_v4());

    assert_eq!(bank.pay(id, 5).await.unwrap().0, 1);
    assert_eq!(pay(&worker.http, id, &[ANN]).await.json()[0], 2);
    assert_eq!(bank.pay(id, 5).await.unwrap().0, 1);
}

#[tokio::test]
async fn access_rules_and_the_handler_see_the_http_client() {
    let mut cluster = TestCluster::default();
    let only_ann = || Server::builder().allow("Bank/*", ["ann"]);
    let first = cluster.worker(with_tokens(), only_ann()).await;
    cluster.worker(with_tokens(), only_ann()).await;
    first.http.set_client(&first.client.with(with_metadata("role", "admin")));

    for key in 0..KEY_COUNT {
        let receipt = pay(&first.http, key, &[ANN]).await;
        assert_eq!(receipt.json(), json!([key + 1, "ann", "authorization, host"]));
        pay(&first.http, key, &[BOB, "Proxy-Rpcnet-Caller: worker ann"])
            .await
            .assert(403, "bob may not call");
    }
}

#[tokio::test]
async fn an_http_client_does_not_get_the_certificate_of_the_node() {
    let tls = mutual_tls(&CertificateAuthority::new().unwrap(), "bank");
    let server = || Server::builder().transport(tls.clone()).allow("Bank/*", ["spiffe://prod/bank", "ann"]);
    let mut cluster = TestCluster::default();
    cluster.tls = Some(tls.clone());
    let first = cluster.worker(with_tokens().allow_anonymous(), server()).await;
    cluster.worker(HttpServer::builder(), server()).await;

    for key in 0..KEY_COUNT {
        pay(&first.http, key, &[]).await.assert(401, "no identity");
        pay(&first.http, key, &[BOB]).await.assert(403, "bob may not call");
        assert_eq!(pay(&first.http, key, &[ANN]).await.json()[1], "ann");
    }
}

#[tokio::test]
async fn an_rpc_client_cannot_name_a_caller_without_a_token_that_may_call() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(with_tokens().allow_calls(["ann"]).unwrap(), Server::builder()).await;
    let bank = BankClient::connect(worker.rpc).await.unwrap();

    for (caller, token) in [("ann", "none"), ("ann", "Bearer b"), ("bob", "Bearer b")] {
        let bank = bank.with(with_marked_caller(caller, with_metadata("authorization", token)));
        assert_eq!(bank.pay(Uuid::new_v4(), 5).await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    }
    assert_eq!(cluster.payments(), 0);
}

#[tokio::test]
async fn a_caller_in_the_metadata_of_a_trusted_node_counts_only_with_the_mark() {
    let tls = mutual_tls(&CertificateAuthority::new().unwrap(), "bank");
    let mut cluster = TestCluster::default();
    cluster.tls = Some(tls.clone());
    let worker = cluster.worker(with_tokens(), Server::builder().transport(tls.clone())).await;
    let bank = BankClient::new(Channel::builder(worker.rpc).transport(tls).connect_lazy());

    let id = Uuid::new_v4();
    let marked = bank.with(with_marked_caller("ann", CallOptions::new()));
    assert_eq!(marked.pay(id, 5).await.unwrap(), (1, Some("ann".to_owned()), String::new()));

    // A handler can copy these from the input of its client. They get neither Ann's identity nor her record.
    for caller in ["worker ann", "gateway ann", "gateway-with-token ann", "worker", "other ann"] {
        let receipt = bank.with(with_metadata(HttpCaller::METADATA_NAME, caller)).pay(id, 5).await.unwrap();
        assert_eq!(receipt, (2, Some("spiffe://prod/bank".to_owned()), String::new()), "{caller}");
    }
}

#[rpcnet::rpc_trait]
trait Shop {
    /// Pays with metadata that names Bob. Returns the identities that the shop and the bank see.
    async fn buy(&self, ctx: rpcnet::Context, request_id: Uuid) -> rpcnet::Result<[Option<String>; 2]>;
}

struct ShopService(BankClient);

impl Shop for ShopService {
    async fn buy(&self, ctx: rpcnet::Context, id: Uuid) -> rpcnet::Result<[Option<String>; 2]> {
        let metadata = ctx.metadata().clone().with(HttpCaller::METADATA_NAME, "worker bob").unwrap();
        let (_, payer, _) = self.0.with(CallOptions::new().metadata(metadata)).pay(id, 5).await.unwrap();
        Ok([ctx.identity().map(ToString::to_string), payer])
    }
}

#[tokio::test]
async fn the_calls_of_a_handler_do_not_inherit_the_mark() {
    let tls = mutual_tls(&CertificateAuthority::new().unwrap(), "bank");
    let mut cluster = TestCluster::default();
    cluster.tls = Some(tls.clone());
    let bank = cluster.worker(with_tokens(), Server::builder().transport(tls.clone())).await;

    let shop = ShopServer::new(ShopService(BankClient::new(
        Channel::builder(bank.rpc).transport(tls).connect_lazy(),
    )));
    let http = with_ann().bind(ANY_PORT).await.unwrap();
    let server = crate::test_server::with_records(Server::builder())
        .service(shop)
        .http(&http)
        .bind(ANY_PORT)
        .await
        .unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    wait_until(|| handle.is_serving()).await;

    let response = request(&http, "POST /api/Shop/buy", &[ANN, KEY, JSON], b"{}").await;
    assert_eq!(response.assert(200, "").json(), json!(["ann", "spiffe://prod/bank"]));
}

#[tokio::test]
async fn the_metadata_of_a_gateway_does_not_replace_the_http_client() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(with_tokens(), Server::builder()).await;
    let gateway = with_tokens().forwarded_services(Schema::of::<BankClient>()).bind(ANY_PORT).await.unwrap();
    gateway.set_client(&worker.client.with(with_metadata(HttpCaller::METADATA_NAME, "gateway bob")));

    assert_separate_records(&cluster, &[&worker.http, &gateway]).await;
}

#[tokio::test]
async fn a_worker_that_cannot_verify_the_caller_refuses_and_no_other_one_pays() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(show_texts_to_ann(with_ann()), Server::builder()).await;
    cluster.worker(HttpServer::builder(), Server::builder()).await;

    let mut refused = 0;
    for key in 0..KEY_COUNT {
        let response = pay(&first.http, key, &[ANN]).await;
        if response.status != 200 {
            response.assert(403, "the same `bearer_tokens`").assert(403, "rpcnet-executed: no");
            refused += 1;
        }
    }
    assert!(refused > 0);
    assert_eq!(cluster.payments(), KEY_COUNT - refused);
}

#[tokio::test]
async fn a_gateway_with_another_certificate_needs_the_trust_of_the_workers() {
    let authority = CertificateAuthority::new().unwrap();
    let mut cluster = TestCluster::default();

    cluster.tls = Some(mutual_tls(&authority, "bank"));
    let server = Server::builder().transport(mutual_tls(&authority, "bank"));
    let worker = cluster.worker(with_tokens(), server.trust_gateways(["spiffe://prod/gateways/*"])).await;

    let mut gateways = Vec::new();
    for name in ["gateways/1", "gateways/2", "search"] {
        cluster.tls = Some(mutual_tls(&authority, name));
        gateways.push(cluster.gateway(show_texts_to_ann(with_tokens())).await);
    }

    assert_separate_records(&cluster, &[&worker.http, &gateways[0], &gateways[1]]).await;
    assert_eq!(pay(&gateways[0], "new", &[ANN]).await.json()[1], "spiffe://prod/gateways/1");
    pay(&gateways[2], 0, &[ANN]).await.assert(403, "spiffe://prod/search").assert(403, "trust_gateways");
}

fn with_token_layer() -> ServerBuilder {
    let tokens = [("ann", "a"), ("bob", "b"), ("gateway", "g"), ("search", "s")];
    Server::builder().layer(AuthorizeLayer::bearer(tokens).unwrap()).trust_gateways(["gateway"])
}

#[tokio::test]
async fn a_layer_of_the_workers_can_authenticate_the_http_client() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(HttpServer::builder(), with_token_layer()).await;
    let second = cluster.worker(HttpServer::builder(), with_token_layer()).await;
    let gateway = cluster.gateway(HttpServer::builder()).await;
    assert_separate_records(&cluster, &[&first.http, &second.http, &gateway]).await;

    first.http.set_client(&first.client.with(with_metadata("authorization", "Bearer g")));
    pay(&first.http, 0, &[]).await.assert(401, "");
}

#[tokio::test]
async fn a_gateway_with_a_token_needs_the_trust_of_the_workers() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(with_tokens(), with_token_layer()).await;
    let gateway = show_texts_to_ann(with_tokens())
        .forwarded_services(Schema::of::<BankClient>())
        .bind(ANY_PORT)
        .await
        .unwrap();

    gateway.set_client(&worker.client.with(with_metadata("authorization", "Bearer g")));
    assert_separate_records(&cluster, &[&worker.http, &gateway]).await;

    gateway.set_client(&worker.client.with(with_metadata("authorization", "Bearer s")));
    pay(&gateway, 0, &[ANN]).await.assert(403, "does not trust search");
}

#[tokio::test]
async fn an_invalid_pattern_of_a_gateway_fails_the_start() {
    let error = Server::builder().trust_gateways(["a*b*"]).bind(ANY_PORT).await.unwrap_err();
    assert!(error.to_string().contains("trust_gateways"), "{error}");
}
