//! The common mistakes in the `main` of a worker. An app excludes each of them, or reports it with its fix.

use rpcnet::{Address, Reason, prelude::*};
use rpcnet_app::{App, StartError};

use crate::support::*;

async fn inventory(vars: &[(&str, &str)]) -> App {
    app(vars).bind().await.unwrap().service(InventoryServer::new(Stock(1)))
}

async fn start_error(app: App) -> StartError {
    app.run_until(async {}).await.unwrap_err()
}

fn advertised_address(app: &App) -> Address {
    app.node().visible_node(app.node().local_node_id()).unwrap().rpc_addr.unwrap().into()
}

#[tokio::test]
async fn a_worker_always_advertises_its_server() {
    let worker = inventory(&[]).await;
    assert_eq!(advertised_address(&worker), worker.server().unwrap().local_addr());
}

#[tokio::test]
async fn a_worker_cannot_advertise_an_http_port() {
    let http = rpcnet_http::HttpServer::bind(ANY_PORT).await.unwrap();
    let address = http.local_addr();

    let worker = app(&[]).with_node(|node| node.advertise(address)).bind().await.unwrap();
    assert_eq!(advertised_address(&worker), worker.server().unwrap().local_addr());
}

#[tokio::test]
async fn a_worker_without_a_service_does_not_start() {
    let error = start_error(app(&[]).bind().await.unwrap()).await;
    assert_contains(error, &["no service", "add one with `service`"]);
}

#[tokio::test]
async fn services_rules_and_slots_need_a_server() {
    let with_service = app(&[]).join().await.unwrap().service(InventoryServer::new(Stock(1)));
    let with_rule = app(&[]).join().await.unwrap().allow("*", CLIENTS);
    let with_slots = app(&[]).join().await.unwrap().slots("stock", 1, ["*"]);

    for caller in [with_service, with_rule, with_slots] {
        assert_contains(start_error(caller).await, &["use `bind` instead of `join`"]);
    }
}

#[tokio::test]
async fn slots_for_an_unknown_method_are_an_error() {
    let worker = inventory(&[]).await.slots("stock", 1, ["Inventory/cuont"]);
    assert_contains(
        start_error(worker).await,
        &["invalid slots `stock`", "Inventory/cuont", "Inventory/count"],
    );
}

#[tokio::test]
async fn a_repeated_service_is_an_error() {
    let worker = inventory(&[]).await.service(InventoryServer::new(Stock(2)));
    assert_contains(start_error(worker).await, &["cannot register Inventory/"]);
}

#[tokio::test]
async fn white_space_around_a_tag_has_no_effect() {
    let worker = app(&[("RPCNET_TAGS", " zone = eu-1 ,")]).tag(" role", "shop ").bind().await.unwrap();
    let client = patient(&worker.client()).select("role=shop,zone=eu-1").unwrap();
    let _worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;

    assert_eq!(InventoryClient::new(client).count().await.unwrap(), 1);
}

#[tokio::test]
async fn a_rule_for_an_unknown_method_or_with_an_invalid_pattern_is_an_error_with_and_without_tls() {
    let secrets = Secrets::new();
    for file in [secrets.file("workers"), String::new()] {
        let vars = [("RPCNET_SECURITY", file.as_str())];

        let error = start_error(inventory(&vars).await.allow("Inventroy/*", CLIENTS)).await;
        assert_contains(error, &["no method matches `Inventroy/*`", "Inventory/count"]);

        let error = start_error(inventory(&vars).await.allow("*", ["spiffe://test/clients*"])).await;
        assert_contains(error, &["not a valid identity pattern"]);
    }
}

#[tokio::test]
async fn a_rule_for_another_trust_domain_is_a_warning_at_the_start() {
    let (secrets, warnings) = (Secrets::new(), Warnings::capture());
    let worker = inventory(&[("RPCNET_SECURITY", &secrets.file("workers"))]).await;
    let _worker = RunningApp::start(worker.allow("*", ["spiffe://prod/clients/*"])).await;

    assert_contains(
        warnings.text(),
        &["trust domain `prod`, but this server is in `test`", "correct the pattern"],
    );
}

#[tokio::test]
async fn a_rule_with_a_misspelled_caller_is_one_warning_for_many_calls() {
    let (secrets, warnings) = (Secrets::new(), Warnings::capture());
    let worker = inventory(&[("RPCNET_SECURITY", &secrets.file("workers"))]).await;
    let worker = RunningApp::start(worker.allow("*", ["spiffe://test/client/*"])).await;

    let channel = Channel::builder(&worker.rpc).transport(secrets.security("clients").tls()).connect_lazy();
    for _ in 0..30 {
        let error = InventoryClient::new(channel.clone()).count().await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::PermissionDenied));
    }

    let text = warnings.text();
    assert_contains(
        &text,
        &["spiffe://test/clients/1", "spiffe://test/client/*", "add its identity to the rule"],
    );
    assert_eq!(text.matches("an access rule rejected a call").count(), 1);
    assert_contains(&text, &["count=1 suppressed=0"]);
}

#[tokio::test]
async fn rules_without_tls_are_off_on_the_loopback_interface_and_an_error_elsewhere() {
    let warnings = Warnings::capture();
    let worker = RunningApp::start(inventory(&[]).await.allow("*", CLIENTS)).await;
    assert_eq!(InventoryClient::connect(&worker.rpc).await.unwrap().count().await.unwrap(), 1);
    assert_contains(warnings.text(), &["the access rules are off", "RPCNET_SECURITY"]);

    let open = inventory(&[("RPCNET_ALLOW_PLAINTEXT", "true")]).await.allow("*", CLIENTS);
    assert_contains(start_error(open).await, &["would reject all calls", "set RPCNET_SECURITY"]);
}

#[tokio::test]
async fn the_security_file_secures_the_server_even_if_plain_text_is_allowed() {
    let (secrets, warnings) = (Secrets::new(), Warnings::capture());
    let vars = [("RPCNET_SECURITY", &*secrets.file("workers")), ("RPCNET_ALLOW_PLAINTEXT", "true")];
    let worker = RunningApp::start(inventory(&vars).await.allow("*", CLIENTS)).await;
    assert_eq!(warnings.text(), "", "a correct worker has no warnings");

    assert!(Channel::connect(&worker.rpc).await.is_err());
    Channel::builder(&worker.rpc).transport(secrets.security("clients").tls()).connect().await.unwrap();
}

#[tokio::test]
async fn a_worker_with_the_certificate_of_a_client_does_not_start() {
    let secrets = Secrets::new();
    let warnings = Warnings::capture();
    let error = app(&[("RPCNET_SECURITY", &secrets.file("clients"))]).bind().await.unwrap_err();
    assert_eq!(warnings.text(), "", "the node, which would log the same problem, has not started");

    assert_contains(error, &["spiffe://test/clients/1", "spiffe://test/workers/*", "the file of a worker"]);
}

#[tokio::test]
async fn handwritten_json_with_a_former_name_is_refused() {
    #[rpcnet::rpc_trait]
    trait Backups {
        async fn purge(&self, days: Option<u32>, _quiet: Option<bool>) -> rpcnet::Result<Option<u32>> {
            Ok(days)
        }
    }
    impl Backups for () {}

    let worker = RunningApp::start(app(&[]).bind().await.unwrap().service(BackupsServer::new(()))).await;
    let channel = rpcnet::Channel::builder(&worker.rpc).connect().await.unwrap();
    let purge = |prefix: &[u8]| channel.call("Backups/purge", [prefix, br#"{"older_than":30}"#].concat());

    for prefix in [rpcnet::workspace::plain_json::PREFIX, rpcnet::Codec::JSON_PREFIX] {
        assert_contains(purge(prefix).await.unwrap_err().to_string(), &["older_than", "days"]);
    }
}
