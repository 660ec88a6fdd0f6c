//! The access rules and the tokens of an app.

use axum::http::Request;
use rpcnet::{
    Identity, Metadata, Reason,
    layer::{AuthorizeLayer, TraceLayer},
    prelude::*,
    schema::Schema,
};
use rpcnet_app::{App, AppBuilder, StartError};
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
async fn an_app_in_development_does_not_start_until_each_method_has_a_rule() {
    let cases: [(&[&str], &[&str]); _] = [
        (&["Inventory/count"], &["Inventory/reserve"]),
        (&["rpcnet/*"], &["Inventory/*"]),
        (&["Inventory/count", "*"], &[]),
        (&["Inventory/*"], &[]),
        (&[], &[]),
    ];

    for (rules, expected) in cases {
        let worker = app(&[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
        let worker = rules.iter().fold(worker, |app, methods| app.allow(methods, CLIENTS));

        let lines = match worker.run_until(async {}).await {
            Err(StartError::Missing(missing)) => Vec::from_iter(missing.lines().map(str::to_owned)),
            result => result.map(|_| Vec::new()).unwrap(),
        };
        assert_eq!(
            lines,
            Vec::from_iter(expected.iter().map(|methods| format!(r#".allow("{methods}", ["CALLER"])"#)))
        );
    }
}

#[tokio::test]
async fn a_process_needs_rules_only_for_the_components_that_it_runs() {
    let stock =
        async |app: App| Ok(app.service(InventoryServer::new(Stock(1))).allow("Inventory/*", CLIENTS));
    let prices = async |app: App| Ok(app.service(PricesServer::new(())));

    for (components, starts) in [(&["stock"][..], true), (&[], false)] {
        let worker = app(&[]).components(components.iter().copied()).bind().await.unwrap();
        let worker =
            worker.component("stock", stock).await.unwrap().component("prices", prices).await.unwrap();
        assert_eq!(worker.run_until(async {}).await.is_ok(), starts);
    }
}

#[tokio::test]
async fn the_builder_of_a_server_reports_missing_rules_and_a_later_method_is_closed() {
    let builder = || Server::builder().service(InventoryServer::new(Stock(1)));
    let incomplete = || builder().allow_anyone("Inventory/count");
    for error in [incomplete().bind(ANY_PORT).await.unwrap_err(), incomplete().in_process().unwrap_err()] {
        assert_contains(error, &[r#".allow("Inventory/reserve""#, "allow_anyone"]);
    }

    let warnings = Warnings::capture();
    let mut server = builder().allow_anyone("Inventory/*").bind(ANY_PORT).await.unwrap();
    server.service(PricesServer::new(())).unwrap();
    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());

    assert_eq!(InventoryClient::new(channel.clone()).count().await.unwrap(), 1);
    let error = PricesClient::new(channel).price().await.unwrap_err();
    assert_contains(error, &["Prices/price is closed", r#".allow("Prices/price""#]);
    assert_contains(warnings.text(), &["ERROR", r#".allow("Prices/*""#]);
}

#[tokio::test]
async fn without_their_own_rule_callers_find_the_workers_and_only_workers_read_the_reports() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let worker = worker.service(InventoryServer::new(Stock(1))).allow("Inventory/*", CLIENTS);
    let worker = RunningApp::start(worker).await;

    for (group, finds_workers, reads_reports) in
        [("guests", false, false), ("clients", true, false), ("workers/other", true, true)]
    {
        let vars = [("RPCNET_SECURITY", &*secrets.file_without_key(group)), ("RPCNET_SEEDS", &worker.rpc)];
        assert_eq!(app(&vars).connect().await.is_ok(), finds_workers, "{group}");

        let channel = Channel::builder(&worker.rpc).transport(secrets.security(group).tls()).connect_lazy();
        for (method, expected) in [("rpcnet/schema", finds_workers), ("rpcnet/status", reads_reports)] {
            assert_eq!(channel.call(method, b"null".to_vec()).await.is_ok(), expected, "{group}: {method}");
        }
    }
}

#[tokio::test]
async fn a_caller_gets_the_list_from_the_next_seed_if_a_worker_has_no_method_for_it() {
    let secrets = Secrets::new();
    let file = secrets.file("workers");
    let internal = app(&[("RPCNET_SECURITY", &file)]).bind().await.unwrap().service(PricesServer::new(()));
    let internal = RunningApp::start(internal.allow("Prices/*", ["spiffe://test/workers/*"])).await;

    let public = app(&[("RPCNET_SECURITY", &file), ("RPCNET_SEEDS", &internal.seed)]).bind().await.unwrap();
    let public = public.service(InventoryServer::new(Stock(1))).allow("Inventory/*", CLIENTS);
    let public = RunningApp::start(public).await;

    // A caller starts at a random seed.
    let (file, seeds) = (secrets.file_without_key("clients"), format!("{},{}", internal.rpc, public.rpc));
    for _ in 0..8 {
        let client = app(&[("RPCNET_SECURITY", &file), ("RPCNET_SEEDS", &seeds)]).connect().await.unwrap();
        assert_eq!(InventoryClient::new(patient(&client)).count().await.unwrap(), 1);
    }
}

#[tokio::test]
async fn tokens_in_the_code_add_to_those_of_the_environment() {
    let vars = [("RPCNET_MONITORING_TOKEN", "shop-token"), ("RPCNET_CALL_TOKEN", "web-token")];
    let worker = with_tokens(&vars).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let worker = RunningApp::start(worker.allow("*", ["client", "ops", "shop", "monitoring"])).await;

    // The monitoring token calls nothing, although the code lists it too.
    for (token, calls, metrics) in [("ops", "200", "403"), ("web", "200", "403"), ("shop", "403", "200")] {
        assert_eq!(&http_with(&worker.http, COUNT, &token_header(token)).await[..3], calls, "{token}");
        assert_eq!(
            &http_with(&worker.http, "GET /metrics", &token_header(token)).await[..3],
            metrics,
            "{token}"
        );
    }
}

#[tokio::test]
async fn the_call_token_can_have_a_name_and_differs_from_the_monitoring_token() {
    let vars = [("RPCNET_CALL_TOKEN", "ops:ops-token"), ("RPCNET_ALLOW_PLAINTEXT", "true")];
    let worker = RunningApp::start(inventory_for_ops(app(&vars)).await).await;
    assert_contains(http_with(&worker.http, COUNT, &token_header("ops")).await, &["200 OK"]);
    assert_contains(http(&worker.http, COUNT).await, &["401"]);

    for (value, problem) in [("ops:hunter2", "equals"), (":hunter2", "is empty"), ("hunter2 !", "token")] {
        let vars = [("RPCNET_CALL_TOKEN", value), ("RPCNET_MONITORING_TOKEN", "hunter2")];
        let error = app(&vars).bind().await.unwrap_err().to_string();
        assert_contains(&error, &["RPCNET_CALL_TOKEN", problem]);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_port_that_is_meant_only_for_monitoring_needs_no_call_token() {
    let settings = app(&[("RPCNET_MONITORING_TOKEN", "secret"), ("RPCNET_ALLOW_PLAINTEXT", "true")]);
    let worker = settings.with_http(|http| http.allow_calls([])).bind().await.unwrap();
    worker.service(InventoryServer::new(Stock(1))).run_until(async {}).await.unwrap();
}

#[rpc_trait]
trait Prices {
    #[rpc(read, alias = "cost")]
    async fn price(&self) -> rpcnet::Result<u32>;
    async fn history(&self) -> rpcnet::Result<Streaming<u32>>;
    async fn raise(&self, request_id: Uuid) -> rpcnet::Result<()>;
    #[rpc(read, route = "item")]
    async fn of_item(&self, item: u32) -> rpcnet::Result<u32>;
    #[rpc(read)]
    async fn currency(&self) -> rpcnet::Result<u32>;
}

impl Prices for () {
    async fn price(&self) -> rpcnet::Result<u32> {
        Ok(3)
    }

    async fn history(&self) -> rpcnet::Result<Streaming<u32>> {
        Ok(Streaming::iter([2, 3]))
    }

    async fn raise(&self, _: Uuid) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn of_item(&self, item: u32) -> rpcnet::Result<u32> {
        Ok(item)
    }

    async fn currency(&self) -> rpcnet::Result<u32> {
        Ok(978)
    }
}

/// Returns a gateway for `Prices` with its address, and its worker.
async fn gateway_for_prices(settings: fn(&[(&str, &str)]) -> AppBuilder) -> (App, String, RunningApp) {
    let worker = RunningApp::start(app(&[]).bind().await.unwrap().service(PricesServer::new(()))).await;
    let gateway = settings(&[("RPCNET_SEEDS", &worker.seed)]);
    let gateway = gateway.with_http(|http| Ok(http.forwarded_services(Schema::of::<PricesClient>())));

    let gateway = gateway.join().await.unwrap();
    gateway.http().set_client(&patient(&gateway.client()));
    let address = gateway.http().local_addr().to_string();
    (gateway, address, worker)
}

#[tokio::test]
async fn a_gateway_without_a_server_applies_its_rules_to_each_kind_of_call() {
    let settings = |vars: &[(&str, &str)]| with_tokens(vars).with_http(|http| Ok(http.allow_anonymous()));
    let (gateway, address, _worker) = gateway_for_prices(settings).await;

    let early = http_with(&address, "POST /api/Prices/price", &token_header("shop")).await;
    assert_contains(early, &["503", "`App::run`"]);

    let restricted = ["Prices/price", "Prices/history", "Prices/raise", "Prices/of_item"];
    let gateway = restricted.iter().fold(gateway, |app, method| app.allow(method, ["ops"]));
    run_member(gateway.allow_anyone("Prices/*")).await;

    for method in ["price", "cost", "history", "raise", "of_item\n[7]"] {
        for (token, status) in
            [(token_header("ops"), "200"), (token_header("shop"), "403"), (String::new(), "401")]
        {
            let headers = token + "Idempotency-Key: 7\r\n";
            let response = http_with(&address, &format!("POST /api/Prices/{method}"), &headers).await;
            assert!(response.starts_with(status), "{method}: {response}");
        }
    }
    assert_contains(http(&address, "POST /api/Prices/currency").await, &["200 OK", "978"]);

    let document = http(&address, "GET /api/openapi.json").await;
    assert!(document.contains("/api/Prices/raise") && !document.contains("/api/rpcnet/"), "{document}");
}

#[tokio::test]
async fn a_gateway_in_development_accepts_local_programs_despite_its_rules() {
    let (gateway, address, _worker) = gateway_for_prices(app).await;
    run_member(gateway.allow("Prices/*", CLIENTS)).await;

    assert_contains(http(&address, "POST /api/Prices/price").await, &["200 OK"]);
}
