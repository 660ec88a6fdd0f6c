//! The access rules of an app without a security file.

use axum::http::Request;
use rpcnet::{
    Identity, Metadata, Reason,
    layer::{AuthorizeLayer, TraceLayer},
    prelude::*,
};
use rpcnet_app::{App, AppBuilder};
use tower::Service;

use crate::support::*;

const TOKENS: [(&str, &str); 2] = [("ops", "ops-token"), ("shop", "shop-token")];
const COUNT: &str = "POST /api/Inventory/count";
const RESERVE: &str = "POST /api/Inventory/reserve";

fn with_tokens(vars: &[(&str, &str)]) -> AppBuilder {
    app(vars).with_http(|http| http.bearer_tokens(TOKENS))
}

async fn inventory_for_ops(builder: AppBuilder) -> App {
    builder.bind().await.unwrap().service(InventoryServer::new(Stock(1))).allow("Inventory/*", ["ops"])
}

fn token_header(caller: &str) -> String {
    format!("Authorization: Bearer {caller}-token\r\n")
}

/// Calls the RPC port. Returns the reason if the call fails.
async fn rpc_rejection(worker: &RunningApp, caller: Option<&str>) -> Option<Reason> {
    let mut metadata = Metadata::new();
    if let Some(caller) = caller {
        metadata.insert("authorization", &format!("Bearer {caller}-token")).unwrap();
    }

    let client = InventoryClient::connect(&worker.rpc).await.unwrap();
    let result = client.with(CallOptions::new().metadata(metadata)).count().await;
    result.err().map(|error| error.reason().unwrap())
}

#[tokio::test]
async fn rules_apply_to_the_tokens_of_the_port_and_of_a_mounted_service() {
    let warnings = Warnings::capture();
    let worker = inventory_for_ops(with_tokens(&[])).await;
    let mut mounted = worker.http().service();
    let worker = RunningApp::start(worker).await;
    assert_eq!(warnings.text(), "");

    for (caller, status) in [("ops", "200"), ("shop", "403")] {
        let request = Request::post("/api/Inventory/count")
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {caller}-token"));
        let response = mounted.call(request.body("[]".to_owned()).unwrap()).await.unwrap();
        assert_eq!(response.status().as_str(), status, "{caller}");

        let response = http_with(&worker.http, COUNT, &token_header(caller)).await;
        assert!(response.starts_with(status), "{response}");
    }
}

#[tokio::test]
async fn a_caller_cannot_avoid_a_rule_by_omitting_its_token() {
    for allow_plaintext in ["false", "true"] {
        let builder = with_tokens(&[("RPCNET_ALLOW_PLAINTEXT", allow_plaintext)]);
        let worker = inventory_for_ops(builder.with_http(|http| Ok(http.allow_anonymous()))).await;
        let worker = RunningApp::start(worker).await;

        assert_contains(http(&worker.http, COUNT).await, &["401", "restricted"]);
        assert_eq!(rpc_rejection(&worker, None).await, Some(Reason::Unauthenticated));
    }
}

#[tokio::test]
async fn a_layer_without_identities_does_not_open_a_restricted_method() {
    let builder = with_tokens(&[]).with_server(|server| server.layer(TraceLayer::new()));
    let worker = RunningApp::start(inventory_for_ops(builder).await).await;

    assert_eq!(rpc_rejection(&worker, None).await, Some(Reason::Unauthenticated));
    assert!(http_with(&worker.http, COUNT, &token_header("ops")).await.starts_with("200"));
}

#[tokio::test]
async fn rules_apply_to_the_identity_from_a_layer() {
    for builder in [app(&[]), with_tokens(&[])] {
        let builder = builder.with_server(|server| server.layer(AuthorizeLayer::bearer(TOKENS).unwrap()));
        let worker = RunningApp::start(inventory_for_ops(builder).await).await;

        assert_eq!(rpc_rejection(&worker, Some("ops")).await, None);
        assert_eq!(rpc_rejection(&worker, Some("shop")).await, Some(Reason::PermissionDenied));
        assert_eq!(rpc_rejection(&worker, None).await, Some(Reason::Unauthenticated));
        assert!(http_with(&worker.http, COUNT, &token_header("shop")).await.starts_with("403"));
    }
}

#[tokio::test]
async fn a_layer_cannot_overrule_the_identity_from_the_port() {
    let as_ops = AuthorizeLayer::new(|request| {
        request.set_identity(Identity::new("ops"));
        Ok(())
    });
    let builder = with_tokens(&[]).with_server(|server| server.layer(as_ops));
    let worker = RunningApp::start(inventory_for_ops(builder).await).await;

    assert!(http_with(&worker.http, COUNT, &token_header("shop")).await.starts_with("403"));
}

#[tokio::test]
async fn rules_apply_to_a_key_that_another_worker_runs() {
    let first = inventory_for_ops(with_tokens(&[])).await;
    let client = first.client();
    let first = RunningApp::start(first).await;
    let _second =
        RunningApp::start(inventory_for_ops(with_tokens(&[("RPCNET_SEEDS", &first.seed)])).await).await;
    wait_until(async || {
        client.registry().workers().iter().filter(|worker| !worker.is_draining()).count() == 2
    })
    .await;

    for number in 0..24 {
        for (caller, status) in [("ops", "200"), ("shop", "403")] {
            let headers = format!("{}Idempotency-Key: order-{number}\r\n", token_header(caller));
            let response = http_with(&first.http, RESERVE, &headers).await;
            assert!(response.starts_with(status), "{response}");
        }
    }
}

#[tokio::test]
async fn a_monitoring_token_and_a_layer_leave_anonymous_callers_unrestricted_on_the_loopback_interface() {
    let builder = app(&[("RPCNET_MONITORING_TOKEN", "monitoring-token")]);
    let worker = inventory_for_ops(builder.with_server(|server| server.layer(TraceLayer::new()))).await;
    let worker = RunningApp::start(worker).await;

    assert_eq!(rpc_rejection(&worker, None).await, None);
    assert!(http_with(&worker.http, COUNT, &token_header("monitoring")).await.starts_with("403"));
}

#[tokio::test]
async fn a_relayed_report_follows_the_rules_of_its_own_worker() {
    use rpcnet_cluster::status::{RELAY_METADATA, Relayed, STATUS_METHOD};

    let secrets = Secrets::new();
    let start = async |group: &str, seed: &str, readers: &str| {
        // With this setting, clients leave the check of `on_behalf_of` to the server.
        let is_relay = seed.is_empty();
        let configure = move |server: rpcnet::ServerBuilder| {
            if is_relay { server.allow_on_behalf(["gateway"]) } else { server }
        };
        let worker = app(&[("RPCNET_SECURITY", &secrets.file(group)), ("RPCNET_SEEDS", seed)])
            .with_server(configure)
            .bind()
            .await
            .unwrap();
        worker.node().joined().await;

        let id = worker.node().local_node_id().to_string();
        (RunningApp::start(worker.service(InventoryServer::new(Stock(1))).allow("*", [readers])).await, id)
    };
    let (relay, _) = start("workers", "", CLIENTS[0]).await;
    let channel = Channel::builder(&relay.rpc).transport(secrets.security("clients").tls()).connect_lazy();

    for (group, readers, expected) in [
        ("workers", CLIENTS[0], "Inventory/count"),
        ("workers", "spiffe://test/workers/*", "spiffe://test/clients/1 may not call rpcnet/status"),
        ("workers/other", CLIENTS[0], "trust_gateways"),
    ] {
        let (_worker, id) = start(group, &relay.seed, readers).await;
        let mut metadata = rpcnet::Metadata::new();
        metadata.insert(RELAY_METADATA, &id).unwrap();

        let channel = channel.with(CallOptions::new().metadata(metadata));
        let response = channel.call(STATUS_METHOD, rpcnet::Codec::Json.encode(&()).unwrap()).await.unwrap();
        let relayed: Relayed = rpcnet::Codec::Json.decode(&response).unwrap();
        assert_contains(format!("{relayed:?}"), &[expected]);
    }

    // The trust between replicas covers only the reports.
    let replica = Channel::builder(&relay.rpc).transport(secrets.security("workers").tls()).connect_lazy();
    let for_client = CallOptions::new().on_behalf_of(&rpcnet::Identity::new("spiffe://test/clients/1"));
    let error = InventoryClient::new(replica).with(for_client).count().await.unwrap_err();
    assert_contains(error, &["may not call on behalf of others"]);
}

#[tokio::test]
async fn a_warning_lists_the_methods_that_the_rules_have_missed() {
    let secrets = Secrets::new();
    let cases: [(&[&str], _); _] = [
        (&["Inventory/count"], 1),
        (&["Inventory/count", "*"], 0),
        (&["Inventory/*"], 0),
        (&["rpcnet/*"], 0),
        (&[], 0),
    ];

    for (rules, expected) in cases {
        let warnings = Warnings::capture();
        let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
        let worker = rules
            .iter()
            .fold(worker.service(InventoryServer::new(Stock(1))), |app, methods| app.allow(methods, CLIENTS));
        let _worker = RunningApp::start(worker).await;

        let lines = warnings.lines_with("have no access rule");
        assert_eq!(lines.len(), expected, "{rules:?}: {lines:?}");
        for line in lines {
            assert_contains(line, &[r#"methods={"Inventory/reserve"}"#, r#"allow("*""#]);
        }
    }
}

#[tokio::test]
async fn tokens_that_replace_the_monitoring_token_cause_a_warning() {
    // The program has the second token among its own.
    for (token, status, warning_count) in [("prometheus", "401", 1), ("ops", "200", 0)] {
        let warnings = Warnings::capture();
        let builder = with_tokens(&[("RPCNET_MONITORING_TOKEN", &format!("{token}-token"))]);
        let worker = builder.bind().await.unwrap().service(InventoryServer::new(Stock(1)));
        let worker = RunningApp::start(worker).await;

        assert_contains(http_with(&worker.http, "GET /metrics", &token_header(token)).await, &[status]);
        assert_eq!(warnings.lines_with("has replaced RPCNET_MONITORING_TOKEN").len(), warning_count);
    }
}
