//! Forwarded calls of careless and malicious clients.

use rpcnet::{CallOptions, Metadata, MethodId, Server, schema::Schema};
use rpcnet_cluster::{LoadBalancing, Resilience, ResilientClient, WorkerRegistry, health_dashboard};
use rpcnet_http::HttpServer;
use uuid::Uuid;

use crate::test_server::{ANY_PORT, ShopClient, TestServer, call, get, with_tokens};

const ANN: &str = "Authorization: Bearer a";

fn cluster_client(server: &TestServer) -> ResilientClient {
    ResilientClient::new(WorkerRegistry::new(&server.node, LoadBalancing::default()))
}

#[tokio::test]
async fn workers_do_not_get_the_tokens_of_the_port() {
    let server = TestServer::start().await;
    for (settings, expected) in [(with_tokens(), "null"), (HttpServer::builder(), r#""Bearer a""#)] {
        let http = &server.start_gateway(settings).await;
        assert_eq!(call(http, "metadata", &[ANN], r#"["authorization"]"#).await.body, expected);
    }
}

#[tokio::test]
async fn headers_do_not_replace_the_metadata_of_the_client() {
    let server = TestServer::start().await;
    let http = &server.start_gateway(HttpServer::builder()).await;
    let metadata = Metadata::new().with("role", "gateway").unwrap();
    http.set_client(&cluster_client(&server).with(CallOptions::new().metadata(metadata)));
    let headers = ["Role: admin", "Tenant: acme"];
    assert_eq!(call(http, "metadata", &headers, r#"["role"]"#).await.json(), "gateway");
    assert_eq!(call(http, "metadata", &headers, r#"["tenant"]"#).await.json(), "acme");
}

#[tokio::test]
async fn an_anonymous_client_cannot_send_the_request_id_of_another_caller() {
    let server = TestServer::start().await;
    let http = &server.start_gateway(with_tokens().allow_anonymous()).await;
    let key = Uuid::from_u128(7);
    assert_eq!(call(http, "pay", &[ANN, &format!("Idempotency-Key: {key}")], "[5]").await.body, "1");
    let derived = format!("Idempotency-Key: {}", Uuid::new_v5(&key, b"ann"));
    for http in [http, &server.http] {
        assert_eq!(call(http, "pay", &[&derived], "[5]").await.body, "2");
    }
}

#[tokio::test]
async fn another_name_with_the_id_of_a_local_method_is_not_forwarded() {
    assert_eq!(MethodId::from_name("Shop/46773SPp2r6,|{x]7U=S"), MethodId::from_name("Shop/pay"));
    let http = &TestServer::start_with(with_tokens(), Server::builder()).await.http;
    call(http, "46773SPp2r6%2C%7C%7Bx%5D7U%3DS", &[ANN, "Idempotency-Key: 7"], "[5]")
        .await
        .assert(404, "unknown method");
}

#[tokio::test]
async fn a_short_timeout_is_not_a_failure_of_the_worker() {
    let server = TestServer::start().await;
    let (http, client) = (&server.start_gateway(HttpServer::builder()).await, cluster_client(&server));
    http.set_client(&client);
    call(http, "price", &[], "[3]").await.assert(200, "9");
    call(http, "stall", &["Rpcnet-Timeout-Ms: 20"], "").await.assert(504, "no response within 20ms");
    assert_eq!(health_dashboard(client.registry()).workers()[0].last_error, None);
}

#[tokio::test]
async fn only_listed_methods_get_their_own_histograms() {
    let server = TestServer::start().await;
    let http = &server.start_gateway(HttpServer::builder()).await;
    call(http, "invented", &["Rpcnet-Timeout-Ms: 0"], "").await.assert(404, "rpcnet-executed: no");
    call(http, "price", &["Rpcnet-Timeout-Ms: 0"], "").await.assert(504, "rpcnet-executed: no");

    let metrics = get(http, "/metrics").await;
    metrics.assert(200, r#"{rpc_method="Shop/price",rpc_status_code="DEADLINE_EXCEEDED"} 1"#);
    assert!(!metrics.body.contains("invented"));
}

#[tokio::test]
async fn invalid_arguments_do_not_use_up_the_retry_budget_of_the_program() {
    let server = TestServer::start().await;
    let node = server.start_worker().await;
    let registry = WorkerRegistry::new(&node, LoadBalancing::default());
    while registry.workers().len() < 2 {
        tokio::task::yield_now().await;
    }
    // A budget of 10 retries.
    let client = ResilientClient::new(registry)
        .resilience(Resilience::default().retry_ratio(0.0).retries_per_second_min(1));
    let http =
        &HttpServer::builder().forwarded_services(Schema::of::<ShopClient>()).bind(ANY_PORT).await.unwrap();
    http.set_client(&client);
    for _ in 0..10 {
        call(http, "price", &[], "{").await.assert(400, "invalid_argument");
    }
    let (_, report) = client.call_with_report("Shop/price", vec![]).await;
    assert!(report.attempts.len() > 1, "{report:?}");
}
