//! One idempotency key at the HTTP ports of several workers.

use rpcnet::{
    AnyChannel, Reason,
    prelude::*,
    private::{HttpCaller, KeyRoute},
};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;

use crate::support::*;

const RESERVE: &str = "POST /api/Inventory/reserve";

/// With this many keys, each of two workers gets some.
const KEY_COUNT: usize = 24;

#[derive(Default)]
struct TestCluster {
    workers: Vec<RunningApp>,
    clients: Vec<ResilientClient>,
}

impl TestCluster {
    /// Starts a worker, and waits until all workers know each other. Returns its HTTP address.
    async fn start(
        &mut self,
        security: &str,
        trusted: &'static [&str],
        add_services: fn(App) -> App,
    ) -> String {
        let seed = self.workers.first().map_or("", |worker| &worker.seed);
        let builder = app(&[("RPCNET_SEEDS", seed), ("RPCNET_SECURITY", security)]);
        let app = builder
            .with_server(|server| server.trust_gateways(trusted.iter().copied()))
            .bind()
            .await
            .unwrap();

        self.clients.push(app.client());
        let worker = RunningApp::start(add_services(app)).await;
        let address = worker.http.clone();
        self.workers.push(worker);

        let ready = |client: &ResilientClient| {
            client.registry().workers().iter().filter(|worker| !worker.is_draining()).count()
        };
        wait_until(async || self.clients.iter().all(|client| ready(client) == self.workers.len())).await;
        address
    }
}

fn inventory(app: App) -> App {
    app.service(InventoryServer::new(Stock(1)))
}

fn inventory_for_clients(app: App) -> App {
    inventory(app).allow("*", ["spiffe://test/clients/*", "spiffe://test/workers/*"])
}

fn orders(app: App) -> App {
    let desk = Desk(InventoryClient::new(AnyChannel::new(app.client())));
    app.service(OrdersServer::new(desk))
}

fn key(number: usize) -> String {
    format!("Idempotency-Key: order-{number}\r\n")
}

#[track_caller]
fn reservation(response: &str) -> &str {
    assert!(response.starts_with("200"), "{response}");
    response.split_once("\r\n\r\n").unwrap().1
}

#[tokio::test]
async fn workers_with_the_default_settings_run_a_key_once() {
    let mut cluster = TestCluster::default();
    let first = cluster.start("", &[], inventory).await;
    let second = cluster.start("", &[], inventory).await;
    let other = cluster.start("", &[], orders).await;

    for number in 0..KEY_COUNT {
        let response = http_with(&first, RESERVE, &key(number)).await;
        assert_eq!(reservation(&http_with(&second, RESERVE, &key(number)).await), reservation(&response));
    }
    assert_contains(http_with(&other, RESERVE, &key(0)).await, &["unknown method"]);
}

#[tokio::test]
async fn workers_with_certificates_run_a_key_once_with_the_permissions_of_its_caller() {
    let secrets = Secrets::new();
    let security = secrets.file("workers");
    let mut cluster = TestCluster::default();
    let first = cluster.start(&security, &[], inventory_for_clients).await;
    let second = cluster.start(&security, &[], inventory_for_clients).await;

    for number in 0..KEY_COUNT {
        let reserve = async |address, group| secrets.https(address, Some(group), RESERVE, &key(number)).await;

        let response = reserve(&first, "clients").await;
        assert_eq!(reservation(&reserve(&second, "clients").await), reservation(&response));
        assert_ne!(reservation(&reserve(&second, "clients/eu").await), reservation(&response));
        assert_contains(reserve(&first, "guests").await, &["403", "spiffe://test/guests/1 may not call"]);
    }
}

/// Starts a worker with its own certificate in each zone.
async fn start_zones(
    secrets: &Secrets,
    servers: &str,
    trusted: &'static [&str],
    add_services: fn(App) -> App,
) -> TestCluster {
    let mut cluster = TestCluster::default();
    for zone in ["eu", "us", "ap"] {
        let file = secrets.file(&format!("workers/{zone}"));
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("workers/*", servers)).unwrap();

        cluster.start(&file, trusted, add_services).await;
    }
    cluster
}

#[rpc_trait]
trait Payments {
    /// Returns the caller and a new id.
    async fn pay(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<(String, Uuid)> {
        let _ = request_id;
        Ok((ctx.identity().unwrap().to_string(), Uuid::new_v4()))
    }
}

impl Payments for () {}

const PAY: &str = "POST /api/Payments/pay";

fn payments(app: App) -> App {
    app.service(PaymentsServer::new(()))
}

fn payments_for_clients(app: App) -> App {
    payments(app).allow("*", CLIENTS)
}

#[tokio::test]
async fn workers_with_a_certificate_each_run_a_key_once_for_its_caller() {
    let secrets = Secrets::new();
    let cluster = start_zones(&secrets, "workers/*", &[], payments).await;
    let pay = async |worker: usize, number| {
        let response =
            secrets.https(&cluster.workers[worker % 3].http, Some("clients"), PAY, &key(number)).await;
        reservation(&response).to_owned()
    };

    for number in 0..KEY_COUNT {
        let first = pay(number, number).await;
        assert_contains(&first, &["spiffe://test/clients/1"]);
        for worker in 1..=3 {
            assert_eq!(pay(number + worker, number).await, first);
        }
    }
}

#[tokio::test]
async fn a_key_that_arrives_at_workers_with_a_certificate_each_at_once_runs_once() {
    let secrets = Secrets::new();
    let cluster = start_zones(&secrets, "workers/*", &[], payments).await;

    for number in 0..KEY_COUNT / 2 {
        let pay = async |worker: usize| {
            secrets.https(&cluster.workers[worker].http, Some("clients"), PAY, &key(number)).await
        };

        let (first, second, third) = tokio::join!(pay(0), pay(1), pay(2));
        assert_eq!([reservation(&second), reservation(&third)], [reservation(&first); 2]);
    }
}

#[tokio::test]
async fn workers_that_the_rules_deny_run_a_key_once_and_keep_its_response() {
    let secrets = Secrets::new();
    let cluster = start_zones(&secrets, "workers/*", &[], payments_for_clients).await;

    for number in 0..KEY_COUNT / 2 {
        let pay = async |worker: usize| {
            secrets.https(&cluster.workers[worker].http, Some("clients"), PAY, &key(number)).await
        };

        let first = pay(0).await;
        assert_contains(pay(1).await, &["rpcnet-executed: unknown", "add the workers to the access rule"]);
        assert_eq!(reservation(&pay(0).await), reservation(&first));
    }
}

#[tokio::test]
async fn a_pattern_of_servers_that_matches_clients_needs_explicit_trust() {
    let secrets = Secrets::new();

    for (trusted, status) in [(&[][..], "403"), (&["spiffe://test/workers/*"], "200")] {
        let cluster = start_zones(&secrets, "*", trusted, payments_for_clients).await;
        for worker in &cluster.workers {
            assert_eq!(&secrets.https(&worker.http, Some("clients"), PAY, &key(0)).await[..3], status);
        }
    }
}

#[tokio::test]
async fn a_worker_cannot_run_a_call_as_a_client_or_read_a_response_that_the_rules_deny_it() {
    let secrets = Secrets::new();
    let named = HttpCaller {
        identity: Some(rpcnet::Identity::new("spiffe://test/clients/1")),
        route: KeyRoute::Worker,
    };
    let named = named.add_to(CallOptions::new()).unwrap();

    type Add = fn(App) -> App;
    for (add_services, may_read) in [(payments as Add, true), (payments_for_clients, false)] {
        let mut cluster = TestCluster::default();
        cluster.start(&secrets.file("workers/eu"), &[], add_services).await;
        let pay = async |group, id| {
            let channel = Channel::builder(&cluster.workers[0].rpc).transport(secrets.security(group).tls());
            PaymentsClient::new(channel.connect_lazy()).with(named.clone()).pay(id).await
        };

        let id = Uuid::new_v4();
        let error = pay("workers/thumbnails", id).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));

        let receipt = pay("clients", id).await.unwrap();
        let expected = if may_read { Ok(receipt) } else { Err(Some(Reason::OutcomeUnknown)) };
        assert_eq!(pay("workers/thumbnails", id).await.map_err(|error| error.reason()), expected);
        assert_eq!(pay("clients/eu", id).await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    }
}
