//! One idempotency key at the HTTP ports of several workers.

use rpcnet::AnyChannel;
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

#[tokio::test]
async fn workers_with_different_identities_refuse_keys_unless_they_trust_each_other() {
    let secrets = Secrets::new();
    let files = ["eu", "us"].map(|zone| secrets.file(&format!("workers/{zone}")));

    // The owner of the key is new, so it must ask the other worker too.
    for (trusted, successes) in [(&[][..], 0), (&["spiffe://test/workers/*"], 2)] {
        let mut cluster = TestCluster::default();
        let first = cluster.start(&files[0], trusted, inventory).await;
        let second = cluster.start(&files[1], trusted, inventory).await;

        let responses = [
            secrets.https(&first, Some("clients"), RESERVE, &key(0)).await,
            secrets.https(&second, Some("clients"), RESERVE, &key(0)).await,
        ];
        let (paid, refused): (Vec<_>, Vec<_>) =
            responses.iter().partition(|response| response.starts_with("200"));

        assert_eq!(paid.len(), successes, "{responses:?}");
        assert!(paid.iter().all(|response| reservation(response) == reservation(paid[0])), "{paid:?}");
        for response in refused {
            assert_contains(response, &["trust_gateways", "rpcnet-executed: no"]);
        }
    }
}
