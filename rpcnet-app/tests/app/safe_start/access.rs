//! Access is never given by omission: not to a new method, not to the holder of another token, and not through a gateway.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use rpcnet::{prelude::*, schema::Schema};
use rpcnet_app::{App, AppBuilder};
use rpcnet_cluster::ClusterMembership;
use rpcnet_http::{HttpExt, HttpServer};

use crate::support::*;

const TOKENS: [(&str, &str); 2] = [("ops", "ops-token"), ("guest", "guest-token")];
const OPS: &str = "Authorization: Bearer ops-token\r\n";
const GUEST: &str = "Authorization: Bearer guest-token\r\n";
const MONITORING: &str = "Authorization: Bearer monitoring-token\r\n";
const CLOSE: &str = "POST /api/Accounts/close";

#[rpc_trait]
trait Accounts {
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<u32>;

    async fn close(&self) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Bank(Arc<AtomicU32>);

impl Bank {
    fn closed_accounts(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    async fn worker(&self, settings: AppBuilder) -> App {
        settings.bind().await.unwrap().service(AccountsServer::new(self.clone()))
    }
}

impl Accounts for Bank {
    async fn balance(&self) -> rpcnet::Result<u32> {
        Ok(7)
    }

    async fn close(&self) -> rpcnet::Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Runs an app until it serves. Returns the error if it does not start.
async fn start(app: App) -> Result<(), String> {
    let (serving, is_serving) = tokio::sync::oneshot::channel();
    let run = tokio::spawn(app.task(async { _ = serving.send(()) }).run_until(std::future::pending()));

    match is_serving.await {
        Ok(()) => Ok(()),
        Err(_) => Err(run.await.unwrap().unwrap_err().to_string()),
    }
}

/// Returns a gateway for `Accounts` that has found this worker, and its address.
async fn gateway(worker: &RunningApp) -> (App, String) {
    let settings = app(&[("RPCNET_SEEDS", &worker.seed)])
        .with_http(|http| http.forwarded_services(Schema::of::<AccountsClient>()).bearer_tokens(TOKENS));
    let gateway = settings.with_node(|node| node.cluster_name("bank")).bind().await.unwrap();

    AccountsClient::new(patient(&gateway.client())).balance().await.unwrap();
    let address = gateway.http().local_addr().to_string();
    (gateway.service(InventoryServer::new(Stock(1))).allow("Inventory/*", ["ops"]), address)
}

#[tokio::test]
async fn a_guest_cannot_call_a_new_method_that_has_no_rule() {
    let (secrets, bank) = (Secrets::new(), Bank::default());
    let settings = app(&[("RPCNET_SECURITY", &secrets.file("workers")), ("RPCNET_CLUSTER", "bank")]);
    let worker = bank.worker(settings).await.allow("Accounts/balance", CLIENTS);
    let address = worker.server().unwrap().local_addr();

    let started = start(worker).await;
    if started.is_ok() {
        let guest = Channel::builder(address).transport(secrets.security("guests").tls()).connect_lazy();
        let _ = AccountsClient::new(guest).close().await;
    }

    assert_eq!(bank.closed_accounts(), 0, "a guest has closed an account");
    assert_contains(started.unwrap_err(), &[r#".allow("Accounts/close", "#]);
}

#[tokio::test]
async fn the_monitoring_token_calls_no_method_without_tls() {
    // The first worker is that of a platform with one port, which could serve no call at all.
    for allow_plaintext in ["true", "false"] {
        let bank = Bank::default();
        let vars = [
            ("RPCNET_MONITORING_TOKEN", "monitoring-token"),
            ("RPCNET_ALLOW_PLAINTEXT", allow_plaintext),
            ("RPCNET_CLUSTER", "bank"),
        ];
        let worker = bank.worker(app(&vars)).await;
        let address = worker.http().local_addr().to_string();

        let started = start(worker).await;
        let refusal = match &started {
            Ok(()) => http_with(&address, CLOSE, MONITORING).await,
            Err(error) => error.clone(),
        };

        assert_eq!(bank.closed_accounts(), 0, "the monitoring token has closed an account");
        assert_contains(refusal, &["RPCNET_CALL_TOKEN"]);
        assert_eq!(started.is_err(), allow_plaintext == "true");
    }
}

#[tokio::test]
async fn the_token_of_a_customer_does_not_monitor() {
    let settings = app(&[("RPCNET_CLUSTER", "bank")]).with_http(|http| http.bearer_tokens(TOKENS));
    let worker = RunningApp::start(Bank::default().worker(settings).await).await;

    for request in ["GET /metrics", "GET /", "GET /events"] {
        let response = http_with(&worker.http, request, GUEST).await;
        assert!(response.starts_with("403"), "a customer has read {request}: {response:.20}");
        assert_contains(response, &["RPCNET_MONITORING_TOKEN", "allow_monitoring"]);
    }
    for request in ["GET /livez", "GET /readyz"] {
        assert_contains(http(&worker.http, request).await, &["200 OK"]);
    }
    assert_contains(http_with(&worker.http, "POST /api/Accounts/balance", GUEST).await, &["200 OK"]);
}

#[tokio::test]
async fn the_certificate_of_a_customer_does_not_monitor() {
    let secrets = Secrets::new();
    let settings = app(&[("RPCNET_SECURITY", &secrets.file("workers")), ("RPCNET_CLUSTER", "bank")]);
    let worker = RunningApp::start(Bank::default().worker(settings).await.allow("Accounts/*", CLIENTS)).await;

    let response = secrets.https(&worker.http, Some("clients"), "GET /metrics", "").await;
    assert!(response.starts_with("403"), "a customer has read the metrics");

    let customer = Channel::builder(&worker.rpc).transport(secrets.security("clients").tls()).connect_lazy();
    let error = customer.call("rpcnet/status", b"null".to_vec()).await.unwrap_err();
    assert_contains(error, &["may not call rpcnet/status", "allow"]);
}

#[tokio::test]
async fn the_rules_of_a_gateway_apply_to_forwarded_methods() {
    let bank = Bank::default();
    let worker = RunningApp::start(bank.worker(app(&[("RPCNET_CLUSTER", "bank")])).await).await;
    let (gateway, address) = gateway(&worker).await;
    start(gateway.allow("*", ["ops"])).await.unwrap();

    let response = http_with(&address, CLOSE, GUEST).await;
    assert_eq!(bank.closed_accounts(), 0, "a guest has closed an account");
    assert_contains(response, &["403", "guest may not call Accounts/close"]);

    assert_contains(http_with(&address, CLOSE, OPS).await, &["200 OK"]);
    assert_eq!(bank.closed_accounts(), 1);
}

#[tokio::test]
async fn a_gateway_with_rules_forwards_no_method_that_has_none() {
    let bank = Bank::default();
    let worker = RunningApp::start(bank.worker(app(&[("RPCNET_CLUSTER", "bank")])).await).await;
    let (gateway, address) = gateway(&worker).await;

    let started = start(gateway).await;
    if started.is_ok() {
        http_with(&address, CLOSE, GUEST).await;
    }

    assert_eq!(bank.closed_accounts(), 0, "a guest has closed an account");
    assert_contains(started.unwrap_err(), &[r#".allow("Accounts/*", "#]);
}

#[tokio::test]
async fn an_http_server_forwards_only_the_services_that_it_lists() {
    let bank = Bank::default();
    let worker = RunningApp::start(bank.worker(app(&[("RPCNET_CLUSTER", "bank")])).await).await;

    let port = HttpServer::builder().bearer_tokens(TOKENS).unwrap().bind(ANY_PORT).await.unwrap();
    let node = ClusterMembership::builder().cluster_name("bank").seeds([&*worker.seed]);
    let node = node.http(&port).join().await.unwrap();
    wait_until(async || node.visible_nodes().iter().any(|member| member.services().is_some())).await;

    let response = http_with(&port.local_addr().to_string(), CLOSE, GUEST).await;
    assert_eq!(bank.closed_accounts(), 0, "a guest has closed an account");
    assert_contains(response, &["404", "forwarded_services"]);
}
