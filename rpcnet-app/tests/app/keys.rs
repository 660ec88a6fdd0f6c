//! One idempotency key at the HTTP ports of several workers.

use rpcnet::{
    AnyChannel, Idempotency, Identity, Reason, Request, ServerBuilder, Status,
    layer::AuthorizeLayer,
    prelude::*,
    workspace::{AttemptTerms, Handover, HandoverNote, HandoverStep, HttpCaller, KeyRoute},
};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;

use crate::support::*;

const RESERVE: &str = "POST /api/Inventory/reserve";

/// With this many keys, each of two workers gets some.
const KEY_COUNT: usize = 24;

type Configure = fn(ServerBuilder) -> ServerBuilder;

#[derive(Default)]
pub(crate) struct TestCluster {
    workers: Vec<RunningApp>,
    pub(crate) clients: Vec<ResilientClient>,
    configure: Option<Configure>,
    /// The URL of the store. `{}` stands for the number of the worker.
    store: String,
}

impl TestCluster {
    /// Starts a worker, and waits until all workers know each other. Returns its HTTP address.
    pub(crate) async fn start(
        &mut self,
        security: &str,
        trusted: &'static [&str],
        add_services: impl FnOnce(App) -> App,
    ) -> String {
        let configure = self.configure.unwrap_or(|server| server);
        let seed = self.workers.first().map_or("", |worker| &worker.seed);
        let store = self.store.replace("{}", &self.workers.len().to_string());
        let builder = app(&[("RPCNET_SEEDS", seed), ("RPCNET_SECURITY", security), ("RPCNET_STORE", &store)]);
        let app = builder
            .with_server(move |server| configure(server).trust_gateways(trusted.iter().copied()))
            .with_http(|http| http.allow_monitoring(CLIENTS)) // for the texts of errors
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

impl TestCluster {
    /// Starts a worker with its own certificate in each zone.
    pub(crate) async fn start_zones(
        mut self,
        secrets: &Secrets,
        servers: &str,
        trusted: &'static [&str],
        add_services: fn(App) -> App,
    ) -> Self {
        for zone in ["eu", "us", "ap"] {
            let file = secrets.file(&format!("workers/{zone}"));
            let text = std::fs::read_to_string(&file).unwrap();
            std::fs::write(&file, text.replace("workers/*", servers)).unwrap();

            self.start(&file, trusted, add_services).await;
        }
        self
    }

    /// Sends a request of a client to the port of a worker. The numbers of the workers wrap around.
    pub(crate) async fn post(
        &self,
        secrets: &Secrets,
        worker: usize,
        request: &str,
        headers: &str,
    ) -> String {
        let address = &self.workers[worker % self.workers.len()].http;
        secrets.https(address, Some("clients"), request, headers).await
    }
}

#[rpc_trait]
trait Payments {
    /// Returns the caller and a new id.
    async fn pay(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<(String, Uuid)> {
        let _ = request_id;
        Ok((ctx.identity().unwrap().to_string(), Uuid::new_v4()))
    }

    #[rpc(on_unknown = "rerun")]
    async fn refund(&self, request_id: Uuid) -> rpcnet::Result<Uuid> {
        let _ = request_id;
        Ok(Uuid::new_v4())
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

const REFUND: &str = "POST /api/Payments/refund";
const WORKERS: &[&str] = &["spiffe://test/workers/*"];
const NO_RECORD: &str = "only the worker that has authenticated it";
const HIDDEN: &[&str] = &["rpcnet-executed: unknown", "trust_gateways"];

fn payments_for_workers_too(app: App) -> App {
    payments(app).allow("*", [CLIENTS[0], WORKERS[0]])
}

/// Asserts that each key runs at the port of its first attempt, and that only this port returns its response.
async fn assert_keys_stay_at_their_port(cluster: &TestCluster, secrets: &Secrets, caller: &str) {
    for number in 0..KEY_COUNT {
        let pay = async |offset: usize| cluster.post(secrets, number + offset, PAY, &key(number)).await;

        let first = pay(0).await;
        assert_contains(reservation(&first), &[caller]);
        assert_contains(pay(1).await, HIDDEN);
        assert_contains(pay(2).await, HIDDEN);
        assert_eq!(reservation(&pay(0).await), reservation(&first));
    }
}

#[tokio::test]
async fn workers_with_a_certificate_each_run_a_key_once_and_keep_its_response() {
    let secrets = Secrets::new();

    for add_services in [payments, payments_for_clients] {
        let cluster = TestCluster::default().start_zones(&secrets, "workers/*", &[], add_services).await;
        assert_keys_stay_at_their_port(&cluster, &secrets, "spiffe://test/clients/1").await;
    }
}

/// Adds a layer that replaces the caller by a tenant.
fn with_tenants(server: ServerBuilder) -> ServerBuilder {
    server.layer(AuthorizeLayer::new(|request| {
        request.set_identity(Identity::new("tenants/acme"));
        Ok(())
    }))
}

#[tokio::test]
async fn workers_with_a_certificate_each_run_a_key_once_if_a_layer_replaces_its_caller() {
    let secrets = Secrets::new();

    let cluster = TestCluster { configure: Some(with_tenants), ..TestCluster::default() };
    let cluster = cluster.start_zones(&secrets, "workers/*", &[], payments).await;
    assert_keys_stay_at_their_port(&cluster, &secrets, "tenants/acme").await;
}

/// Calls `pay` at the RPC port of the first worker, with the certificate of `group` and in the name of an HTTP client.
async fn pay_as(cluster: &TestCluster, secrets: &Secrets, group: &str, id: Uuid) -> Result<(), CallError> {
    let channel = Channel::builder(&cluster.workers[0].rpc).transport(secrets.security(group).tls());
    let payments = PaymentsClient::new(channel.connect_lazy()).with(naming("spiffe://test/clients/1"));
    payments.pay(id).await.map(drop)
}

#[tokio::test]
async fn workers_with_a_certificate_each_a_layer_and_a_file_run_a_key_once_and_find_it_after_a_restart() {
    let (secrets, folder) = (Secrets::new(), tempfile::tempdir().unwrap());
    let start = async || {
        let store = format!("redb:{}/{{}}.redb?window=5min", folder.path().display());
        let cluster = TestCluster { configure: Some(with_tenants), store, ..TestCluster::default() };
        cluster.start_zones(&secrets, "workers/*", &[], payments).await
    };

    let (cluster, id) = (start().await, Uuid::new_v4());
    assert_keys_stay_at_their_port(&cluster, &secrets, "tenants/acme").await;
    pay_as(&cluster, &secrets, "clients", id).await.unwrap();

    let stops = cluster.workers.into_iter().map(|worker| tokio::spawn(worker.stop()));
    for stop in Vec::from_iter(stops) {
        stop.await.unwrap();
    }

    let cluster = start().await;
    let lookup = async |id| pay_as(&cluster, &secrets, "workers/us", id).await.unwrap_err();
    assert_eq!(lookup(id).await.reason(), Some(Reason::OutcomeUnknown));
    assert_contains(lookup(Uuid::new_v4()).await, &[NO_RECORD]);
}

#[tokio::test]
async fn a_tenant_that_exceeds_its_share_of_the_records_does_not_block_other_keys() {
    let secrets = Secrets::new();
    let store = "memory?window=5min&entries_max=8&caller_percent=25".to_owned();
    let cluster = TestCluster { configure: Some(with_tenants), store, ..TestCluster::default() };
    let cluster = cluster.start_zones(&secrets, "workers/*", &[], payments).await;

    let ids = [(); 3].map(|()| Uuid::new_v4());
    let mut reasons = Vec::new();
    for id in ids {
        reasons.push(pay_as(&cluster, &secrets, "clients", id).await.err().and_then(|error| error.reason()));
    }
    assert_eq!(reasons, [None, None, Some(Reason::Overloaded)]);

    // The rejected request can run at another port too.
    for id in [ids[2], Uuid::new_v4()] {
        assert_contains(pay_as(&cluster, &secrets, "workers/us", id).await.unwrap_err(), &[NO_RECORD]);
    }
}

#[tokio::test]
async fn only_a_running_worker_of_the_service_can_look_up_or_block_a_key() {
    let secrets = Secrets::new();
    let mut cluster = TestCluster::default();
    cluster.start(&secrets.file("workers/eu"), &[], payments).await;
    cluster.start(&secrets.file("workers/thumbnails"), &[], inventory).await;

    let (paid, unpaid) = (Uuid::new_v4(), Uuid::new_v4());
    pay_as(&cluster, &secrets, "clients", paid).await.unwrap();

    let assert_rejected = async |group: &str| {
        let channel = Channel::builder(&cluster.workers[0].rpc).transport(secrets.security(group).tls());
        let step = HandoverStep::Query { target: 1, is_note_optional: false };
        let mut query = Request::untyped("Payments/pay", Vec::new(), naming("spiffe://test/clients/1"));
        query.request_id = Some(unpaid);
        let channel = channel.connect_lazy();

        let reply = channel.invoke_attempt(query, Handover { turn: 1, step }.into());
        let results = tokio::join!(pay_as(&cluster, &secrets, group, paid), reply);
        assert_contains(results.0.unwrap_err(), &["it does not trust"]);
        assert_contains(results.1.unwrap_err().status, &["it does not trust"]);
    };
    tokio::join!(assert_rejected("workers/thumbnails"), assert_rejected("workers/retired"));

    pay_as(&cluster, &secrets, "clients", unpaid).await.unwrap();
}

#[tokio::test]
async fn a_node_whose_id_is_in_use_rejects_keyed_calls() {
    let first = app(&[]).bind().await.unwrap();
    let id = first.node().local_node_id();
    let first = RunningApp::start(inventory(first)).await;

    // An id from the code has no readiness check, unlike `RPCNET_NODE_ID`.
    let second = app(&[("RPCNET_SEEDS", &first.seed)]).with_node(move |node| node.node_id(id));
    let second = second.bind().await.unwrap();
    let node = second.node().clone();
    let second = RunningApp::start(inventory(second)).await;
    wait_until(async || node.is_id_in_use()).await;

    let response = http_with(&second.http, RESERVE, &key(0).replace("order-0", &id.to_string())).await;
    assert_contains(response, &["503", "another node with the id of this one"]);
    assert!(http(&second.http, "POST /api/Inventory/count").await.starts_with("200"));
}

#[tokio::test]
async fn workers_that_trust_each_other_return_the_response_at_each_port() {
    let secrets = Secrets::new();
    let cluster =
        TestCluster::default().start_zones(&secrets, "workers/*", WORKERS, payments_for_clients).await;

    for number in 0..KEY_COUNT / 2 {
        let pay = async |offset: usize| cluster.post(&secrets, number + offset, PAY, &key(number)).await;

        let first = pay(0).await;
        assert_eq!([reservation(&pay(1).await), reservation(&pay(2).await)], [reservation(&first); 2]);
    }
}

#[tokio::test]
async fn a_key_that_arrives_at_workers_with_a_certificate_each_at_once_runs_once() {
    let secrets = Secrets::new();
    let cluster = TestCluster::default().start_zones(&secrets, "workers/*", &[], payments).await;

    for number in 0..KEY_COUNT / 2 {
        let pay = async |worker: usize| cluster.post(&secrets, worker, PAY, &key(number)).await;

        let responses = <[String; 3]>::from(tokio::join!(pay(0), pay(1), pay(2)));
        let (paid, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|text| text.starts_with("200"));
        assert_eq!(paid.len(), 1, "{responses:?}");
        for response in refused {
            assert_contains(response, HIDDEN);
        }
    }
}

#[tokio::test]
async fn workers_with_a_certificate_each_run_a_marked_retry_only_if_its_method_permits_it() {
    let secrets = Secrets::new();
    let cluster = TestCluster::default().start_zones(&secrets, "workers/*", &[], payments).await;

    for number in 0..KEY_COUNT / 2 {
        let headers = format!("{}Rpcnet-Retry-Age-Ms: 5000\r\n", key(number));
        let retry = async |offset: usize, request: &str| {
            cluster.post(&secrets, number + offset, request, &headers).await
        };

        let first = retry(0, REFUND).await;
        assert_contains(retry(1, REFUND).await, HIDDEN);
        assert_eq!(reservation(&retry(0, REFUND).await), reservation(&first));
        assert_contains(retry(0, PAY).await, &["rpcnet-executed: unknown", "a retry without a record"]);
    }
}

#[tokio::test]
async fn a_pattern_of_servers_that_matches_clients_needs_explicit_trust() {
    let secrets = Secrets::new();

    for (trusted, status) in [(&[][..], "403"), (WORKERS, "200")] {
        let cluster = TestCluster::default().start_zones(&secrets, "*", trusted, payments_for_clients).await;
        for worker in 0..3 {
            assert_eq!(&cluster.post(&secrets, worker, PAY, &key(0)).await[..3], status);
        }
    }
}

/// Returns the options of a call that names its HTTP client, as a worker does.
fn naming(client: &str) -> CallOptions {
    let caller = HttpCaller { identity: Some(Identity::new(client)), route: KeyRoute::Worker };
    caller.add_to(CallOptions::new()).unwrap()
}

#[tokio::test]
async fn a_worker_cannot_run_a_call_as_a_client_or_read_its_response() {
    let secrets = Secrets::new();

    for add_services in [payments, payments_for_clients, payments_for_workers_too] {
        let mut cluster = TestCluster::default();
        cluster.start(&secrets.file("workers/eu"), &[], add_services).await;
        cluster.start(&secrets.file("workers/us"), &[], add_services).await;
        let pay = async |group, id| pay_as(&cluster, &secrets, group, id).await;

        let id = Uuid::new_v4();
        let error = pay("workers/us", id).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));

        pay("clients", id).await.unwrap();
        assert_eq!(pay("workers/us", id).await.unwrap_err().reason(), Some(Reason::OutcomeUnknown));
        assert_eq!(pay("clients/eu", id).await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    }
}

#[tokio::test]
async fn no_layer_runs_for_a_client_that_the_worker_cannot_verify() {
    const IN_LAYER: &str = "the layer has run";

    let secrets = Secrets::new();
    let configure: Configure = |server| {
        server
            .layer(AuthorizeLayer::new(|_| Err(Status::new(Reason::Unauthenticated, Executed::No, IN_LAYER))))
    };
    let mut cluster = TestCluster { configure: Some(configure), ..TestCluster::default() };
    cluster.start(&secrets.file("workers/eu"), &[], inventory).await;
    cluster.start(&secrets.file("workers/us"), &[], inventory).await;

    let error_of = async |group: &str, method: &str, options: CallOptions, handover| {
        let channel = Channel::builder(&cluster.workers[0].rpc).transport(secrets.security(group).tls());
        let mut request = Request::untyped(method, Vec::new(), options);
        (request.idempotency, request.request_id) = (Idempotency::Keyed, Some(Uuid::new_v4()));
        let terms = AttemptTerms { handover, ..AttemptTerms::default() };
        channel.connect_lazy().invoke_attempt(request, terms).await.unwrap_err().status
    };

    let named = naming("spiffe://test/clients/1");
    for (method, options, expected) in [
        ("Inventory/count", named.clone(), "it does not trust"),
        ("Inventory/reserve", named.clone(), NO_RECORD),
    ] {
        assert_contains(error_of("workers/us", method, options.clone(), None).await, &[expected]);
        assert_contains(error_of("clients", method, options, None).await, &[IN_LAYER]);
    }

    let reply = error_of("workers/us", "Inventory/reserve", named, Some(Handover::LOOKUP)).await;
    assert!(HandoverNote::of(&reply).is_some(), "{reply}");
}

#[tokio::test]
async fn workers_in_development_run_the_key_of_a_client_that_the_application_has_authenticated() {
    let mut cluster = TestCluster::default();
    let mut addresses = Vec::new();
    for _ in 0..2 {
        let listener = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
        addresses.push(listener.local_addr().unwrap().to_string());

        let mount = |app: App| {
            let as_tenant = axum::Extension(Identity::new("tenants/acme"));
            let service = tower::Layer::layer(&as_tenant, app.http().service().authenticated());
            tokio::spawn(
                axum::serve(listener, axum::Router::new().nest_service("/rpc", service)).into_future(),
            );
            payments(app)
        };
        cluster.start("", &[], mount).await;
    }

    for number in 0..KEY_COUNT / 2 {
        let pay = async |mount: usize| {
            http_with(&addresses[mount], "POST /rpc/api/Payments/pay", &key(number)).await
        };

        let first = pay(0).await;
        assert_contains(reservation(&first), &["tenants/acme"]);
        assert_eq!(reservation(&pay(1).await), reservation(&first));
    }
}

#[tokio::test]
async fn other_workers_in_development_reject_a_named_client() {
    let mut cluster = TestCluster::default();
    cluster.start("", &[], payments).await;

    let client = PaymentsClient::new(Channel::builder(&cluster.workers[0].rpc).connect_lazy());
    let error = client.with(naming("tenants/acme")).pay(Uuid::new_v4()).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::PermissionDenied));
}

#[tokio::test]
async fn a_worker_whose_certificate_is_only_for_servers_serves_and_warns() {
    let secrets = Secrets::new();
    let warnings = Warnings::capture();
    let mut cluster = TestCluster::default();
    let http = cluster.start(&secrets.file_only_for_servers("workers"), &[], inventory).await;
    assert_contains(warnings.text(), &["`client auth`", "cannot call workers"]);

    let caller =
        app(&[("RPCNET_SEEDS", &cluster.workers[0].rpc), ("RPCNET_SECURITY", &secrets.file("clients"))]);
    let inventory = InventoryClient::new(patient(&caller.connect().await.unwrap()));
    inventory.reserve(Uuid::new_v4()).await.unwrap();

    let header = format!("Idempotency-Key: {}\r\n", Uuid::new_v4());
    let keyed = secrets.https(&http, Some("clients"), RESERVE, &header).await;
    assert_contains(keyed, &["503", "rpcnet-executed: no", "UnsupportedCertificate"]);
    assert_contains(
        secrets.https(&http, Some("clients"), "POST /api/Inventory/count", "").await,
        &["200 OK"],
    );
}
